//! Values that can be sent as command arguments.

use crate::EntryId;
use std::borrow::Cow;

/// A command argument or field value: any `AsRef<[u8]>`, an integer, a float, a `bool` or an [`EntryId`].
///
/// Numbers are sent as decimal text, and a `bool` as `1` or `0`. The compiler infers `Kind`, which only keeps
/// the implementation for `AsRef<[u8]>` apart from the others.
///
/// # Examples
///
/// ```
/// let entry = weir_client::Add::new().field("item", "tea").field("count", 2).field("price", 3.5);
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be sent as an argument",
    note = "pass a string, bytes, a number, a `bool` or an `EntryId`"
)]
pub trait ToArg<Kind = AsText> {
    /// Returns the bytes to send.
    fn to_arg(&self) -> Cow<'_, [u8]>;
}

/// The [`ToArg`] kind of types that are sent unchanged.
#[derive(Debug)]
pub enum AsBytes {}

/// The [`ToArg`] kind of types that are formatted as text. Use it to implement the trait for your own types.
#[derive(Debug)]
pub enum AsText {}

impl<T: AsRef<[u8]>> ToArg<AsBytes> for T {
    fn to_arg(&self) -> Cow<'_, [u8]> {
        Cow::Borrowed(self.as_ref())
    }
}

macro_rules! displayed {
    ($($type:ty),*) => {$(
        displayed!(@one $type);
        displayed!(@one &$type);
    )*};
    (@one $type:ty) => {
        impl ToArg for $type {
            fn to_arg(&self) -> Cow<'_, [u8]> {
                Cow::Owned(self.to_string().into_bytes())
            }
        }
    };
}

displayed!(i8, i16, i32, i64, i128, isize, u8, u16, u32, u64, u128, usize, f32, f64, EntryId);

impl ToArg for bool {
    fn to_arg(&self) -> Cow<'_, [u8]> {
        Cow::Borrowed(if *self { b"1" } else { b"0" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text<K>(arg: impl ToArg<K>) -> String {
        String::from_utf8(arg.to_arg().into_owned()).unwrap()
    }

    #[test]
    fn numbers_are_sent_as_text() {
        assert_eq!([text(-5), text(u64::MAX), text(true)], ["-5", "18446744073709551615", "1"]);
        assert_eq!([text(0.1), text(f64::NEG_INFINITY), text(EntryId::new(5, 1))], ["0.1", "-inf", "5-1"]);
    }

    #[test]
    fn byte_arguments_are_inferred_as_with_as_ref() {
        fn generic(arg: impl AsRef<[u8]>) -> [String; 2] {
            [text(&arg), text(arg)]
        }
        assert_eq!([text([0x61, 0x62]), text(vec![0x61]), text([]), text(Vec::new())], ["ab", "a", "", ""]);
        assert_eq!(generic("a"), ["a", "a"]);
    }
}
