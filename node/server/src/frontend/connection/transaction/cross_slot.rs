//! EXEC of a cross-slot transaction with watched keys. As in Redis, a changed watched key takes precedence over the
//! CROSSSLOT error, so the versions of those keys have to be read first.

use crate::frontend::connection::pipeline::finish::Crossed;
use crate::frontend::connection::pipeline::outcome::redirect_reply;
use crate::frontend::connection::pipeline::request::ShardRequest;
use crate::routing::redirect::Redirect;
use crate::routing::router::Access;
use crate::session::Session;
use bytes::Bytes;
use weir_stream::{Query, key_slot};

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
