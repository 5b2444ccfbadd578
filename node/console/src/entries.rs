//! The entry browser: pages of shortened entries, and single values for download.

use crate::auth::Caller;
use crate::error::ApiError;
use crate::extract::{self, Params, entry_id, optional_id};
use crate::link::{array, command, id, string};
use axum::Json;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::header;
use serde::{Deserialize, Serialize};
use weir_admin::{Name, printable};
use weir_resp::Value;
use weir_stream::EntryId;

pub(crate) const PAGE_MAX: usize = 200;
/// A page ends early once this much was read for it, so that large entries cannot fill the node's memory.
pub(crate) const PAGE_BYTES: usize = 8 << 20;
/// Entry sizes are unknown until they are read, so reads start with one entry and grow by this factor.
const READ_GROWTH: usize = 4;
const NAME_BYTES_MAX: usize = 256;

/// How much of an entry is returned.
#[derive(Clone, Copy)]
pub(crate) struct Detail {
    fields: usize,
    value_bytes: usize,
}

pub(crate) const IN_PAGE: Detail = Detail { fields: 20, value_bytes: 512 };
pub(crate) const ALONE: Detail = Detail { fields: 200, value_bytes: 32 * 1024 };

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Range {
    key: Name,
    #[serde(default)]
    db: u8,
    /// Inclusive bounds.
    min: Option<String>,
    max: Option<String>,
    /// One entry, in more detail.
    id: Option<String>,
    count: Option<usize>,
    #[serde(default)]
    oldest_first: bool,
}

#[derive(Serialize)]
pub(crate) struct Page {
    entries: Vec<Entry>,
    /// The `max` of the next page (`min` with `oldest_first`), if the range may have more entries.
    next: Option<String>,
}

#[derive(Serialize)]
pub(crate) struct Entry {
    pub(crate) id: String,
    #[serde(flatten)]
    pub(crate) fields: Fields,
}

/// The shortened fields of an entry, a timer or a dead letter.
#[derive(Serialize)]
pub(crate) struct Fields {
    /// Their size before they were shortened.
    pub(crate) bytes: usize,
    field_count: usize,
    fields: Vec<Field>,
}

impl Fields {
    pub(crate) fn new(pairs: &[(Bytes, Bytes)], detail: Detail) -> Self {
        let shown =
            pairs.iter().take(detail.fields).map(|(name, value)| field(name, value, detail.value_bytes));
        let bytes = pairs.iter().map(|(name, value)| name.len() + value.len()).sum();
        Self { bytes, field_count: pairs.len(), fields: shown.collect() }
    }

    /// From alternating names and values.
    pub(crate) fn of_reply(items: &[Value], detail: Detail) -> Result<Self, ApiError> {
        let pair = |pair: &[Value; 2]| Ok((string(&pair[0])?.clone(), string(&pair[1])?.clone()));
        Ok(Self::new(
            &items.as_chunks::<2>().0.iter().map(pair).collect::<Result<Vec<_>, ApiError>>()?,
            detail,
        ))
    }
}

/// An error for display. It keeps its lines and indentation, and other control characters are escaped.
pub(crate) fn error_text(error: &[u8]) -> String {
    let shown = &error[..error.len().min(ALONE.value_bytes)];
    let line = |line: &[u8]| {
        Vec::from_iter(line.trim_ascii_end().split(|byte| *byte == b'\t').map(printable)).join("\t")
    };
    Vec::from_iter(shown.trim_ascii().split(|byte| *byte == b'\n').map(line)).join("\n")
}

#[derive(Debug, PartialEq, Serialize)]
struct Field {
    name: Name,
    /// `text` or `hex`.
    encoding: &'static str,
    value: String,
    bytes: usize,
    truncated: bool,
}

pub(crate) async fn entries(caller: Caller, Params(range): Params<Range>) -> Result<Json<Page>, ApiError> {
    let count = extract::count(range.count, 25, PAGE_MAX)?;
    let only = optional_id("id", &range.id)?;
    let min = only.or(optional_id("min", &range.min)?).unwrap_or(EntryId::MIN);
    let max = only.or(optional_id("max", &range.max)?).unwrap_or(EntryId::MAX);
    let (name, mut next, end) =
        if range.oldest_first { ("XRANGE", Some(min), max) } else { ("XREVRANGE", Some(max), min) };
    let detail = if only.is_some() { ALONE } else { IN_PAGE };
    let mut link = caller.connect(range.db).await?;
    let (mut entries, mut step, mut budget, mut largest) = (Vec::new(), 1, PAGE_BYTES, 1);
    while let Some(from) = next.filter(|_| step > 0) {
        link.send(&command![name, range.key, from, end, "COUNT", step]).await?;
        // Entries that are larger than expected are left to the next page.
        let bytes_max = if entries.is_empty() { usize::MAX } else { PAGE_BYTES };
        let Some(reply) = link.receive_within(bytes_max).await? else { break };
        let rows = array(&reply)?;
        for row in rows {
            let (id, entry) = shorten(row, detail)?;
            (budget, largest) = (budget.saturating_sub(entry.fields.bytes), largest.max(entry.fields.bytes));
            next = if range.oldest_first { id.next() } else { id.prev() }.filter(|_| id != end);
            entries.push(entry);
        }
        next = next.filter(|_| rows.len() == step);
        step = (step * READ_GROWTH).min(count - entries.len()).min(budget / largest);
    }
    Ok(Json(Page { entries, next: next.map(|id| id.to_string()) }))
}

pub(crate) fn parts(row: &Value) -> Result<(EntryId, &[Value]), ApiError> {
    match array(row)? {
        [entry, fields] => Ok((id(entry)?, array(fields)?)),
        _ => Err(ApiError::unexpected_reply()),
    }
}

fn shorten(row: &Value, detail: Detail) -> Result<(EntryId, Entry), ApiError> {
    let (id, items) = parts(row)?;
    Ok((id, Entry { id: id.to_string(), fields: Fields::of_reply(items, detail)? }))
}

fn field(name: &[u8], value: &[u8], bytes_max: usize) -> Field {
    let (shown, truncated) = (&value[..value.len().min(bytes_max)], value.len() > bytes_max);
    let text = match std::str::from_utf8(shown) {
        // The cut fell inside a character.
        Err(error) if truncated && error.error_len().is_none() => {
            std::str::from_utf8(&shown[..error.valid_up_to()])
        }
        text => text,
    };
    let readable = |text: &&str| text.chars().all(|c| !c.is_control() || matches!(c, '\n' | '\r' | '\t'));
    let (encoding, text) = match text.ok().filter(readable) {
        Some(text) => ("text", text.to_owned()),
        None => ("hex", shown.iter().map(|byte| format!("{byte:02x}")).collect()),
    };
    let name = Name::from(&name[..name.len().min(NAME_BYTES_MAX)]);
    Field { name, encoding, value: text, bytes: value.len(), truncated }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FieldOf {
    key: Name,
    #[serde(default)]
    db: u8,
    id: String,
    /// The position from 0, because an entry may repeat a field name.
    field: usize,
}

pub(crate) async fn value(caller: Caller, Params(of): Params<FieldOf>) -> Result<Response, ApiError> {
    let id = entry_id("id", &of.id)?;
    let reply = caller.connect(of.db).await?.call(&command!["XRANGE", of.key, id, id]).await?;
    let row = array(&reply)?.first().ok_or_else(|| ApiError::not_found("the stream has no such entry"))?;
    let pair = parts(row)?.1.as_chunks::<2>().0.get(of.field);
    let pair = pair.ok_or_else(|| ApiError::not_found("the entry has no field at this position"))?;
    let headers =
        [(header::CONTENT_TYPE, "application/octet-stream"), (header::CONTENT_DISPOSITION, "attachment")];
    Ok((headers, string(&pair[1])?.clone()).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_cut_between_characters_and_everything_else_is_hex() {
        let shown = |value: &[u8]| {
            let field = field(b"f", value, 4);
            (field.encoding, field.value, field.truncated)
        };
        assert_eq!(shown("abc\u{e9}".as_bytes()), ("text", "abc".to_owned(), true));
        assert_eq!(shown(b"a\nb"), ("text", "a\nb".to_owned(), false));
        assert_eq!(shown(b"abc\xc3"), ("hex", "616263c3".to_owned(), false));
        assert_eq!(shown(b"\0\x01abc"), ("hex", "00016162".to_owned(), true));
    }
}
