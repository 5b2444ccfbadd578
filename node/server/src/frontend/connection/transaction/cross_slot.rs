//! EXEC of a cross-slot transaction with watched keys. As in Redis, a changed watched key takes precedence over the
//! CROSSSLOT error, so the versions of those keys have to be read first.

use super::ABORTED;
use crate::frontend::connection::pipeline::outcome::redirect_reply;
use crate::frontend::connection::pipeline::request::ShardRequest;
use crate::routing::redirect::Redirect;
use crate::routing::router::Access;
use crate::session::Session;
use bytes::Bytes;
use weir_command::error;
use weir_stream::{Query, Reply, key_slot};

/// Chooses EXEC's reply once the current versions of the watched keys are known.
pub(crate) struct Crossed {
    /// The versions that WATCH recorded.
    versions: Vec<u64>,
    /// A command was refused when it was queued.
    broken: bool,
    /// The CROSSSLOT error, which is the reply if no watched key has changed.
    crossed: Reply,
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

/// Whether keys are watched, and they and the transaction's keys span several slots. EXEC then reads the watched keys, so it
/// has to wait for the writes before it.
pub(crate) fn must_check_watched(session: &Session) -> bool {
    let Some(transaction) = &session.transaction else { return false };
    let watched = session.watched.first().map(|(key, _)| key_slot(key));
    watched
        .is_some_and(|slot| transaction.crosses_slots || transaction.slot.is_some_and(|other| other != slot))
}

/// Returns the read of the `watched` keys, and the value that turns its result into EXEC's reply.
pub(super) fn check_watched(
    session: &Session,
    watched: Vec<(Bytes, u64)>,
    broken: bool,
) -> (ShardRequest, Crossed) {
    let (keys, versions): (Vec<Bytes>, Vec<u64>) = watched.into_iter().unzip();
    let crossed =
        Crossed { versions, broken, crossed: redirect_reply(&Redirect::CrossSlot, &session.client) };
    (ShardRequest::Read(Query::Versions { keys }, Access::Read, None), crossed)
}

#[cfg(test)]
mod tests {
    use super::*;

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
