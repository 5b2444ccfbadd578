//! Finds the outcome of a forwarded write in the forwarding node's own replica, when the leader's reply is lost.
//!
//! The forwarding node registers the write here and sends it with a [`Tag`]. The leader logs a tagged write only in the
//! tag's term, and only together with a [`Receipt`]. The replica therefore either applies the receipt, which yields the
//! reply, or applies an entry of a later term first, which proves that the write has not happened and never will.
//!
//! Every replica can also report the outcome to a node whose own replica cannot, or that has none.

use crate::memory::backlog::Backlog;
use crate::planted;
use crate::request::Answer;
use crate::request::tag::{Tag, is_blocking};
use crate::state::last_calls::{Found, LastCalls};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::oneshot;
use weir_env::time::Instant;
use weir_stream::receipt::{Receipt, ReplySource, RequestId};
use weir_stream::{Batch, Cause, Command, Refusal, Reply};

/// The writes that this node has forwarded to the shard's leader and still waits for. The limits on connections and
/// pipelines bound their number.
#[derive(Default)]
pub(crate) struct Receipts(Mutex<Table>);

#[derive(Default)]
struct Table {
    /// By the ID of each call's first command.
    expected: BTreeMap<RequestId, Expected>,
    /// The term of the last applied entry.
    applied_term: u64,
    last_calls: LastCalls,
}

/// One forwarded call.
pub(crate) struct Expected {
    /// The tag of its first command.
    tag: Tag,
    /// Whether it is a command that can block. A nil result is then not final, because the leader may log the command
    /// again.
    blocks: bool,
    /// Bounds the replies in `outcomes`.
    backlog: Option<Arc<Backlog>>,
    outcomes: Vec<Outcome>,
}

/// The outcome of one command. A reply is rarely lost, so a channel is created only when somebody waits.
enum Outcome {
    Open(Option<oneshot::Sender<Answer>>),
    Known(Answer),
    Taken,
}

impl Outcome {
    /// The first answer wins.
    fn complete(&mut self, answer: Answer) {
        let Outcome::Open(waiter) = self else { return };
        *self = match waiter.take() {
            Some(waiter) => waiter.send(answer).map_or_else(Outcome::Known, |()| Outcome::Taken),
            None => Outcome::Known(answer),
        };
    }
}

impl Expected {
    pub(crate) fn new(tag: Tag, count: usize, blocks: bool, backlog: Option<Arc<Backlog>>) -> Expected {
        Expected { tag, blocks, backlog, outcomes: (0..count).map(|_| Outcome::Open(None)).collect() }
    }

    /// Does nothing if `receipt` belongs to another call.
    fn settle(&mut self, receipt: &Receipt, reply: &Reply, index: u64) {
        let first = self.tag.request;
        if receipt.request.origin == first.origin
            && let Some(position) = receipt.request.sequence.checked_sub(first.sequence)
            && let Some(outcome) = self.outcomes.get_mut(position as usize)
            && is_final(self.blocks, &receipt.reply, reply)
        {
            outcome.complete(match (answer(self.tag, &receipt.reply, reply, index), &self.backlog) {
                (Answer::Reply { reply, .. }, Some(backlog)) if !backlog.admit(&reply, 0) => Answer::Unknown,
                (answer, _) => answer,
            });
        }
    }

    fn complete_rest(&mut self, answer: fn() -> Answer) {
        self.outcomes.iter_mut().for_each(|outcome| outcome.complete(answer()));
    }
}

impl Receipts {
    /// Registers a call until it is cancelled.
    pub(crate) fn expect(&self, mut call: Expected, is_stopped: impl FnOnce() -> bool) {
        let mut table = self.0.lock();
        if call.tag.term < table.applied_term {
            call.complete_rest(|| Answer::Moved);
        } else if is_stopped() {
            call.complete_rest(|| Answer::Unknown);
        }
        table.expected.insert(call.tag.request, call);
    }

    pub(crate) fn cancel(&self, first: RequestId) {
        // The replies are freed after the lock is released.
        let _call = self.0.lock().expected.remove(&first);
    }

    /// Returns a channel for the outcome of the command at `position` in the call that starts with `first`.
    pub(crate) fn watch(&self, first: RequestId, position: usize) -> oneshot::Receiver<Answer> {
        let (sender, receiver) = oneshot::channel();
        let mut table = self.0.lock();
        if let Some(outcome) = table.expected.get_mut(&first).and_then(|call| call.outcomes.get_mut(position))
        {
            match std::mem::replace(outcome, Outcome::Taken) {
                Outcome::Open(_) => *outcome = Outcome::Open(Some(sender)),
                Outcome::Known(answer) => _ = sender.send(answer),
                Outcome::Taken => {}
            }
        }
        receiver
    }

    /// The receipts in `batch`, by ascending position.
    pub(crate) fn of(batch: &Batch) -> &[Receipt] {
        match batch.commands.last() {
            Some(Command::Receipts(receipts)) if !planted::ignores_receipts() => receipts.as_slice(),
            _ => &[],
        }
    }

    /// Completes the forwarded write of `receipt`, whose command was applied at `index` with the result
    /// `reply`.
    pub(crate) fn settle(&self, receipt: &Receipt, reply: &Reply, index: u64) {
        let mut table = self.0.lock();
        if is_final(is_blocking(receipt.request), &receipt.reply, reply) {
            table.last_calls.record(receipt, reply, index);
        }
        if let Some((_, call)) = table.expected.range_mut(..=receipt.request).next_back() {
            call.settle(receipt, reply, index);
        }
    }

    /// Whether all entries of `term` that will ever be committed are applied.
    pub(crate) fn is_past(&self, term: u64) -> bool {
        self.0.lock().applied_term > term
    }

    /// The outcomes of a call of which nothing more can be applied. See `ShardHandle::fence_call`.
    pub(crate) fn outcomes(&self, first: Tag, count: usize, floor: u64) -> Option<Vec<Answer>> {
        let table = self.0.lock();
        let results = match table.last_calls.find(first.request, first.term, floor) {
            Found::Results(results) => results,
            Found::Discarded => return Some((0..count).map(|_| Answer::Unknown).collect()),
            Found::Gap => return None,
        };
        let mut all: Vec<Answer> = (0..count).map(|_| Answer::Moved).collect();
        for kept in results {
            let position = kept.request.sequence.checked_sub(first.request.sequence)?;
            *all.get_mut(position as usize)? = answer(first, &kept.source, &kept.reply, kept.index);
        }
        Some(all)
    }

    /// Drops the results that nobody has asked for in time.
    pub(crate) fn sweep(&self) {
        self.0.lock().last_calls.sweep(Instant::now());
    }

    /// Records that an entry of `term` was applied. Writes that were tagged with an earlier term can no
    /// longer appear in the log, so they are redirected.
    pub(crate) fn reach_term(&self, term: u64) {
        let mut table = self.0.lock();
        if term > table.applied_term {
            table.applied_term = term;
            for call in table.expected.values_mut().filter(|call| call.tag.term < term) {
                call.complete_rest(|| Answer::Moved);
            }
        }
    }

    /// Gives up on all writes, whose outcome becomes unknown. Call it when the replica installs a snapshot or
    /// stops, because it then misses the receipts up to `term` and `index`.
    pub(crate) fn abandon(&self, term: u64, index: u64) {
        let mut table = self.0.lock();
        table.expected.values_mut().for_each(|call| call.complete_rest(|| Answer::Unknown));
        table.last_calls.skip_to(term, index);
    }
}

/// Returns `false` if the command had no effect and the leader may log it again.
fn is_final(blocks: bool, source: &ReplySource, reply: &Reply) -> bool {
    match (source, reply) {
        (ReplySource::Script(_), Reply::NilArray) => false,
        // A woken client stays blocked if its key has another type.
        (_, Reply::NilArray | Reply::NilBulk | Reply::Error(Refusal::Known(Cause::WrongType))) => !blocks,
        _ => true,
    }
}

/// Turns the final result of a logged command into the outcome for its client.
fn answer(tag: Tag, source: &ReplySource, reply: &Reply, index: u64) -> Answer {
    let reply = match (source, reply) {
        (ReplySource::Script(logged), Reply::Ok) => logged.as_deref().and_then(tag.codec.decode),
        (ReplySource::FirstPart(entries_max), Reply::Streams(streams))
            if streams.iter().any(|(_, entries)| entries.len() as u64 >= *entries_max) =>
        {
            None
        }
        (ReplySource::Incomplete, _) => None,
        _ => Some(reply.clone()),
    };
    reply.map_or(Answer::Unknown, |reply| Answer::Reply { reply, index })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::tag::{LOGGED_REPLY_BYTES_MAX, ReplyCodec};
    use bytes::Bytes;
    use weir_stream::{Entries, EntryId};

    static CODEC: ReplyCodec = ReplyCodec {
        encode: |_| Bytes::from_static(b"encoded"),
        decode: |bytes| Some(Reply::Bulk(Bytes::copy_from_slice(bytes))),
    };
    const TAG: Tag = Tag { request: RequestId { origin: 1, sequence: 2 }, term: 5, codec: &CODEC };

    /// Registers a write of term 5, applies `logged`, and then an entry of term 6.
    fn outcome(blocks: bool, logged: &[(ReplySource, Reply)]) -> Answer {
        let receipts = Receipts::default();
        receipts.expect(Expected::new(TAG, 1, blocks, None), || false);
        let mut receiver = receipts.watch(TAG.request, 0);
        for (source, reply) in logged {
            receipts.reach_term(5);
            receipts.settle(&Receipt { command: 0, request: TAG.request, reply: source.clone() }, reply, 9);
        }
        receipts.reach_term(6);
        receiver.try_recv().unwrap()
    }

    fn replied(answer: Answer) -> Reply {
        let Answer::Reply { reply, index: 9 } = answer else { panic!("{answer:?}") };
        reply
    }

    #[test]
    fn a_write_without_a_receipt_in_its_term_was_not_applied() {
        assert!(matches!(outcome(false, &[]), Answer::Moved));
    }

    #[test]
    fn a_call_keeps_its_own_outcomes_through_a_snapshot_and_a_later_term() {
        let receipts = Receipts::default();
        receipts.expect(Expected::new(TAG, 2, false, None), || false);
        for (origin, sequence) in [(1, 1), (1, 4), (2, 2), (1, 3)] {
            let receipt =
                Receipt { command: 0, request: RequestId { origin, sequence }, reply: ReplySource::Command };
            receipts.settle(&receipt, &Reply::Int(sequence as i64), 9);
        }
        receipts.abandon(5, 20);
        receipts.reach_term(6);
        let outcome = |position| receipts.watch(TAG.request, position).try_recv().unwrap();
        assert!(matches!(outcome(0), Answer::Unknown));
        assert_eq!(replied(outcome(1)), Reply::Int(3));
    }

    #[test]
    fn nil_is_final_unless_the_command_blocks() {
        let (nil, popped) = ((ReplySource::Command, Reply::NilArray), (ReplySource::Command, Reply::Int(1)));
        assert_eq!(replied(outcome(false, std::slice::from_ref(&nil))), Reply::NilArray);
        assert!(matches!(outcome(true, std::slice::from_ref(&nil)), Answer::Moved));
        let wrong_type = (ReplySource::Command, Reply::from(Cause::WrongType));
        assert_eq!(replied(outcome(true, &[nil, wrong_type, popped])), Reply::Int(1));
    }

    #[test]
    fn a_forwarded_script_gets_its_logged_reply_once_its_writes_are_applied() {
        let small = TAG.of_script(&Reply::Int(1), false).1;
        let large = TAG.of_script(&Reply::Bulk(vec![0; LOGGED_REPLY_BYTES_MAX].into()), true).1;
        assert!(matches!(outcome(false, &[(small.clone(), Reply::NilArray)]), Answer::Moved));
        assert_eq!(replied(outcome(false, &[(small, Reply::Ok)])), Reply::Bulk("encoded".into()));
        assert!(matches!(outcome(false, &[(large, Reply::Ok)]), Answer::Unknown));
    }

    #[test]
    fn a_large_reply_is_logged_only_if_the_script_took_data() {
        let reply = Reply::Bulk(vec![0; 1 << 20].into());
        assert!(matches!(TAG.of_script(&reply, true).1, ReplySource::Script(Some(_))));
        assert!(matches!(TAG.of_script(&reply, false).1, ReplySource::Script(None)));
    }

    #[test]
    fn the_outcome_of_a_write_that_spans_several_log_entries_is_unknown() {
        let mut entries = Entries::new();
        entries.push_gone(EntryId::new(1, 1));
        let read = Reply::Streams(vec![("k".into(), entries)]);
        assert_eq!(replied(outcome(false, &[(ReplySource::FirstPart(2), read.clone())])), read);
        assert!(matches!(outcome(false, &[(ReplySource::FirstPart(1), read)]), Answer::Unknown));
        assert!(matches!(outcome(false, &[(ReplySource::Incomplete, Reply::Int(1))]), Answer::Unknown));
    }
}
