//! Calls that were started and not answered yet.

use super::deferred::{Started, complete};
use crate::client::{Client, Kind};
use crate::frontend::connection::subscriptions::take_messages;
use crate::frontend::connection::transaction::cross_slot::Crossed;
use crate::node::Node;
use crate::routing::forward::lane::{Ended, Lane};
use crate::routing::forward::{Forwarded, Wait};
use crate::routing::redirect::{NO_LEADER, Redirect};
use crate::routing::router::Access;
use crate::session::{Origin, Session, Written};
use crate::telemetry::metrics::CommandMetrics;
use crate::tracking::cache::Ticket;
use bytes::Bytes;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::sync::oneshot;
use weir_cluster::ShardId;
use weir_command::error;
use weir_command::errors::{BUSY, DISK_FULL, OUT_OF_MEMORY, UNKNOWN};
use weir_command::late::Late;
use weir_command::table::Row;
use weir_env::BoxFuture;
use weir_env::time::{Duration, Instant, sleep};
use weir_script::Runnable;
use weir_shard::backlog::Backlog;
use weir_shard::memory::reply_limit;
use weir_shard::{Answer, Park, Pending, Pipelined, ReadMode, ShardHandle};
use weir_stream::{Cause, Command, Query, Refusal, Reply, Slot};

/// One call on its way.
pub(crate) struct InFlight {
    pub(crate) stage: Stage,
    pub(crate) about: About,
}

/// What does not change while a call is on its way.
pub(crate) struct About {
    /// Numbers of the command.
    pub(crate) metrics: Arc<CommandMetrics>,
    /// When it was read.
    pub(crate) started: Instant,
    /// CLIENT REPLY OFF or SKIP: the answer is not sent.
    pub(crate) silent: bool,
    /// Ends with the connection: a reader that may be parked, a WAIT.
    pub(crate) waits: bool,
    /// How the shard's answer becomes the client's, if not as it is.
    pub(crate) finish: Option<Finish>,
    /// WATCH: the keys whose versions are asked for.
    pub(crate) watched: Vec<Bytes>,
    /// Its keys, if the client caches.
    pub(crate) tracked: Option<Box<Ticket>>,
    /// The call, if it waits.
    pub(crate) origin: Option<Box<Origin>>,
    /// Its row and arguments, for SLOWLOG, if they are worth it.
    pub(crate) row: Option<&'static Row>,
    pub(crate) args: Vec<Bytes>,
    /// It was refused before its arguments were looked at.
    pub(crate) rejected: bool,
    /// MONITOR shows it once it has finished.
    pub(crate) is_unshown: bool,
    /// The user lost the right while it waited: what is answered instead.
    pub(crate) revoked: Option<Box<Reply>>,
}

impl About {
    /// The answer, unless the wait was ended for want of rights.
    pub(crate) fn or_revoked(&mut self, answer: Reply) -> Reply {
        match (&answer, self.revoked.take()) {
            (Reply::Error(Refusal::Known(Cause::Unblocked)), Some(revoked)) => *revoked,
            _ => answer,
        }
    }
}

/// What is done to a shard's answer.
pub(crate) enum Finish {
    /// EXEC: where the answers come from, in their order.
    Merged(Vec<Place>),
    /// A refusal that had to look at the state first.
    Late(Box<Late>),
    /// A change for the client's library.
    Adapted(fn(Reply) -> Reply),
    /// EXEC of what crosses slots, after a look at what is watched.
    Crossed(Box<Crossed>),
}

/// What is left to do at the end of a transaction.
pub(crate) type Then = Box<dyn FnOnce(&Arc<Node>, &mut Session) -> Started + Send>;

/// Where the answer to an element of a transaction comes from.
pub(crate) enum Place {
    /// It is the next one of the log entry.
    Logged,
    /// Likewise, with a change for the client's library.
    Adapted(fn(Reply) -> Reply),
    /// It is made once the log entry is applied, if it is.
    Then(Then),
    /// It was known before.
    Known(Reply),
    /// A refusal, unless the look that is next in the log entry found another reason.
    Late(Box<Late>),
}

/// How far a call is.
pub(crate) enum Stage {
    /// Answered, but others stand before it.
    Ready(Reply),
    /// With a shard.
    Shard {
        pending: Pending,
        shard: ShardId,
        slot: Slot,
        /// A write, or which kind of read.
        access: Access,
        /// How to send it once more if it was not done and nothing followed it.
        again: Option<Box<ShardRequest>>,
        /// How it blocks, if it does.
        park: Option<Park>,
        /// An index in the shard's log that its reply will reflect.
        reflected: u64,
    },
    /// In the lane of a client that knows no cluster; `writes`: it is a write.
    Lane { ended: oneshot::Receiver<Ended>, slot: Slot, writes: bool },
    /// Anything that needs more than one step.
    Future(BoxFuture<'static, Done>),
}

/// The end of a call.
pub(crate) struct Done {
    pub(crate) reply: Reply,
    /// Shard and log index of a write; without the index when nobody knows whether it was done.
    pub(crate) written: Option<(ShardId, Option<u64>)>,
    /// What a call over several shards wrote.
    pub(crate) written_more: Written,
}

impl Done {
    pub(crate) fn reply(reply: Reply) -> Self {
        Done { reply, written: None, written_more: Written::default() }
    }
}

/// A write, read or script, ready to be routed to its shard.
#[derive(Clone)]
pub(crate) enum ShardRequest {
    Write(Command, Option<Park>),
    Read(Query, Access, Option<Park>),
    /// A write, or a follower read if it cannot write and the client has sent READONLY.
    Script(Runnable, Access),
}

impl ShardRequest {
    pub(crate) fn access(&self) -> Access {
        match self {
            ShardRequest::Write(..) => Access::Write,
            ShardRequest::Read(_, access, _) | ShardRequest::Script(_, access) => *access,
        }
    }

    /// The same for whichever node leads.
    pub(crate) fn into_forwarded(self, node: &Node) -> Forwarded {
        let wait = |park: Park| Wait { until: park.deadline, waiter: node.forwarder.waiter(park.client) };
        match self {
            ShardRequest::Write(command, park) => Forwarded::Write(command, park.map(wait)),
            ShardRequest::Read(query, _, park) => Forwarded::Read(query, park.map(wait)),
            ShardRequest::Script(call, _) => Forwarded::Script(call),
        }
    }

    /// How it waits, if it does.
    pub(crate) fn park(&self) -> Option<Park> {
        match self {
            ShardRequest::Write(_, park) | ShardRequest::Read(_, _, park) => *park,
            ShardRequest::Script(..) => None,
        }
    }

    /// Whether it finds the same when it is sent again: a reader would wait from a later point, what takes would not.
    pub(crate) fn waits_the_same_later(&self) -> bool {
        !matches!(self, ShardRequest::Read(_, _, Some(_)))
    }

    /// Hands it to the shard; `client` is told where its reader may be parked. `backlog` counts the answer while others stand before
    /// it, and may put a read off until they are sent.
    pub(crate) fn submit(
        self,
        shard: &ShardHandle,
        client: &Client,
        backlog: Option<Arc<Backlog>>,
    ) -> Pending {
        if self.park().is_some() {
            client.update(|state| state.blocked_at = Some(shard.clone()));
        }
        let follower = self.access() == Access::FollowerRead && !shard.serving();
        let mode = if follower { ReadMode::Follower } else { ReadMode::Leader };
        match self {
            ShardRequest::Write(command, park) => shard.write(command, park, backlog),
            ShardRequest::Script(call, _) => shard.script_in(mode, call, backlog),
            ShardRequest::Read(query, _, park) => shard.read(query, mode, park, backlog),
        }
    }

    /// Hands it to the shard behind calls of another class for `slot`.
    pub(crate) fn pipeline(self, shard: &ShardHandle, slot: Slot, backlog: Arc<Backlog>) -> Pending {
        let task = match self {
            ShardRequest::Write(command, _) => Pipelined::Write(command),
            ShardRequest::Read(query, ..) => Pipelined::Read(query),
            ShardRequest::Script(call, _) => Pipelined::Script(call),
        };
        shard.pipelined(task, slot.into(), backlog, None)
    }

    fn returned(task: Pipelined, access: Access) -> ShardRequest {
        match task {
            Pipelined::Write(command) => ShardRequest::Write(command, None),
            Pipelined::Read(query) => ShardRequest::Read(query, access, None),
            Pipelined::Script(call) => ShardRequest::Script(call, access),
        }
    }
}

/// Pause before a shard that said it does not lead, while the map says it does, is asked again.
const AGAIN_PAUSE: Duration = Duration::from_millis(10);

/// Routes, holding on while there is no leader, and sees the job through. What was not done is sent again while it
/// belongs here, `until` the end of its hold; a reader that waits is not, since it would wait from a later point.
pub(crate) async fn send(
    node: Arc<Node>,
    client: Arc<Client>,
    slot: Slot,
    job: ShardRequest,
    bytes: usize,
    until: Instant,
) -> Done {
    if client.kind == Kind::Whole {
        return wherever(node, slot, job, bytes).await;
    }
    loop {
        let shard = match node.router.route(slot, job.access(), bytes, until).await {
            Ok(shard) => shard,
            Err(redirect) => return Done::reply(redirected(&redirect, &client)),
        };
        let writes = job.access() == Access::Write;
        // All before it were sent by now. What is finished behind it must not put it off: it would wait for itself.
        match settle(job.clone().submit(&shard, &client, None).await, shard.id(), slot, writes) {
            Ok(done) => return done,
            Err(Unsettled::Later(_)) => unreachable!("only a backlog puts calls off"),
            Err(Unsettled::Resume(query)) => {
                return Box::pin(resume(node, client, slot, *query, job.park())).await;
            }
            Err(Unsettled::Moved(slot)) if !job.waits_the_same_later() || Instant::now() >= until => {
                return elsewhere(node, client, slot, until).await;
            }
            Err(Unsettled::Moved(slot)) => {
                // This replica is too far behind for a follower's read: the leader is not.
                if let (Access::FollowerRead, Some(Err(redirect))) =
                    (job.access(), node.router.route_now(slot, Access::Read))
                {
                    return Done::reply(redirected(&redirect, &client));
                }
                sleep(AGAIN_PAUSE).await;
            }
        }
    }
}

/// As [`send`], for a client that knows no cluster.
async fn wherever(node: Arc<Node>, slot: Slot, job: ShardRequest, bytes: usize) -> Done {
    let writes = job.access() == Access::Write;
    let lane = Lane::open(&node.forwarder);
    lane_ended(lane.send(job.into_forwarded(&node), slot, bytes).await.ok(), slot, writes)
}

/// Continues a blocking XREAD at the new owner of its slot. After a redirect, the client would repeat `$` and miss the
/// entries added in between.
async fn resume(node: Arc<Node>, client: Arc<Client>, slot: Slot, query: Query, park: Option<Park>) -> Done {
    client.update(|state| (state.blocked_at, state.forwarded) = (None, Some(slot)));
    let done = wherever(node, slot, ShardRequest::Read(query, Access::Read, park), 0).await;
    client.update(|state| state.forwarded = None);
    done
}

/// `None`: the lane stopped while it had the command.
fn lane_ended(ended: Option<Ended>, slot: Slot, writes: bool) -> Done {
    let Some(Ended { shard, answer, .. }) = ended else { return Done::reply(error(UNKNOWN)) };
    settle(answer, shard, slot, writes).unwrap_or_else(|_| Done::reply(error(NO_LEADER.to_string())))
}

/// Not done here, and not to be tried here again: where to.
pub(crate) async fn elsewhere(node: Arc<Node>, client: Arc<Client>, slot: Slot, until: Instant) -> Done {
    Done::reply(redirected(&node.router.redirect(slot, until).await, &client))
}

/// The redirect as an answer for this client.
pub(crate) fn redirected(redirect: &Redirect, client: &Client) -> Reply {
    error(if client.kind == Kind::Whole {
        redirect.plain_line()
    } else {
        redirect.line(client.kind == Kind::Tls)
    })
}

/// What has to be sent again.
#[derive(Debug)]
enum Unsettled {
    /// Not done here: route the slot again.
    Moved(Slot),
    /// A call whose turn had not come.
    Later(Box<Pipelined>),
    /// A blocking read whose slot is moving.
    Resume(Box<Query>),
}

/// The end that a shard's answer means, or what is left to do. `writes`: it answers a write.
fn settle(answer: Answer, shard: ShardId, slot: Slot, writes: bool) -> Result<Done, Unsettled> {
    match answer {
        Answer::Reply { reply: Reply::Error(Refusal::NotOwned(slot)), .. } => Err(Unsettled::Moved(slot)),
        Answer::Later(query) => Err(Unsettled::Later(Box::new(Pipelined::Read(*query)))),
        Answer::Returned(task) => Err(Unsettled::Later(task)),
        Answer::Resume(query) => Err(Unsettled::Resume(query)),
        Answer::Reply { reply, index } => {
            Ok(Done { written: (index > 0).then_some((shard, Some(index))), ..Done::reply(reply) })
        }
        Answer::Moved => Err(Unsettled::Moved(slot)),
        Answer::Busy => Ok(Done::reply(error(BUSY))),
        Answer::Unknown => {
            Ok(Done { written: writes.then_some((shard, None)), ..Done::reply(error(UNKNOWN)) })
        }
        Answer::OutOfSpace => Ok(Done::reply(error(DISK_FULL))),
        Answer::TooLarge => Ok(Done::reply(error("ERR the command is larger than a log entry can be"))),
    }
}

impl InFlight {
    /// Whether its answer only waits to be sent.
    pub(crate) fn is_ready(&self) -> bool {
        matches!(self.stage, Stage::Ready(_))
    }

    /// Whether it left the order in which it was submitted.
    pub(crate) fn is_being_sent_again(&self) -> bool {
        matches!(self.stage, Stage::Future(_))
    }

    /// Goes on. `alone` says that no call was started after this one, so that sending it again cannot swap two.
    pub(crate) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        node: &Arc<Node>,
        session: &mut Session,
        alone: bool,
    ) -> Poll<Reply> {
        let Session { client, written, .. } = session;
        let mut reflected_at = None;
        let done = loop {
            match &mut self.stage {
                Stage::Ready(reply) => break Done::reply(std::mem::replace(reply, Reply::None)),
                Stage::Future(task) => match task.as_mut().poll(cx) {
                    Poll::Ready(done) => break done,
                    Poll::Pending => return Poll::Pending,
                },
                Stage::Lane { ended, slot, writes } => match Pin::new(ended).poll(cx) {
                    Poll::Pending => return Poll::Pending,
                    Poll::Ready(ended) => {
                        let ended = ended.ok();
                        // A leader of an older release names no index.
                        reflected_at =
                            ended.as_ref().map(|ended| (ended.shard, ended.reflected.unwrap_or(0)));
                        break lane_ended(ended, *slot, *writes);
                    }
                },
                Stage::Shard { pending, shard, slot, access, again, park, reflected } => {
                    match Pin::new(pending).poll(cx) {
                        Poll::Pending => return Poll::Pending,
                        Poll::Ready(answer) => {
                            match settle(answer, *shard, *slot, *access == Access::Write) {
                                Ok(done) => {
                                    reflected_at = Some((*shard, *reflected));
                                    break done;
                                }
                                Err(Unsettled::Later(task)) => {
                                    // All before it are sent: its turn has come. Those behind it are still put off.
                                    let job = ShardRequest::returned(*task, *access);
                                    let until = Instant::now() + node.router.hold_max();
                                    let again = send(node.clone(), client.clone(), *slot, job, 0, until);
                                    self.stage = Stage::Future(Box::pin(again));
                                }
                                Err(Unsettled::Resume(query)) => {
                                    let resumed = resume(node.clone(), client.clone(), *slot, *query, *park);
                                    self.stage = Stage::Future(Box::pin(resumed));
                                }
                                Err(Unsettled::Moved(slot)) => {
                                    let until = Instant::now() + node.router.hold_max();
                                    self.stage = Stage::Future(match again.take().filter(|_| alone) {
                                        Some(job) => {
                                            Box::pin(send(node.clone(), client.clone(), slot, *job, 0, until))
                                        }
                                        None => {
                                            Box::pin(elsewhere(node.clone(), client.clone(), slot, until))
                                        }
                                    });
                                }
                            }
                        }
                    }
                }
            }
        };
        // A transaction with deferred replies passes here twice.
        if let Some(ticket) = &mut self.about.tracked {
            let logged_at = done.written.and_then(|(shard, index)| Some((shard, index?)));
            ticket.logged_at = ticket.logged_at.or(logged_at);
            ticket.reflected_at = ticket.reflected_at.or(reflected_at);
        }
        match done.written {
            Some((shard, Some(index))) => written.acknowledge(shard, index),
            Some((shard, None)) => written.note_unknown(shard),
            None => written.append(&done.written_more),
        }
        Poll::Ready(match self.about.finish.take() {
            Some(Finish::Merged(places)) => {
                // No message may come between the answers.
                let changes = places.iter().any(|place| matches!(place, Place::Then(_)));
                let mut messages = if changes { take_messages(session) } else { Vec::new() };
                let mut deferred = Vec::new();
                let answer = merged(places, done.reply, |at, then| match then(node, session) {
                    Started::Ready(reply) => reply,
                    Started::Deferred(reply) => {
                        deferred.push((at, reply));
                        Reply::None
                    }
                });
                let after_messages = move |answer| match messages.is_empty() {
                    true => answer,
                    false => {
                        messages.push(answer);
                        Reply::Many(messages)
                    }
                };
                if !deferred.is_empty() {
                    let limit = reply_limit(node.settings.client_output_buffer_limit.size());
                    let task =
                        async move { Done::reply(after_messages(complete(answer, deferred, limit).await)) };
                    self.stage = Stage::Future(Box::pin(task));
                    return self.poll(cx, node, session, alone);
                }
                after_messages(answer)
            }
            Some(Finish::Late(late)) => late.answer(done.reply),
            Some(Finish::Crossed(crossed)) => crossed.answer(done.reply),
            Some(Finish::Adapted(adapt)) => adapt(done.reply),
            None => done.reply,
        })
    }
}

/// The answers of the log entry, with the others in their places. An error stands for the whole.
fn merged(places: Vec<Place>, reply: Reply, mut now: impl FnMut(usize, Then) -> Reply) -> Reply {
    match reply {
        Reply::Array(answers) => {
            let mut answers = answers.into_iter();
            let mut next = || answers.next().unwrap_or(Reply::NilBulk);
            let all = places.into_iter().enumerate().map(|(at, place)| match place {
                Place::Known(reply) => reply,
                Place::Then(then) => now(at, then),
                Place::Logged => next(),
                Place::Adapted(adapt) => adapt(next()),
                Place::Late(late) => late.answer(next()),
            });
            Reply::Array(all.collect())
        }
        // The leader checks the limit again.
        Reply::Error(Refusal::Known(Cause::OutOfMemory)) => aborted_for_memory(),
        other => other,
    }
}

/// The reply to EXEC when a queued command may add data and `maxmemory` has been reached.
pub(crate) fn aborted_for_memory() -> Reply {
    error(format!("EXECABORT Transaction discarded because of: {OUT_OF_MEMORY}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_answers_keep_their_places_in_a_transaction() {
        let places = vec![Place::Logged, Place::Known(Reply::Ok), Place::Logged];
        let answers = Reply::Array(vec![Reply::Int(1), Reply::Int(2)]);
        let merged = |places, reply| merged(places, reply, |_, _| Reply::None);
        assert_eq!(merged(places, answers), Reply::Array(vec![Reply::Int(1), Reply::Ok, Reply::Int(2)]));
        assert_eq!(merged(vec![Place::Logged], error("ERR x")), error("ERR x"));
    }

    #[test]
    fn each_answer_of_a_shard_has_one_meaning() {
        let settle = |answer, writes| settle(answer, ShardId(0), Slot(7), writes);
        let ended = |done: Done| (done.reply, done.written);
        let moved = |left| if let Unsettled::Moved(slot) = left { slot } else { panic!("{left:?}") };
        let settled = |answer| settle(answer, true).map(ended).map_err(moved);
        assert_eq!(settled(Answer::Moved), Err(Slot(7)));
        let refused = Reply::Error(Refusal::NotOwned(Slot(9)));
        assert_eq!(settled(Answer::Reply { reply: refused, index: 3 }), Err(Slot(9)));
        assert_eq!(
            settled(Answer::Reply { reply: Reply::Ok, index: 3 }),
            Ok((Reply::Ok, Some((ShardId(0), Some(3)))))
        );
        assert_eq!(settled(Answer::Reply { reply: Reply::Ok, index: 0 }), Ok((Reply::Ok, None)));
        let unknown = "UNKNOWN the command may or may not have been applied";
        assert_eq!(settled(Answer::Unknown), Ok((error(unknown), Some((ShardId(0), None)))));
        assert_eq!(
            settle(Answer::Unknown, false).map(ended).map_err(moved),
            Ok((error(unknown), None)),
            "a read"
        );
    }
}
