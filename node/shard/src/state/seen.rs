//! The times at which consumers polled and found nothing, until the leader has logged them.
//!
//! An empty poll only updates its consumer's seen time, so it gets no log entry of its own. The next log
//! entry begins with the collected times instead. See ADR 0004.

use crate::planted;
use bytes::Bytes;
use std::collections::BTreeMap;
use weir_env::time::{Duration, Instant};
use weir_raft::Nonce;
use weir_stream::delivery::DeliveryCommand;
use weir_stream::{Command, Database, Key, Machine, Query, Stamp};

/// If no other log entry has carried the times after this long, they get an entry of their own.
const UNLOGGED_MAX: Duration = Duration::from_secs(1);
/// The size limit of the table. A poll that does not fit is logged, and its entry also carries the times in
/// the table.
const BYTES_MAX: usize = 64 << 10;
/// The size of a row, excluding the names of its key, group and consumer.
const ROW_BYTES: usize = 32;

#[derive(Default)]
pub(crate) struct SeenTimes {
    rows: BTreeMap<Consumer, Row>,
    bytes: usize,
    /// When the oldest row that has not been proposed yet was added.
    unproposed_since: Option<Instant>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Consumer {
    database: Database,
    key: Key,
    group: Bytes,
    name: Bytes,
}

struct Row {
    at_ms: u64,
    proposal: Option<Nonce>,
}

impl Consumer {
    fn all_of(command: &Command) -> impl Iterator<Item = Consumer> {
        command.group_read().into_iter().flat_map(|(read, _)| {
            read.keys.iter().map(|(key, _)| Consumer {
                database: command.database(),
                key: key.clone(),
                group: read.group.clone(),
                name: read.consumer.clone(),
            })
        })
    }

    fn bytes(&self) -> usize {
        ROW_BYTES + self.key.len() + self.group.len() + self.name.len()
    }

    fn seen(&self, at_ms: u64) -> Command {
        let (key, group, consumer) = (self.key.clone(), self.group.clone(), self.name.clone());
        Command::Delivery(Box::new(DeliveryCommand::Seen { key, group, consumer, at_ms }))
            .in_database(self.database)
    }
}

impl SeenTimes {
    /// Records that `poll` found nothing at `at_ms`. Returns `false` if there is no room.
    pub(crate) fn record(&mut self, poll: &Command, at_ms: u64) -> bool {
        Consumer::all_of(poll).all(|consumer| {
            let added = if self.rows.contains_key(&consumer) { 0 } else { consumer.bytes() };
            let fits = self.bytes + added <= BYTES_MAX;
            if fits {
                self.bytes += added;
                self.rows.insert(consumer, Row { at_ms, proposal: None });
                self.unproposed_since.get_or_insert_with(Instant::now);
            }
            fits
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.unproposed_since.is_some_and(|since| now >= since + UNLOGGED_MAX)
    }

    /// The commands that begin the proposal `nonce`. There are none if `reserve` finds no disk space for them.
    pub(crate) fn propose(&mut self, nonce: Nonce, reserve: impl FnOnce(usize) -> bool) -> Vec<Command> {
        if self.unproposed_since.take_if(|_| reserve(self.bytes)).is_none() {
            return Vec::new();
        }
        let unproposed = self.rows.iter_mut().filter(|(_, row)| row.proposal.is_none());
        let commands = unproposed.map(|(consumer, row)| {
            row.proposal = Some(nonce);
            consumer.seen(planted::seen_time_ms(row.at_ms))
        });
        commands.collect()
    }

    /// Removes the rows that were logged by the proposals up to `nonce`.
    pub(crate) fn applied(&mut self, nonce: Nonce) {
        let logged = self.rows.extract_if(.., |_, row| row.proposal.is_some_and(|own| own.0 <= nonce.0));
        self.bytes -= logged.map(|(consumer, _)| consumer.bytes()).sum::<usize>();
    }

    /// Returns a clone of `machine` that includes the unlogged times which `query` would show, or `None` if
    /// there are none.
    pub(crate) fn overlay(&self, machine: &Machine, query: &Query) -> Option<Machine> {
        let (Query::XinfoConsumers { key, .. }
        | Query::XinfoStream { key, full: Some(_) }
        | Query::Dump { key }) = query.inner()
        else {
            return None;
        };
        let mut overlay = None;
        for (consumer, row) in self.rows.iter().filter(|(consumer, _)| consumer.key == key) {
            let stamp = Stamp { now_ms: machine.last_stamp_ms() };
            overlay.get_or_insert_with(|| machine.clone()).apply(stamp, &consumer.seen(row.at_ms), false);
        }
        overlay
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_stream::{GroupReadId, Xreadgroup};

    fn poll(consumer: usize) -> Command {
        Command::Xreadgroup(Xreadgroup {
            group: "g".into(),
            consumer: format!("{consumer:030}").into(),
            count: None,
            noack: false,
            keys: vec![("s".into(), GroupReadId::New)],
            woken: false,
        })
    }

    #[test]
    fn the_table_is_bounded_and_keeps_a_poll_that_follows_a_proposal() {
        let mut seen = SeenTimes::default();
        assert_eq!((0..2000).filter(|consumer| seen.record(&poll(*consumer), 5)).count(), 1024);
        assert_eq!(seen.propose(Nonce(1), |_| false), []);
        assert_eq!(seen.propose(Nonce(2), |_| true).len(), 1024);
        assert!(seen.record(&poll(7), 6));
        seen.applied(Nonce(2));
        assert!(seen.is_due(Instant::now() + UNLOGGED_MAX));
        assert_eq!(
            seen.propose(Nonce(3), |bytes| bytes == 64),
            [Consumer::all_of(&poll(7)).next().unwrap().seen(6)]
        );
        assert!(!seen.is_due(Instant::now() + UNLOGGED_MAX));
    }
}
