//! FLUSHALL and FLUSHDB on the shards that this node leads.

use super::cluster::lines;
use crate::client::binding::{Binding, NO_SESSION, expired, is_expired};
use crate::node::Node;
use crate::routing::redirect::{NO_LEADER, Redirect};
use crate::session::Written;
use futures_util::future::join_all;
use std::time::Duration;
use weir_cluster::ShardId;
use weir_command::error;
use weir_command::errors::{BUSY, DISK_FULL, UNKNOWN};
use weir_env::time::Instant;
use weir_env::{mark, thresholds};
use weir_shard::{Answer, ShardHandle};
use weir_stream::{Cause, Command, Refusal, Reply};

/// The reply of a node that leads no shard. The client has to flush the leaders instead.
pub(super) const LEADS_NOTHING: &str = "READONLY You can't write against a read only replica.";

/// The pause before another attempt on a shard that this node leads but that is not serving.
const FLUSH_AGAIN_PAUSE: Duration = Duration::from_millis(10);

/// Why a flush of several shards failed. The text is the complete error reply.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum FlushError {
    /// Some shards were flushed, or may have been.
    #[error("{}", UNKNOWN)]
    Unknown,
    #[error("{}", Cause::ReadOnly.text())]
    ReadOnly,
    #[error("{}", NO_SESSION)]
    NoSession,
    #[error("{}", DISK_FULL)]
    DiskFull,
    #[error("{}", BUSY)]
    Busy,
    /// No shard had a leader that accepted the command.
    #[error("{}", NO_LEADER)]
    NoLeader,
}

/// Empties database 0, or `all` databases, with one log entry in each shard that this node leads.
pub(super) async fn flush(node: &Node, all: bool, session: Option<&Binding>) -> (Reply, Written) {
    let command = if all { Command::FlushAll } else { Command::Flush };
    let began = Instant::now();
    let led: Vec<ShardHandle> = node.shards.all().into_iter().filter(is_leader).collect();
    if let Err(failure) = check_session(node, session, led.iter().map(ShardHandle::id)) {
        return (error(failure.to_string()), Written::default());
    }
    let mut is_repeated = false;
    let answers = loop {
        let until = deadline(node, began);
        let round = join_all(led.iter().map(|shard| flush_shard(shard, &command, session, until))).await;
        let (mut answers, handovers): (Vec<_>, Vec<_>) = round.into_iter().unzip();
        if std::mem::replace(&mut is_repeated, true) && combined_outcome(&answers).is_err() {
            // The earlier round has taken effect.
            answers.push(Answer::Unknown);
        }
        // A handover may have taken keys to a shard that was already empty.
        if !handovers.contains(&true) || combined_outcome(&answers).is_err() {
            break answers;
        }
        if Instant::now() >= deadline(node, began) {
            mark!("flush timed out");
            answers.push(Answer::Unknown);
            break answers;
        }
    };
    let mut written = Written::default();
    for (shard, answer) in led.iter().zip(&answers) {
        match answer {
            Answer::Reply { index, .. } => written.note(shard.id(), *index),
            Answer::Unknown => written.note_unknown(shard.id()),
            _ => {}
        }
    }
    let refusal = match combined_outcome(&answers) {
        Ok(()) if !led.is_empty() => None,
        // This node leads no shard. Clients flush the other leaders themselves, but a shard without a leader would be
        // missed.
        Ok(()) if node.shards.all().iter().any(|shard| !has_leader(node, shard)) => Some(no_leader(node)),
        // Clients flush every master, and a node without replicas appears as a master without slots.
        Ok(()) if lines::shard_of(&node.topology.view(), node.number()).is_none() => None,
        // A replica in a Redis cluster replies the same.
        Ok(()) => Some(LEADS_NOTHING.to_owned()),
        Err(FlushError::NoLeader) if led.iter().all(|shard| has_leader(node, shard)) => {
            Some(Redirect::TryAgain.to_string())
        }
        Err(FlushError::NoLeader) => Some(no_leader(node)),
        Err(failure) => Some(failure.to_string()),
    };
    (refusal.map_or(Reply::Ok, error), written)
}

/// When a flush stops waiting for leaders and for handovers of slots. It moves if a link turns out to be slow meanwhile.
pub(super) fn deadline(node: &Node, began: Instant) -> Instant {
    began + thresholds::timeout("flush", node.router.hold_max())
}

/// Refuses a session that has ended for one of the shards. Otherwise the others would be flushed, and the outcome be unknown.
pub(super) fn check_session(
    node: &Node,
    session: Option<&Binding>,
    shards: impl IntoIterator<Item = ShardId>,
) -> Result<(), FlushError> {
    let view = node.topology.view();
    let is_current = |session: &Binding| shards.into_iter().all(|shard| session.is_current(&view, shard));
    if session.is_none_or(is_current) { Ok(()) } else { Err(FlushError::NoSession) }
}

/// Whether this node serves the shard, or knows another live leader of it.
fn has_leader(node: &Node, shard: &ShardHandle) -> bool {
    let view = node.topology.view();
    shard.serving() || view.live_leader(shard.id()).is_some_and(|leader| leader.number != view.me)
}

pub(super) fn no_leader(node: &Node) -> String {
    node.metrics.cluster_down.inc();
    NO_LEADER.to_string()
}

/// Whether this node leads the shard, even if it cannot serve it yet.
fn is_leader(shard: &ShardHandle) -> bool {
    shard.group().status().borrow().is_leader
}

/// Empties one shard, and retries while this node leads the shard but cannot serve it. Also returns whether it waited
/// for a slot handover.
async fn flush_shard(
    shard: &ShardHandle,
    command: &Command,
    session: Option<&Binding>,
    until: Instant,
) -> (Answer, bool) {
    let mut handover = false;
    loop {
        let admitted = match session {
            Some(session) => shard.for_session(session.claim(shard.id())),
            None => Some(shard.clone()),
        };
        let Some(write) = admitted.map(|shard| shard.write(command.clone(), None, None)) else {
            return (expired(), handover);
        };
        let answer = match write.await {
            answer if is_refused(&answer) => answer,
            Answer::Reply { reply: Reply::Error(_), .. } => {
                handover = true;
                Answer::Moved
            }
            answer => answer,
        };
        match answer {
            Answer::Moved if is_leader(shard) && Instant::now() < until => {
                weir_env::time::sleep(FLUSH_AGAIN_PAUSE).await;
            }
            answer => return (answer, handover),
        }
    }
}

/// Whether the shard has replied that it will not flush.
pub(super) fn is_refused(answer: &Answer) -> bool {
    is_read_only(answer) || is_expired(answer)
}

fn is_read_only(answer: &Answer) -> bool {
    matches!(answer, Answer::Reply { reply: Reply::Error(Refusal::Known(Cause::ReadOnly)), .. })
}

/// Combines the outcomes of all shards into that of the command. Any error except [`FlushError::Unknown`] means that no
/// shard was changed.
pub(super) fn combined_outcome(answers: &[Answer]) -> Result<(), FlushError> {
    let any = |is: fn(&Answer) -> bool| answers.iter().any(is);
    let is_done = |answer: &Answer| matches!(answer, Answer::Reply { .. }) && !is_refused(answer);
    if answers.iter().all(is_done) {
        Ok(())
    } else if any(is_done) || any(|answer| matches!(answer, Answer::Unknown)) {
        Err(FlushError::Unknown)
    } else if any(is_read_only) {
        Err(FlushError::ReadOnly)
    } else if any(is_expired) {
        Err(FlushError::NoSession)
    } else if any(|answer| matches!(answer, Answer::OutOfSpace)) {
        Err(FlushError::DiskFull)
    } else if any(|answer| matches!(answer, Answer::Busy)) {
        Err(FlushError::Busy)
    } else {
        Err(FlushError::NoLeader)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partial_flush_has_an_unknown_outcome() {
        let done = || Answer::Reply { reply: Reply::Ok, index: 3 };
        assert_eq!(combined_outcome(&[]), Ok(()), "a node that leads nothing has nothing to do");
        assert_eq!(combined_outcome(&[done(), done()]), Ok(()));
        for refused in [|| Answer::Moved, || Answer::Busy, || Answer::OutOfSpace, expired] {
            assert_eq!(combined_outcome(&[done(), refused()]), Err(FlushError::Unknown));
            assert_eq!(combined_outcome(&[refused(), Answer::Unknown]), Err(FlushError::Unknown));
        }
        assert_eq!(combined_outcome(&[expired(), Answer::Busy]), Err(FlushError::NoSession));
        assert_eq!(combined_outcome(&[Answer::Moved, Answer::Busy]), Err(FlushError::Busy));
        assert_eq!(combined_outcome(&[Answer::OutOfSpace, Answer::Busy]), Err(FlushError::DiskFull));
        assert_eq!(combined_outcome(&[Answer::Moved, Answer::Moved]), Err(FlushError::NoLeader));
    }
}
