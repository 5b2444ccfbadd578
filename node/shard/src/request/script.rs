//! A request that runs on a copy of the state: a script, or an ordinary command of a mixed pipeline.

use crate::memory::backlog::Backlog;
use crate::request::limits::Charge;
use crate::request::tag::Tag;
use crate::request::{Answer, AnswerSender, Pipelined, ReadMode};
use std::sync::Arc;
use weir_script::Reach;
use weir_stream::Reply;

/// Which earlier requests a request of the script queue must follow.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Order {
    Slot,
    /// Those of its slot, and the scripts of its connection.
    Connection,
    /// Those of its slot. It is returned to its connection if an earlier one was.
    MixedPipeline,
}

/// Identifies a connection while it has requests in a shard. Its value is arbitrary, so nothing may be sorted by it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConnectionId(usize);

impl ConnectionId {
    pub(crate) fn of(backlog: &Arc<Backlog>) -> ConnectionId {
        ConnectionId(Arc::as_ptr(backlog).addr())
    }
}

pub(crate) struct ScriptRequest {
    pub(crate) task: Pipelined,
    pub(crate) reach: Reach,
    /// Whether a follower may run the request.
    pub(crate) mode: ReadMode,
    /// Whether it came from [`ShardHandle::pipelined`](crate::ShardHandle::pipelined), and so may be returned
    /// without running.
    pub(crate) pipelined: bool,
    /// Orders the request after the writes that were submitted before it.
    pub(crate) ticket: u64,
    /// If set, the script also takes effect after that connection's earlier scripts for other slots.
    pub(crate) connection: Option<ConnectionId>,
    pub(crate) sender: AnswerSender,
    pub(crate) _charge: Charge,
    pub(crate) tag: Option<Tag>,
    /// How often the request has run in a round whose result was discarded.
    pub(crate) discards: u8,
    /// Whether another write changed a key that the script used. On its next run, writes to those keys have
    /// to wait.
    pub(crate) overtaken: bool,
    /// Whether expiry has to wait for that run too.
    pub(crate) pauses_expiry: bool,
    /// Whether its last run popped, moved, delivered or deleted data, so that its reply may hold a job.
    pub(crate) took_data: bool,
}

impl ScriptRequest {
    pub(crate) fn is_script(&self) -> bool {
        matches!(self.task, Pipelined::Script(_))
    }

    /// Whether the request must be returned without running, because an earlier request of its pipeline was
    /// returned or too many replies are unsent.
    pub(crate) fn must_return(&self) -> bool {
        self.pipelined && self.sender.defers()
    }

    /// Returns the request to its connection without running it. The later requests of its pipeline will be
    /// returned too.
    pub(crate) fn give_back(self) {
        drop(self._charge);
        self.sender.defer_later_reads();
        self.sender.send(Answer::Returned(Box::new(self.task)));
    }

    pub(crate) fn reply(self, reply: Reply, index: u64) {
        let index = if matches!(self.task, Pipelined::Read(_)) { 0 } else { index };
        drop(self._charge);
        self.sender.send(Answer::Reply { reply, index });
    }

    /// Reports that the request failed. A read has no effect, so it is redirected instead of getting an
    /// unknown outcome.
    pub(crate) fn fail(self, answer: Answer) {
        let is_read = matches!(self.task, Pipelined::Read(_));
        drop(self._charge);
        self.sender.send(if is_read && matches!(answer, Answer::Unknown) { Answer::Moved } else { answer });
    }
}
