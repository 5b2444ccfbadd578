//! One line per entry, as text or JSON.

use crate::terminal::json_line;
use crate::times;
use bytes::Bytes;
use indicatif::HumanBytes;
use serde::Serialize;
use weir_admin::Name;

/// Longer fields and values are cut, unless `--full` is given.
const BYTES_MAX: usize = 256;

pub(crate) struct Format {
    pub(crate) json: bool,
    pub(crate) full: bool,
}

#[derive(Serialize)]
struct JsonEntry {
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
    /// A list, because a name may occur twice.
    fields: Vec<Field>,
}

/// A length is set if its text was cut.
#[derive(Serialize)]
pub(crate) struct Field {
    name: Name,
    #[serde(skip_serializing_if = "Option::is_none")]
    name_bytes: Option<u64>,
    value: Name,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_bytes: Option<u64>,
}

impl Format {
    pub(crate) fn line(
        &self,
        id: String,
        fields: &[(Bytes, Bytes)],
        with_time: bool,
    ) -> anyhow::Result<String> {
        if self.json {
            let time = with_time.then(|| times::of_id(&id)).flatten();
            return json_line(&JsonEntry { id, time, fields: self.fields(fields).collect() });
        }
        Ok(format!("{} {}", if with_time { times::with_time(&id) } else { id }, self.pairs(fields)))
    }

    pub(crate) fn fields(&self, fields: &[(Bytes, Bytes)]) -> impl Iterator<Item = Field> {
        fields.iter().map(|(name, value)| {
            let ((name, name_bytes), (value, value_bytes)) = (self.cut(name), self.cut(value));
            Field { name, name_bytes, value, value_bytes }
        })
    }

    /// Each field as a space and `name=value`.
    pub(crate) fn pairs(&self, fields: &[(Bytes, Bytes)]) -> String {
        let pair = |f: Field| format!(" {}={}", word(&f.name, f.name_bytes), word(&f.value, f.value_bytes));
        self.fields(fields).map(pair).collect()
    }

    fn cut(&self, bytes: &[u8]) -> (Name, Option<u64>) {
        if self.full || bytes.len() <= BYTES_MAX {
            return (bytes.into(), None);
        }
        let starts_character = |at: &usize| bytes[*at] & 0xc0 != 0x80;
        let end = (BYTES_MAX - 3..=BYTES_MAX).rev().find(starts_character).unwrap_or(BYTES_MAX);
        (bytes[..end].into(), Some(bytes.len() as u64))
    }
}

/// Quotes text that could be mistaken for several fields, or that was cut.
fn word(name: &Name, full_bytes: Option<u64>) -> String {
    let text = name.to_string();
    let quoted = || format!("\"{}\"", text.replace('"', "\\\""));
    match full_bytes {
        Some(bytes) => format!("{}...({})", quoted(), HumanBytes(bytes)),
        None if text.is_empty()
            || text.starts_with('"')
            || text.contains(|c: char| c == '=' || c.is_whitespace()) =>
        {
            quoted()
        }
        None => text,
    }
}
