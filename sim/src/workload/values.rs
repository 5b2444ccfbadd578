//! Reads the parts of a reply. Each function returns `None` for a value of another type.

use std::str::FromStr;

use weir_checker::history::Id;
use weir_resp::Value;

pub(super) fn text(value: &Value) -> Option<&str> {
    std::str::from_utf8(value.bytes()?).ok()
}

pub(super) fn parse<T: FromStr>(value: &Value) -> Option<T> {
    text(value)?.parse().ok()
}

pub(super) fn id(value: &Value) -> Option<Id> {
    parse(value)
}

pub(super) fn ids(value: &Value) -> Option<Vec<Id>> {
    value.array()?.iter().map(id).collect()
}

pub(super) fn count(value: &Value) -> Option<u64> {
    if let Value::Int(count) = value { u64::try_from(*count).ok() } else { None }
}

pub(super) fn field<'a>(pairs: &'a [Value], name: &str) -> Option<&'a Value> {
    pairs.as_chunks::<2>().0.iter().find(|pair| text(&pair[0]) == Some(name)).map(|pair| &pair[1])
}

/// The ID of each entry, and what `read` finds in its fields.
pub(super) fn entries<T>(rows: &Value, read: impl Fn(&[Value]) -> Option<T>) -> Option<Vec<(Id, T)>> {
    let entry = |row: &Value| {
        let [entry_id, fields] = row.array()? else { return None };
        id(entry_id).zip(read(fields.array()?))
    };
    rows.array()?.iter().map(entry).collect()
}
