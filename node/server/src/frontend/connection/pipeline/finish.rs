//! Converts a shard's reply into the reply that the client gets.

use super::deferred::Started;
use crate::node::Node;
use crate::session::Session;
use std::sync::Arc;
use weir_command::error;
use weir_command::errors::OUT_OF_MEMORY;
use weir_command::late::Late;
use weir_stream::{Cause, Refusal, Reply};

pub(crate) const ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";

/// The conversion that a shard's reply needs.
pub(crate) enum Finish {
    /// For EXEC: merge the shard's replies with the local ones. There is one source for each queued command.
    Merged(Vec<ReplySource>),
    /// The command had invalid arguments, and the shard has read its key to decide which error to report.
    Late(Box<Late>),
    /// Adapt the reply for a client library that cannot parse it.
    Adapted(fn(Reply) -> Reply),
    /// For EXEC of a cross-slot transaction: the shard has read the versions of the watched keys.
    Crossed(Box<Crossed>),
}

/// A queued command that runs on this node after the transaction's log entry has been applied.
pub(crate) type Then = Box<dyn FnOnce(&Arc<Node>, &mut Session) -> Started + Send>;

/// Where the reply to one command of a transaction comes from.
pub(crate) enum ReplySource {
    /// The next element of the shard's reply.
    Logged,
    /// The next element of the shard's reply, adapted for the client's library.
    Adapted(fn(Reply) -> Reply),
    /// A function that runs only if the transaction's log entry is applied.
    Then(Then),
    /// The reply was known before the transaction was submitted.
    Known(Reply),
    /// An error for invalid arguments. The next element of the shard's reply may select another error, such as WRONGTYPE.
    Late(Box<Late>),
}

/// Builds EXEC's reply from the shard's `reply` and the other sources. `run` executes a [`Then`], given its index.
/// If the shard's reply is not an array, the transaction did not run, or its outcome is unknown, and nothing is merged.
pub(super) fn merge_replies(
    sources: Vec<ReplySource>,
    reply: Reply,
    mut run: impl FnMut(usize, Then) -> Reply,
) -> Reply {
    match reply {
        Reply::Array(logged) => {
            let mut logged = logged.into_iter();
            let mut next = || logged.next().unwrap_or(Reply::NilBulk);
            let all = sources.into_iter().enumerate().map(|(at, source)| match source {
                ReplySource::Known(reply) => reply,
                ReplySource::Then(then) => run(at, then),
                ReplySource::Logged => next(),
                ReplySource::Adapted(adapt) => adapt(next()),
                ReplySource::Late(late) => late.answer(next()),
            });
            Reply::Array(all.collect())
        }
        // The leader checks `maxmemory` again, and may refuse a transaction that this node accepted.
        Reply::Error(Refusal::Known(Cause::OutOfMemory)) => aborted_for_memory(),
        other => other,
    }
}

/// The reply to EXEC when a queued command may add data and `maxmemory` has been reached.
pub(crate) fn aborted_for_memory() -> Reply {
    error(format!("EXECABORT Transaction discarded because of: {OUT_OF_MEMORY}"))
}

/// Chooses EXEC's reply once the current versions of the watched keys are known.
pub(crate) struct Crossed {
    /// The versions that WATCH recorded.
    pub(crate) versions: Vec<u64>,
    /// A command was refused when it was queued.
    pub(crate) broken: bool,
    /// The CROSSSLOT error, which is the reply if no watched key has changed.
    pub(crate) crossed: Reply,
}

impl Crossed {
    /// Returns EXEC's reply. `found` is the shard's reply with the current versions.
    pub(crate) fn reply(self, found: Reply) -> Reply {
        let Reply::Array(found) = found else { return found };
        let same =
            |(reply, known): (&Reply, &u64)| matches!(reply, Reply::Int(n) if n.unsigned_abs() == *known);
        let unchanged = found.len() == self.versions.len() && found.iter().zip(&self.versions).all(same);
        match (unchanged, self.broken) {
            (true, _) => self.crossed,
            (false, true) => error(ABORTED),
            (false, false) => Reply::NilArray,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routing::redirect::Redirect;

    #[test]
    fn known_replies_keep_their_position_in_a_transaction() {
        let sources = vec![ReplySource::Logged, ReplySource::Known(Reply::Ok), ReplySource::Logged];
        let answers = Reply::Array(vec![Reply::Int(1), Reply::Int(2)]);
        let merged = |sources, reply| merge_replies(sources, reply, |_, _| Reply::None);
        assert_eq!(merged(sources, answers), Reply::Array(vec![Reply::Int(1), Reply::Ok, Reply::Int(2)]));
        assert_eq!(merged(vec![ReplySource::Logged], error("ERR x")), error("ERR x"));
    }

    #[test]
    fn a_changed_watched_key_takes_precedence_over_the_cross_slot_error() {
        let answer = |broken, found: Vec<Reply>| {
            Crossed { versions: vec![3, 4], broken, crossed: error(Redirect::CrossSlot.to_string()) }
                .reply(Reply::Array(found))
        };
        let same = || vec![Reply::Int(3), Reply::Int(4)];
        let crossed = error(Redirect::CrossSlot.to_string());
        assert_eq!((answer(false, same()), answer(true, same())), (crossed.clone(), crossed));
        assert_eq!(answer(false, vec![Reply::Int(3), Reply::Int(5)]), Reply::NilArray);
        assert_eq!(answer(true, vec![Reply::Int(9), Reply::Int(4)]), error(ABORTED));
    }
}
