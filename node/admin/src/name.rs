//! Keys, groups and consumers in JSON and on terminals.

use crate::escape::{is_terminal_control, write_escaped};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;

/// Arbitrary bytes with a text form that is unique, reversible and safe to print.
///
/// A backslash is written `\\`. Each byte of invalid UTF-8, of a control character, or of a character that is invisible
/// or reorders text is written `\xNN`. Everything else is unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name(pub Vec<u8>);

impl From<&[u8]> for Name {
    fn from(bytes: &[u8]) -> Self {
        Self(bytes.to_vec())
    }
}

impl From<&Name> for bytes::Bytes {
    fn from(name: &Name) -> Self {
        Self::copy_from_slice(&name.0)
    }
}

fn needs_escape(c: char) -> bool {
    is_terminal_control(c)
        || matches!(c, '\\' | '\u{61c}' | '\u{200b}' | '\u{2060}'..='\u{2065}' | '\u{feff}')
}

impl fmt::Display for Name {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_escaped(out, &self.0, needs_escape, |out, byte| match byte {
            b'\\' => out.write_str("\\\\"),
            _ => write!(out, "\\x{byte:02x}"),
        })
    }
}

impl FromStr for Name {
    type Err = std::convert::Infallible;

    /// A backslash that starts no escape stands for itself, so `App\Jobs` can be typed as it is.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let hex = |digit: u8| char::from(digit).to_digit(16);
        let (mut rest, mut bytes) = (text.as_bytes(), Vec::new());
        loop {
            let (byte, used) = match *rest {
                [] => return Ok(Self(bytes)),
                [b'\\', b'\\', ..] => (b'\\', 2),
                [b'\\', b'x', high, low, ..] => match hex(high).zip(hex(low)) {
                    Some((high, low)) => ((high * 16 + low) as u8, 4),
                    None => (b'\\', 1),
                },
                [byte, ..] => (byte, 1),
            };
            bytes.push(byte);
            rest = &rest[used..];
        }
    }
}

impl Serialize for Name {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Name {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Ok(name) = String::deserialize(deserializer)?.parse();
        Ok(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_form_is_printable_and_reversible() {
        let cases: [(&[u8], &str); 6] = [
            ("caf\u{e9} <b>".as_bytes(), "caf\u{e9} <b>"),
            (b"{b}\xff", r"{b}\xff"),
            (br"{b}\xff", r"{b}\\xff"),
            (b"a\n\x1b[2J", r"a\x0a\x1b[2J"),
            ("\u{202e}gpj".as_bytes(), r"\xe2\x80\xaegpj"),
            (b"", ""),
        ];
        for (bytes, text) in cases {
            assert_eq!(Name::from(bytes).to_string(), text);
            assert_eq!(text.parse(), Ok(Name::from(bytes)));
        }
    }

    #[test]
    fn a_lone_backslash_is_literal() {
        for text in [r"App\Jobs", r"a\", r"\xg1", r"\x1"] {
            assert_eq!(text.parse(), Ok(Name::from(text.as_bytes())));
        }
    }
}
