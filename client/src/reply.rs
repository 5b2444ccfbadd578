//! Decoding replies into Rust types.

use crate::{Entry, EntryId};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, Hash};
use weir_resp::Value;

/// A type that can be decoded from a reply.
///
/// Implementations include integers, floats, `bool`, `String`, `Bytes`, [`EntryId`], [`Entry`], `Option`, `Vec`,
/// maps, sets, tuples and [`Value`]. The type `()` accepts any successful reply. For binary data use `Bytes`.
///
/// A map or a `Vec` of pairs accepts a RESP3 map, a flat array and an array of pairs, so the same type works with
/// both protocol versions.
pub trait FromValue: Sized {
    /// Decodes a reply.
    ///
    /// # Errors
    ///
    /// Returns the value, or the part of it, that has an unexpected type.
    fn from_value(value: Value) -> Result<Self, Value>;

    /// Decodes the elements of an array. Tuples override this to take several elements each.
    #[doc(hidden)]
    fn vec_from_values(items: Vec<Value>) -> Result<Vec<Self>, Value> {
        items.into_iter().map(Self::from_value).collect()
    }
}

impl FromValue for Value {
    fn from_value(value: Value) -> Result<Self, Value> {
        Ok(value)
    }
}

impl FromValue for () {
    fn from_value(_: Value) -> Result<Self, Value> {
        Ok(())
    }
}

impl FromValue for i64 {
    fn from_value(value: Value) -> Result<Self, Value> {
        match &value {
            Value::Int(n) => Ok(*n),
            Value::Bulk(text) | Value::Simple(text) => weir_resp::parse_i64(text).ok_or(value),
            _ => Err(value),
        }
    }
}

impl FromValue for u64 {
    fn from_value(value: Value) -> Result<Self, Value> {
        match &value {
            Value::Int(n) => u64::try_from(*n).map_err(|_| value),
            Value::Bulk(text) | Value::Simple(text) => {
                std::str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or(value)
            }
            _ => Err(value),
        }
    }
}

macro_rules! narrowed {
    ($($type:ty: $wide:ty),*) => {$(
        impl FromValue for $type {
            fn from_value(value: Value) -> Result<Self, Value> {
                <$type>::try_from(<$wide>::from_value(value.clone())?).map_err(|_| value)
            }
        }
    )*};
}

// Without `u8`, so that asking for a string as `Vec<u8>` fails to compile.
narrowed!(i16: i64, i32: i64, isize: i64, u16: u64, u32: u64, usize: u64);

impl FromValue for f64 {
    fn from_value(value: Value) -> Result<Self, Value> {
        match &value {
            Value::Double(n) => Ok(*n),
            Value::Int(n) => Ok(*n as f64),
            text => text.bytes().and_then(|text| std::str::from_utf8(text).ok()?.parse().ok()).ok_or(value),
        }
    }
}

impl FromValue for f32 {
    fn from_value(value: Value) -> Result<Self, Value> {
        f64::from_value(value).map(|n| n as f32)
    }
}

impl FromValue for bool {
    fn from_value(value: Value) -> Result<Self, Value> {
        match value {
            Value::Int(n) => Ok(n != 0),
            Value::Bool(yes) => Ok(yes),
            Value::Bulk(text) if text == "0" || text == "1" => Ok(text == "1"),
            other => Err(other),
        }
    }
}

impl FromValue for Bytes {
    fn from_value(value: Value) -> Result<Self, Value> {
        value.bytes().cloned().ok_or(value)
    }
}

impl FromValue for String {
    fn from_value(value: Value) -> Result<Self, Value> {
        let text = value.bytes().and_then(|text| std::str::from_utf8(text).ok()).map(str::to_owned);
        text.ok_or(value)
    }
}

impl FromValue for EntryId {
    fn from_value(value: Value) -> Result<Self, Value> {
        value.bytes().and_then(|text| EntryId::from_bytes(text)).ok_or(value)
    }
}

impl FromValue for Entry {
    fn from_value(value: Value) -> Result<Self, Value> {
        let Value::Array(parts) = &value else { return Err(value) };
        let read = || {
            let [id, fields] = parts.as_slice() else { return None };
            let id = EntryId::from_bytes(id.bytes()?)?;
            let fields = match fields {
                fields if fields.is_nil() => Vec::new(),
                Value::Array(strings) if strings.len().is_multiple_of(2) => strings
                    .as_chunks::<2>()
                    .0
                    .iter()
                    .map(|pair| Some((pair[0].bytes()?.clone(), pair[1].bytes()?.clone())))
                    .collect::<Option<Vec<_>>>()?,
                _ => return None,
            };
            Some(Entry { id, fields })
        };
        read().ok_or(value)
    }
}

impl<T: FromValue> FromValue for Option<T> {
    fn from_value(value: Value) -> Result<Self, Value> {
        if value.is_nil() { Ok(None) } else { T::from_value(value).map(Some) }
    }
}

impl<T: FromValue> FromValue for Vec<T> {
    /// Decodes an array or set. A map becomes its keys and values in turn, and nil becomes an empty vector.
    fn from_value(value: Value) -> Result<Self, Value> {
        match value {
            nil if nil.is_nil() => Ok(Vec::new()),
            Value::Array(items) | Value::Set(items) => T::vec_from_values(items),
            Value::Map(pairs) => T::vec_from_values(pairs.into_iter().flat_map(<[Value; 2]>::from).collect()),
            other => Err(other),
        }
    }
}

impl<K: FromValue + Eq + Hash, V: FromValue, S: BuildHasher + Default> FromValue for HashMap<K, V, S> {
    fn from_value(value: Value) -> Result<Self, Value> {
        Vec::<(K, V)>::from_value(value).map(Self::from_iter)
    }
}

impl<K: FromValue + Ord, V: FromValue> FromValue for BTreeMap<K, V> {
    fn from_value(value: Value) -> Result<Self, Value> {
        Vec::<(K, V)>::from_value(value).map(Self::from_iter)
    }
}

impl<T: FromValue + Eq + Hash, S: BuildHasher + Default> FromValue for HashSet<T, S> {
    fn from_value(value: Value) -> Result<Self, Value> {
        Vec::<T>::from_value(value).map(Self::from_iter)
    }
}

impl<T: FromValue + Ord> FromValue for BTreeSet<T> {
    fn from_value(value: Value) -> Result<Self, Value> {
        Vec::<T>::from_value(value).map(Self::from_iter)
    }
}

macro_rules! tuples {
    ($($len:literal: $($type:ident)+;)*) => {$(
        impl<$($type: FromValue),+> FromValue for ($($type,)+) {
            fn from_value(value: Value) -> Result<Self, Value> {
                match value {
                    Value::Array(items) if items.len() == $len => {
                        let mut items = items.into_iter();
                        Ok(($($type::from_value(items.next().unwrap_or(Value::Null))?,)+))
                    }
                    other => Err(other),
                }
            }

            fn vec_from_values(items: Vec<Value>) -> Result<Vec<Self>, Value> {
                rows(items, $len)?.into_iter().map(Self::from_value).collect()
            }
        }
    )*};
}

tuples! {
    1: A;
    2: A B;
    3: A B C;
    4: A B C D;
    5: A B C D E;
    6: A B C D E F;
    7: A B C D E F G;
    8: A B C D E F G H;
}

/// Groups a flat list, as RESP2 has for `WITHSCORES`, into arrays of `len` values. A nested list stays as it is.
fn rows(items: Vec<Value>, len: usize) -> Result<Vec<Value>, Value> {
    if matches!(items.first(), Some(Value::Array(_))) {
        return Ok(items);
    }
    if !items.len().is_multiple_of(len) {
        return Err(Value::Array(items));
    }
    let count = items.len() / len;
    let mut items = items.into_iter();
    Ok((0..count).map(|_| Value::Array(items.by_ref().take(len).collect())).collect())
}

/// Named values: a map in RESP3, or a flat array in RESP2.
pub(crate) struct Fields(Vec<(Value, Value)>);

impl Fields {
    pub(crate) fn read(value: Value) -> Result<Fields, Value> {
        match value {
            Value::Map(pairs) => Ok(Fields(pairs)),
            Value::Array(items) if items.len().is_multiple_of(2) => {
                let mut items = items.into_iter();
                let mut pairs = Vec::new();
                while let (Some(name), Some(value)) = (items.next(), items.next()) {
                    pairs.push((name, value));
                }
                Ok(Fields(pairs))
            }
            other => Err(other),
        }
    }

    /// Removes and returns a field, or returns null if it is absent.
    pub(crate) fn take(&mut self, name: &str) -> Value {
        let at = self.0.iter().position(|(key, _)| key.bytes().is_some_and(|key| key == name));
        at.map_or(Value::Null, |at| self.0.swap_remove(at).1)
    }

    pub(crate) fn get<T: FromValue>(&mut self, name: &str) -> Result<T, Value> {
        T::from_value(self.take(name))
    }

    /// Reads an optional text, and replaces invalid UTF-8.
    pub(crate) fn text(&mut self, name: &str) -> Result<Option<String>, Value> {
        Ok(self.get::<Option<Bytes>>(name)?.map(|text| String::from_utf8_lossy(&text).into_owned()))
    }
}

/// The reply to `XREAD` or `XREADGROUP`: `(stream, entries)` pairs in request order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Streams<T = Entry>(pub Vec<(Bytes, Vec<T>)>);

impl<T> Default for Streams<T> {
    fn default() -> Self {
        Streams(Vec::new())
    }
}

impl<T> Streams<T> {
    /// Returns `true` if the reply contains no entries.
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|(_, entries)| entries.is_empty())
    }

    /// Returns an iterator over all entries, each paired with the key of its stream.
    pub fn into_entries(self) -> impl Iterator<Item = (Bytes, T)> {
        self.0.into_iter().flat_map(|(key, entries)| entries.into_iter().map(move |e| (key.clone(), e)))
    }

    /// Returns the entries of a single-stream read. Any streams after the first are discarded.
    pub fn into_only(self) -> Vec<T> {
        self.0.into_iter().next().map(|(_, entries)| entries).unwrap_or_default()
    }
}

impl<T: FromValue> FromValue for Streams<T> {
    fn from_value(value: Value) -> Result<Self, Value> {
        match value {
            nil if nil.is_nil() => Ok(Streams::default()),
            Value::Map(pairs) => {
                let pairs = pairs.into_iter().map(|(k, v)| Ok((Bytes::from_value(k)?, Vec::from_value(v)?)));
                pairs.collect::<Result<_, Value>>().map(Streams)
            }
            array => Vec::from_value(array).map(Streams),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BytesMut;

    fn value(text: &str) -> Value {
        weir_resp::decode_value(&mut BytesMut::from(text)).unwrap().unwrap()
    }

    const ENTRY: &str = "*2\r\n$3\r\n1-2\r\n*2\r\n$1\r\nf\r\n$1\r\nv\r\n";

    #[test]
    fn streams_are_read_from_both_versions() {
        let two = format!("*1\r\n*2\r\n$1\r\nk\r\n*1\r\n{ENTRY}");
        let three = format!("%1\r\n$1\r\nk\r\n*1\r\n{ENTRY}");
        let entry = Entry { id: EntryId::new(1, 2), fields: vec![("f".into(), "v".into())] };
        for text in [two, three] {
            let streams = Streams::from_value(value(&text)).unwrap();
            assert_eq!(streams, Streams(vec![("k".into(), vec![entry.clone()])]));
        }
        for text in ["*-1\r\n", "_\r\n"] {
            assert!(Streams::<Entry>::from_value(value(text)).unwrap().is_empty());
        }
    }

    #[test]
    fn pairs_are_read_from_every_shape() {
        let pairs = [("a".to_owned(), 1.5), ("b".to_owned(), f64::INFINITY)];
        for shape in ["%2|+a|,1.5|+b|,inf|", "*4|+a|$3|1.5|+b|$3|inf|", "*2|*2|+a|,1.5|*2|+b|,inf|"] {
            let reply = || value(&shape.replace('|', "\r\n"));
            assert_eq!(Vec::from_value(reply()), Ok(pairs.to_vec()), "{shape}");
            assert_eq!(HashMap::from_value(reply()), Ok(HashMap::from(pairs.clone())), "{shape}");
            assert_eq!(BTreeMap::from_value(reply()), Ok(BTreeMap::from(pairs.clone())), "{shape}");
        }
        assert!(Vec::<(i64, i64)>::from_value(value("*3\r\n:1\r\n:2\r\n:3\r\n")).is_err());
        assert!(<(i64, i64, i64)>::from_value(value("*2\r\n:1\r\n:2\r\n")).is_err());
        assert_eq!(u16::from_value(Value::Int(65_536)), Err(Value::Int(65_536)));
    }

    #[test]
    fn an_entry_that_is_gone_has_no_fields() {
        for nil in ["*-1\r\n", "_\r\n"] {
            let entry = Entry::from_value(value(&format!("*2\r\n$3\r\n1-2\r\n{nil}"))).unwrap();
            assert_eq!(entry, Entry { id: EntryId::new(1, 2), fields: vec![] });
        }
    }

    #[test]
    fn other_shapes_are_handed_back() {
        for text in
            [":1\r\n", "*1\r\n:1\r\n", "*2\r\n$1\r\nx\r\n*0\r\n", "*2\r\n$3\r\n1-1\r\n*1\r\n$1\r\na\r\n"]
        {
            assert!(Entry::from_value(value(text)).is_err(), "{text:?}");
        }
        for text in [":1\r\n", "*1\r\n:1\r\n", "*1\r\n*2\r\n$1\r\nk\r\n:1\r\n", "%1\r\n:1\r\n*0\r\n"] {
            assert!(Streams::<Entry>::from_value(value(text)).is_err(), "{text:?}");
        }
        assert!(u64::from_value(Value::Int(-1)).is_err());
        assert!(EntryId::from_value(value("$3\r\n1-x\r\n")).is_err());
    }
}
