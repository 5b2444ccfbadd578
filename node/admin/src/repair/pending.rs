//! Selects pending entries.

use crate::Name;
use crate::dlq::connection::{array, number, string, text};
use crate::dlq::{Command, Connection, UnexpectedReply};
use serde::{Serialize, Serializer};
use weir_resp::Value;
use weir_types::EntryId;

/// A row of XPENDING.
#[derive(Debug, Clone, Serialize)]
pub struct Pending {
    /// The entry.
    #[serde(serialize_with = "as_text")]
    pub id: EntryId,
    /// Its owner.
    pub consumer: Name,
    /// `None` if the entry was released. It then has no consumer, and matches any minimum.
    pub idle_ms: Option<u64>,
    /// How often it was delivered.
    pub deliveries: u64,
}

fn as_text<S: Serializer>(id: &EntryId, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(id)
}

impl Pending {
    /// The most entries of one action.
    pub const SELECTED_MAX: usize = 100_000;
    /// Entries per command.
    pub const CHUNK: usize = 2000;

    /// # Errors
    /// The reply is not that of XPENDING with a range.
    pub fn list(reply: &Value) -> Result<Vec<Pending>, UnexpectedReply> {
        let parse = |row: &Value| match array(row)? {
            [id, consumer, idle, deliveries] => Ok(Pending {
                id: EntryId::parse(string(id)?, 0).map_err(|_| UnexpectedReply)?,
                consumer: consumer.bytes().map(|name| Name::from(&name[..])).unwrap_or_default(),
                idle_ms: number(idle),
                deliveries: number(deliveries).unwrap_or(0),
            }),
            _ => Err(UnexpectedReply),
        };
        array(reply)?.iter().map(parse).collect()
    }
}

/// The arguments of XPENDING besides its range.
#[derive(Debug, Clone, Copy)]
pub struct PendingFilter<'a> {
    /// The stream.
    pub key: &'a Name,
    /// The group.
    pub group: &'a Name,
    /// Only this consumer's entries.
    pub consumer: Option<&'a Name>,
    /// Only entries that were delivered at least this long ago.
    pub min_idle_ms: u64,
}

impl PendingFilter<'_> {
    /// The XPENDING command for an inclusive range.
    pub fn command(&self, first: EntryId, last: EntryId, count: usize) -> Command {
        let mut after = vec![
            self.group.into(),
            "IDLE".into(),
            text(self.min_idle_ms),
            text(first),
            text(last),
            text(count),
        ];
        after.extend(self.consumer.map(Into::into));
        Command::read("XPENDING", &self.key.into(), after)
    }

    /// The first [`Pending::SELECTED_MAX`] matches in an inclusive range.
    ///
    /// # Errors
    /// XPENDING failed.
    pub async fn select<C: Connection>(
        &self,
        connection: &mut C,
        first: EntryId,
        last: EntryId,
        owned_only: bool,
    ) -> Result<Vec<Pending>, C::Error> {
        let (mut selected, mut next) = (Vec::new(), Some(first));
        while let Some(first) = next.filter(|_| selected.len() < Pending::SELECTED_MAX) {
            let rows = Pending::list(&connection.call(self.command(first, last, Pending::CHUNK)).await?)?;
            next = rows.last().filter(|_| rows.len() == Pending::CHUNK).and_then(|row| row.id.next());
            selected.extend(rows.into_iter().filter(|row| row.idle_ms.is_some() || !owned_only));
        }
        Ok(selected)
    }
}
