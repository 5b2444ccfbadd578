//! Reads the letters of a stream, page by page.

use crate::dlq::connection::{Command, Connection, UnexpectedReply, array, text};
use crate::dlq::contents::ContentFilter;
use crate::dlq::letter::{Entry, Letter};
use bytes::Bytes;
use std::collections::BTreeSet;
use weir_resp::Value;
use weir_types::EntryId;

/// A page is also the unit of one replay script, which must stay short.
const PAGE_ENTRIES_MAX: u64 = 500;
const PAGE_BYTES: u64 = 1 << 20;

/// Selects letters. All conditions apply.
#[derive(Debug, Clone, Default)]
pub struct Filter {
    /// IDs in the dead-letter stream.
    pub ids: Option<BTreeSet<EntryId>>,
    /// The lowest such ID.
    pub first: Option<EntryId>,
    /// The highest such ID.
    pub last: Option<EntryId>,
    /// The source stream.
    pub stream: Option<Bytes>,
    /// The group that failed.
    pub group: Option<Bytes>,
}

/// One pass over a dead-letter stream, oldest first.
///
/// It ends at the entry that was last when it started, so it does not meet a replayed entry that has failed again.
#[derive(Debug)]
pub struct Scan {
    key: Bytes,
    filter: Filter,
    contents: ContentFilter,
    next: Option<EntryId>,
    last: EntryId,
    /// The number of entries read.
    pub examined: u64,
    /// Their size.
    pub examined_bytes: u64,
    /// Those among them that are not dead letters.
    pub other_entries: u64,
}

impl Scan {
    /// A missing key has no letters.
    ///
    /// # Errors
    /// The stream cannot be read.
    pub async fn start<C: Connection>(
        connection: &mut C,
        key: Bytes,
        filter: Filter,
    ) -> Result<Scan, C::Error> {
        // No entry has the ID 0-0.
        let first = filter.first.unwrap_or_default().max(EntryId::new(0, 1));
        let range = [text(filter.last.unwrap_or(EntryId::MAX)), text(first), "COUNT".into(), text(1)];
        let newest = Entry::list(&connection.call(Command::read("XREVRANGE", &key, range)).await?)?;
        let last = newest.first().map_or(EntryId::MIN, |entry| entry.id);
        let mut scan = Scan {
            key,
            filter,
            contents: ContentFilter::default(),
            next: None,
            last,
            examined: 0,
            examined_bytes: 0,
            other_entries: 0,
        };
        scan.continue_at(Some(first));
        Ok(scan)
    }

    /// Also selects letters by their contents.
    #[doc(hidden)]
    pub fn matching(self, contents: ContentFilter) -> Scan {
        Scan { contents, ..self }
    }

    /// The number of letters that could not match an ordering key, because their group has no KEYFIELD.
    #[doc(hidden)]
    pub fn unkeyed(&self) -> u64 {
        self.contents.unkeyed
    }

    /// The ID from which the next page is read, or `None` at the end.
    pub fn position(&self) -> Option<EntryId> {
        self.next
    }

    /// The last ID that it will read.
    pub fn end(&self) -> EntryId {
        self.last
    }

    /// Reads up to `entries_max` entries, and returns the letters among them that match. Returns `None` at the end.
    ///
    /// # Errors
    /// The stream cannot be read.
    pub async fn next_page<C: Connection>(
        &mut self,
        connection: &mut C,
        entries_max: u64,
    ) -> Result<Option<Vec<Letter>>, C::Error> {
        let Some(entries) = self.next_entries(connection, entries_max).await? else { return Ok(None) };
        let read = entries.len();
        let mut letters: Vec<_> = entries.into_iter().filter_map(Letter::parse).collect();
        self.other_entries += (read - letters.len()) as u64;
        let Filter { stream, group, .. } = &self.filter;
        letters.retain(|letter| {
            stream.as_ref().is_none_or(|stream| *stream == letter.stream)
                && group.as_ref().is_none_or(|group| *group == letter.group)
        });
        let mut matching = Vec::with_capacity(letters.len());
        for letter in letters {
            if self.contents.matches(connection, &letter).await? {
                matching.push(letter);
            }
        }
        Ok(Some(matching))
    }

    /// The same for entries of any kind.
    #[doc(hidden)]
    pub async fn next_entries<C: Connection>(
        &mut self,
        connection: &mut C,
        entries_max: u64,
    ) -> Result<Option<Vec<Entry>>, C::Error> {
        let Some(next) = self.next else { return Ok(None) };
        let mut entries = if self.filter.ids.is_some() {
            let reply = connection.call(Command::read("XRANGE", &self.key, [text(next), text(next)])).await?;
            self.continue_at(next.next());
            Entry::list(&reply)?
        } else {
            // Unlike XRANGE, XREAD can limit the size of its reply.
            let count = text(entries_max.clamp(1, PAGE_ENTRIES_MAX));
            let before = vec!["COUNT".into(), count, "MAXSIZE".into(), text(PAGE_BYTES), "STREAMS".into()];
            let read = Command::read("XREAD", &self.key, [text(next.prev().unwrap_or_default())]);
            let entries = entries_of_read(&connection.call(Command { before, ..read }).await?)?;
            self.continue_at(entries.last().and_then(|entry| entry.id.next()));
            entries
        };
        entries.retain(|entry| entry.id <= self.last);
        self.examined += entries.len() as u64;
        self.examined_bytes += entries.iter().map(Entry::bytes).sum::<u64>();
        Ok(Some(entries))
    }

    fn continue_at(&mut self, id: Option<EntryId>) {
        let next = match &self.filter.ids {
            Some(ids) => id.and_then(|id| ids.range(id..).next().copied()),
            None => id,
        };
        self.next = next.filter(|id| *id <= self.last);
    }
}

/// The entries in a reply to XREAD for one stream.
fn entries_of_read(reply: &Value) -> Result<Vec<Entry>, UnexpectedReply> {
    let entries = match reply {
        _ if reply.is_nil() => None,
        Value::Map(streams) => streams.first().map(|(_, entries)| entries),
        streams => array(streams)?.first().map(array).transpose()?.and_then(<[Value]>::last),
    };
    entries.map_or(Ok(Vec::new()), Entry::list)
}
