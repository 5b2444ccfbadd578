//! Requests as they pass through the shard's queues, and the channels for their replies.
//!
//! This file defines a queued write, `script` a queued script, and `types` the public options and outcomes. `limits` and
//! `gate` decide whether a request may enter.

pub(crate) mod chunked_read;
pub(crate) mod coalesce;
pub(crate) mod gate;
pub(crate) mod limits;
pub(crate) mod presence;
mod script;
pub(crate) mod sessions;
pub(crate) mod tag;
mod types;

pub(crate) use script::{ConnectionId, Order, ScriptRequest};
pub use types::{Answer, Park, Pipelined, ReadMode, Unblock};

use crate::memory::backlog::Backlog;
use crate::memory::blocked::Place;
use crate::memory::stream_cache::StreamCache;
use crate::request::chunked_read::Reading;
use crate::request::gate::Pass;
use crate::request::limits::Charge;
use crate::request::presence::Presence;
use crate::request::tag::Mark;
use sessions::SessionToken;
use std::ops::ControlFlow;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};
use weir_command::cost::weight;
use weir_env::time::Instant;
use weir_stream::receipt::ReplySource;
use weir_stream::{Command, ReplyLimit};

/// The size of a receipt without a reply.
const RECEIPT_BYTES: usize = 24;

/// A write that is waiting to join a batch.
pub(crate) struct Submission {
    pub(crate) command: Command,
    /// The [`weight`] of the command.
    pub(crate) bytes: usize,
    pub(crate) park: Option<Park>,
    /// The request's number in order of arrival, or 0 for the server's own commands. If the command blocks,
    /// this identifies it and is its position among the blocked clients.
    pub(crate) ticket: u64,
    /// Whether the command was blocked and is now being proposed again.
    pub(crate) woken: bool,
    /// The channel for the reply, or `None` if nobody waits for one.
    pub(crate) sender: Option<AnswerSender>,
    /// The write's share of the queue limits. `None` for the server's own commands and for woken clients.
    pub(crate) charge: Option<Charge>,
    /// When the write started to wait for a batch.
    pub(crate) since: Instant,
}

impl Submission {
    /// Creates the submission for a client's write that has just been admitted. `bytes` is the command's [`weight`].
    pub(crate) fn from_client(
        command: Command,
        bytes: usize,
        park: Option<Park>,
        ticket: u64,
        sender: AnswerSender,
        charge: Charge,
    ) -> Self {
        let (sender, charge) = (Some(sender), Some(charge));
        Submission { command, bytes, park, ticket, woken: false, sender, charge, since: Instant::now() }
    }

    /// Returns the approximate size of the write in the log, including its receipts.
    pub(crate) fn weight(&self) -> usize {
        let receipt = |(_, reply): &Mark| match reply {
            ReplySource::Script(Some(reply)) => RECEIPT_BYTES + reply.len(),
            _ => RECEIPT_BYTES,
        };
        let marks = self.sender.iter().flat_map(|sender| &sender.marks);
        self.bytes + marks.map(receipt).sum::<usize>()
    }

    /// Creates the submission for one of the server's own commands, which does not count towards the queue
    /// limits.
    pub(crate) fn internal(command: Command, sender: oneshot::Sender<Answer>) -> Self {
        Self::marked(command, Vec::new(), sender)
    }

    /// Like [`Submission::internal`], for a command that executes forwarded writes. Each of `marks` is logged
    /// as a receipt.
    pub(crate) fn marked(command: Command, marks: Vec<Mark>, sender: oneshot::Sender<Answer>) -> Self {
        Submission {
            bytes: weight(&command),
            command,
            park: None,
            ticket: 0,
            woken: false,
            sender: Some(AnswerSender::from(sender).with_marks(marks)),
            charge: None,
            since: Instant::now(),
        }
    }
}

/// A client waiting for one command of a proposal.
#[derive(Default)]
pub(crate) struct Waiting {
    pub(crate) park: Option<Park>,
    pub(crate) ticket: u64,
    pub(crate) woken: bool,
    pub(crate) sender: Option<AnswerSender>,
    pub(crate) _charge: Option<Charge>,
}

impl Waiting {
    /// Creates an observer, which waits for a whole proposal instead of one command. It receives OK once the
    /// proposal is applied.
    pub(crate) fn observer() -> (Waiting, oneshot::Receiver<Answer>) {
        let (sender, outcome) = oneshot::channel();
        (Waiting { park: None, ticket: 0, woken: false, sender: Some(sender.into()), _charge: None }, outcome)
    }

    /// Sends `answer` to the client, if it is still connected.
    pub(crate) fn answer(self, answer: Answer) {
        // Release the charge before replying. Otherwise the client's next command could be rejected because
        // this one still counts towards the limits.
        drop(self._charge);
        if let Some(sender) = self.sender {
            sender.send(answer);
        }
    }
    /// Returns the forwarded writes that the command executes.
    pub(crate) fn marks(&self) -> &[Mark] {
        self.sender.as_ref().map_or(&[], |sender| &sender.marks)
    }
    /// Whether a client is still waiting, so that apply has to build a reply.
    pub(crate) fn needs_reply(&self) -> bool {
        self.sender.as_ref().is_some_and(|s| !s.is_closed())
    }
}

/// A chunked command in the queue of `write/chunked.rs`.
pub(crate) struct Long {
    pub(crate) work: Remainder,
    pub(crate) sender: AnswerSender,
    /// The command's share of the queue limits. `None` for a group read, which releases it with its first
    /// chunk.
    pub(crate) _charge: Option<Charge>,
}

/// The part of a chunked command that has yet to be proposed.
pub(crate) enum Remainder {
    /// A command with more than `command-part-max` IDs.
    Ids(Command),
    /// The rest of a group read whose first chunk was full.
    Reading(Reading),
}

/// Proposes one of the server's own commands and waits for its outcome. Returns `None` if the shard has
/// stopped.
pub(crate) async fn submit(
    writes: &mpsc::WeakUnboundedSender<Submission>,
    command: Command,
) -> Option<Answer> {
    submit_marked(writes, command, Vec::new()).await
}

/// Like [`submit`], for a command that executes forwarded writes. Each of `marks` is logged as a receipt.
pub(crate) async fn submit_marked(
    writes: &mpsc::WeakUnboundedSender<Submission>,
    command: Command,
    marks: Vec<Mark>,
) -> Option<Answer> {
    let (sender, receiver) = oneshot::channel();
    writes.upgrade()?.send(Submission::marked(command, marks, sender)).ok()?;
    receiver.await.ok()
}

/// The sending half of a request's reply channel.
#[derive(Debug)]
pub(crate) struct AnswerSender {
    sender: oneshot::Sender<Answer>,
    /// The unsent replies of the client's connection.
    backlog: Option<Arc<Backlog>>,
    /// Set while the first chunk of a group read is in flight: the state of the read, and the queue of the
    /// task that runs any further chunks.
    reading: Option<Box<(Reading, mpsc::WeakUnboundedSender<Long>)>>,
    /// Makes a migration of the command's slot wait until the reply is sent.
    _pass: Option<Pass>,
    /// Makes a fence of the forwarded call wait until the reply is sent.
    _running: Option<Arc<()>>,
    /// Makes the revocation of the client's session wait until the reply is sent.
    session: Option<Arc<SessionToken>>,
    /// The forwarded writes that get a receipt when the command is logged.
    pub(crate) marks: Vec<Mark>,
    /// The lease of the node that forwarded the request, if the request may take data.
    pub(crate) presence: Option<Arc<Presence>>,
    /// Set once the request has blocked.
    pub(crate) place: Option<Place>,
    /// The size of the node's reserve if the reply may use it, otherwise 0.
    reserve_bytes_max: usize,
}

impl AnswerSender {
    pub(crate) fn new(sender: oneshot::Sender<Answer>, backlog: Option<Arc<Backlog>>) -> Self {
        Self {
            sender,
            backlog,
            reading: None,
            _pass: None,
            _running: None,
            session: None,
            marks: Vec::new(),
            presence: None,
            place: None,
            reserve_bytes_max: 0,
        }
    }

    /// Marks the reply as the only copy of its values, so that it may use the node's reserve.
    pub(crate) fn allow_reserve(&mut self, cache: &StreamCache) {
        self.reserve_bytes_max = cache.consumed_bytes_max();
        if let Some(backlog) = &self.backlog {
            backlog.use_reserve(&cache.0.reply_reserve);
        }
    }

    pub(crate) fn with_pass(self, pass: Option<Pass>) -> Self {
        Self { _pass: pass, ..self }
    }

    pub(crate) fn with_session(self, session: Option<Arc<SessionToken>>) -> Self {
        Self { session, ..self }
    }

    pub(crate) fn hold_running(&mut self, token: Arc<()>) {
        self._running = Some(token);
    }

    pub(crate) fn with_marks(self, marks: impl IntoIterator<Item = Mark>) -> Self {
        Self { marks: marks.into_iter().collect(), ..self }
    }

    /// Marks the next reply as that of the first chunk of `reading`.
    pub(crate) fn reading(self, reading: Reading, parts: mpsc::WeakUnboundedSender<Long>) -> Self {
        Self { reading: Some(Box::new((reading, parts))), ..self }
    }

    /// Sends `answer` to the client, if it is still connected. A reply that does not fit the connection's
    /// backlog is replaced with [`Answer::Unknown`].
    ///
    /// If `answer` is for the first chunk of a group read that has more to read, the read continues instead,
    /// and replies when it is complete.
    pub(crate) fn send(mut self, mut answer: Answer) {
        // The client may block again as soon as it has the reply.
        self.place = None;
        if let Some((reading, parts)) = self.reading.take().map(|reading| *reading) {
            answer = match reading.take(answer) {
                ControlFlow::Break(whole) => whole,
                ControlFlow::Continue(reading) => {
                    // If the shard has stopped, the sender is dropped here, and the client sees an unknown
                    // outcome.
                    if let Some(parts) = parts.upgrade() {
                        let _ = parts.send(Long {
                            work: Remainder::Reading(reading),
                            sender: self,
                            _charge: None,
                        });
                    }
                    return;
                }
            };
        }
        if let Some(backlog) = &self.backlog
            && let Answer::Reply { reply, .. } = &answer
            && !self.sender.is_closed()
            && !backlog.admit(reply, self.reserve_bytes_max)
        {
            answer = Answer::Unknown;
        }
        // The connection may have closed in the meantime. Its backlog is then dropped too, so the count needs
        // no correction.
        let _ = self.sender.send(answer);
    }

    pub(crate) fn reply_limit(&self) -> ReplyLimit {
        self.backlog.as_ref().map_or(ReplyLimit::DEFAULT, |backlog| backlog.reply_limit())
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Identifies the request's forwarded call, if that has several commands. It is unique while `self` exists.
    pub(crate) fn forwarded_call(&self) -> Option<usize> {
        self.backlog.as_ref().filter(|backlog| backlog.batched).map(|backlog| Arc::as_ptr(backlog).addr())
    }

    /// Whether the reply has to pass through a node that has gone silent, or the client has revoked its session.
    pub(crate) fn is_silent(&self) -> bool {
        self.presence.as_ref().is_some_and(|presence| presence.is_silent()) || self.has_session_ended()
    }

    fn has_session_ended(&self) -> bool {
        self.session.as_ref().is_some_and(|session| session.is_revoked())
    }

    /// Like [`Self::is_silent`], but stays true for the rest of the call, which can then be sent again in order.
    pub(crate) fn is_withdrawn(&self) -> bool {
        let Some(presence) = &self.presence else { return false };
        let is_silent = presence.is_silent();
        self.backlog.as_ref().map_or(is_silent, |backlog| backlog.withdraws(is_silent))
    }

    /// Whether the node that forwarded the request has restarted or lost its connection since, or the client has revoked
    /// its session.
    pub(crate) fn is_revoked(&self) -> bool {
        self.presence.as_ref().is_some_and(|presence| presence.is_revoked()) || self.has_session_ended()
    }

    /// Defers the connection's later reads, because this reply will be slow and may be large.
    pub(crate) fn defer_later_reads(&self) {
        if let Some(backlog) = &self.backlog {
            backlog.defer_reads();
        }
    }

    /// Whether a read must be deferred until the connection's earlier replies are sent.
    pub(crate) fn defers(&self) -> bool {
        self.backlog.as_ref().is_some_and(|backlog| backlog.defers_reads())
    }
}

impl From<oneshot::Sender<Answer>> for AnswerSender {
    fn from(sender: oneshot::Sender<Answer>) -> Self {
        Self::new(sender, None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::backlog::DEFER_BYTES;
    use bytes::Bytes;
    use weir_stream::Reply;

    const FRAMING_BYTES: usize = 6;

    fn large(bytes: usize) -> Answer {
        Answer::Reply { reply: Reply::Bulk(Bytes::from(vec![b'x'; bytes])), index: 0 }
    }

    #[test]
    fn reads_are_deferred_above_the_limit_until_the_backlog_is_drained() {
        let backlog = Arc::new(Backlog::new(usize::MAX));
        let sender = || {
            let (sender, receiver) = oneshot::channel();
            (AnswerSender::new(sender, Some(backlog.clone())), receiver)
        };
        let (first, mut answered) = sender();
        assert!(!first.defers());
        first.send(large(DEFER_BYTES + 1));
        assert_eq!(backlog.bytes(), DEFER_BYTES + 1 + FRAMING_BYTES);
        assert!(sender().0.defers());
        let Ok(Answer::Reply { reply, .. }) = answered.try_recv() else { panic!("no reply") };
        backlog.take(&reply);
        assert_eq!(backlog.bytes(), 0);
        assert!(sender().0.defers(), "an earlier read was deferred");
        backlog.drained();
        assert!(!sender().0.defers());
    }

    #[test]
    fn connections_share_one_reserve_for_destructive_reads() {
        let (reserve, reply) = (Arc::default(), Reply::Bulk(Bytes::from(vec![b'x'; 8_000])));
        let [first, second] = [(); 2].map(|()| Backlog::new(10_000));
        first.use_reserve(&reserve);
        second.use_reserve(&reserve);
        let admitted = |backlog: &Backlog| (0..9).filter(|_| backlog.admit(&reply, 30_000)).count();
        assert_eq!((admitted(&first), admitted(&second)), (4, 1));
        first.take(&reply);
        assert_eq!(admitted(&second), 1);
        drop(first);
        assert_eq!(admitted(&second), 2);
    }

    #[test]
    fn a_reply_above_the_limit_is_dropped_and_the_overflow_is_reported() {
        let backlog = Arc::new(Backlog::new(10_000));
        let send = |bytes| {
            let (sender, mut receiver) = oneshot::channel();
            AnswerSender::new(sender, Some(backlog.clone())).send(large(bytes));
            receiver.try_recv()
        };
        assert!(matches!(send(8_000), Ok(Answer::Reply { .. })));
        assert!(matches!(send(900), Ok(Answer::Reply { .. })), "small replies are not counted");
        assert!(!backlog.overflowed());
        assert!(matches!(send(3_000), Ok(Answer::Unknown)));
        assert!(backlog.overflowed());
        assert_eq!(backlog.bytes(), 8_000 + FRAMING_BYTES);
    }
}
