//! Resolves `$` and `+` in a forwarded XREAD before it blocks.
//!
//! If only the leader knew the IDs, they would be lost with it, and a retry would skip entries. So the leader returns the
//! read with its IDs, and the forwarding node sends that read from then on.

use weir_shard::{Answer, ReadMode, ShardHandle};
use weir_stream::{Query, ReadId, Reply};

/// Whether `query` is an XREAD with `$` or `+`.
pub(super) fn is_unresolved(query: &Query) -> bool {
    let keys = query.stream_read().unwrap_or_default();
    keys.iter().any(|(_, id)| matches!(id, ReadId::Last | ReadId::LastEntry))
}

/// Runs the XREAD without blocking. If it finds nothing, returns [`Answer::Resume`] with the IDs to wait after.
pub(super) async fn read_or_resolve(shard: &ShardHandle, query: Query) -> Answer {
    let answer = shard.read(query.clone(), ReadMode::Leader, None, None).await;
    if !matches!(answer, Answer::Reply { reply: Reply::NilArray, .. }) {
        return answer;
    }
    // If the slot has left or the replica has stopped since the read, the streams would look empty.
    let ids = shard.machine(|machine| {
        let keys = query.stream_read().unwrap_or_default();
        let is_owned = query.find_slot(|slot| !machine.owns(slot)).is_none();
        is_owned.then(|| machine.in_database(query.database()).resolve_read(keys))
    });
    match ids {
        Some(ids) if shard.serving() => Answer::Resume(Box::new(query.with_read_ids(ids))),
        _ => Answer::Moved,
    }
}
