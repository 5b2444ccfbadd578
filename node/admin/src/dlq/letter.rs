//! The format of a dead letter.

use crate::Name;
use crate::dlq::connection::{UnexpectedReply, array, pairs, string};
use bytes::Bytes;
use weir_resp::Value;
use weir_types::{EntryId, hash_tag, parse_u64};

/// The fields that the server and the Rust worker append, in this order.
const TRAILER: [&str; 5] = ["dead-stream", "dead-group", "dead-id", "dead-deliveries", "dead-reason"];
/// The field that the server puts before [`TRAILER`] if the entry has an error text.
const ERROR: &str = "dead-error";
/// The reasons that the server gives. The Rust worker gives its error text instead.
const SERVER_REASONS: [&str; 4] = ["ack-timeout", "nack", "fatal", "consumer-removed"];
const SHORT_NAME_BYTES: usize = 256;
/// The server cuts an error text to this length. Letters of clients can have longer ones.
const ERROR_BYTES_MAX: usize = 1024;

/// An entry of a dead-letter stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Letter {
    /// Its ID in the dead-letter stream.
    pub id: EntryId,
    /// The key of the source stream.
    pub stream: Bytes,
    /// The group that failed.
    pub group: Bytes,
    /// Its ID in the source stream.
    pub source_id: EntryId,
    /// How often the group received it.
    pub deliveries: u64,
    /// Why the group gave up.
    pub reason: Bytes,
    /// The fields of the source entry, and then `dead-error` if the server has added it.
    pub fields: Vec<(Bytes, Bytes)>,
}

impl Letter {
    /// The fields of the source entry.
    #[doc(hidden)]
    pub fn payload(&self) -> &[(Bytes, Bytes)] {
        let is_by_server = SERVER_REASONS.iter().any(|reason| self.reason == *reason);
        match self.fields.split_last() {
            Some(((name, _), payload @ [_, ..])) if is_by_server && name == ERROR => payload,
            _ => &self.fields,
        }
    }

    /// The last ERROR that a worker gave to XSETTLE.
    #[doc(hidden)]
    pub fn error(&self) -> Option<&Bytes> {
        self.fields.get(self.payload().len()).map(|(_, text)| text).filter(|text| !text.is_empty())
    }

    /// The error text, or else the reason.
    #[doc(hidden)]
    pub fn error_or_reason(&self) -> &[u8] {
        self.error().unwrap_or(&self.reason)
    }

    /// The first line of that text that is not blank. Unlike a traceback, it is the same for failures of one kind.
    #[doc(hidden)]
    pub fn error_line(&self) -> &[u8] {
        let mut text = self.error_or_reason().trim_ascii_start();
        // Python's own format names the error after the indented frames.
        if text.starts_with(b"Traceback (most recent call last):") {
            let mut lines = text.split(|byte| *byte == b'\n').skip(1);
            text = lines.find(|line| line.first().is_some_and(u8::is_ascii_graphic)).unwrap_or(text);
        }
        let length = text.iter().take(ERROR_BYTES_MAX).take_while(|byte| !b"\r\n".contains(byte)).count();
        text[..length].trim_ascii_end()
    }

    /// The value of a field of the source entry. As on the server, the first one counts.
    #[doc(hidden)]
    pub fn value(&self, field: &[u8]) -> Option<&Bytes> {
        self.payload().iter().find(|(name, _)| name == field).map(|(_, value)| value)
    }

    /// The source stream and the group.
    pub(crate) fn origin(&self) -> (&Bytes, &Bytes) {
        (&self.stream, &self.group)
    }

    /// `None` unless the entry ends with the five fields. Earlier fields of the same names belong to the payload.
    pub(crate) fn parse(Entry { id, mut fields }: Entry) -> Option<Letter> {
        let trailer = fields.split_off(fields.len().checked_sub(TRAILER.len()).filter(|at| *at > 0)?);
        if !trailer.iter().map(|(name, _)| name).eq(&TRAILER) {
            return None;
        }
        let [stream, group, id_text, deliveries, reason] =
            <[_; 5]>::try_from(trailer).ok()?.map(|(_, value)| value);
        let source_id = EntryId::parse(&id_text, 0).ok().filter(|id| id_text == id.to_string())?;
        Some(Letter {
            id,
            stream,
            group,
            source_id,
            deliveries: parse_u64(&deliveries).ok()?,
            reason,
            fields,
        })
    }
}

/// A name or reason for display: cut after 256 bytes, and then followed by `...`.
pub fn short_name(bytes: &[u8]) -> Name {
    match bytes.split_at_checked(SHORT_NAME_BYTES) {
        Some((start, [_, ..])) => Name([start, b"..."].concat()),
        _ => bytes.into(),
    }
}

/// The key to which the Rust worker writes a stream's dead letters by default.
pub fn default_key(stream: &[u8]) -> Vec<u8> {
    if hash_tag(stream) == stream { [b"{", stream, b"}:dead"].concat() } else { [stream, b":dead"].concat() }
}

/// Any stream entry.
#[derive(Debug, Clone)]
pub struct Entry {
    /// Its ID.
    pub id: EntryId,
    /// Its fields and their values.
    pub fields: Vec<(Bytes, Bytes)>,
}

impl Entry {
    /// Reads a reply like that of XRANGE.
    pub(crate) fn list(reply: &Value) -> Result<Vec<Entry>, UnexpectedReply> {
        let entry = |row: &Value| match array(row)? {
            [id, fields] => Ok(Entry {
                id: EntryId::parse(string(id)?, 0).map_err(|_| UnexpectedReply)?,
                fields: pairs(fields)?,
            }),
            _ => Err(UnexpectedReply),
        };
        array(reply)?.iter().map(entry).collect()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.fields.iter().map(|(name, value)| (name.len() + value.len()) as u64).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(words: &str) -> Option<Letter> {
        let words: Vec<Bytes> = words.split(' ').map(|word| word.to_owned().into()).collect();
        let fields = words.chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect();
        Letter::parse(Entry { id: EntryId::MAX, fields })
    }

    #[test]
    fn only_the_last_five_fields_describe_a_letter() {
        let trailer = "dead-stream s dead-group g dead-id 1-2 dead-deliveries 3 dead-reason nack";
        let letter = parse(&format!("dead-stream other {trailer}")).unwrap();
        assert_eq!(
            (&letter.stream[..], letter.source_id, letter.deliveries),
            (&b"s"[..], EntryId::new(1, 2), 3)
        );
        assert_eq!(letter.fields, [("dead-stream".into(), "other".into())]);

        let valid = format!("f v {trailer}");
        for malformed in [
            "f v".to_owned(),
            trailer.to_owned(),
            format!("{valid} f v"),
            valid.replace("1-2", "-"),
            valid.replace("1-2", "1"),
            valid.replace(" 3 ", " many "),
        ] {
            assert_eq!(parse(&malformed), None, "{malformed}");
        }
    }
}
