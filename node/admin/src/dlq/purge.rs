//! Deletes letters for good.

use crate::dlq::connection::{Command, Connection, UnexpectedReply, text};
use crate::dlq::letter::Letter;
use bytes::Bytes;
use std::collections::BTreeMap;
use weir_resp::Value;

const FREE_INPUTS: &str = include_str!("free_inputs.lua");

/// Deletes a page of letters from the dead-letter stream `key`, and returns how many still existed. Their jobs no longer
/// keep their inputs for a replay.
///
/// # Errors
/// XDEL failed.
pub async fn purge<C: Connection>(
    connection: &mut C,
    key: &Bytes,
    letters: &[Letter],
) -> Result<u64, C::Error> {
    if letters.is_empty() {
        return Ok(0);
    }
    let ids = letters.iter().map(|letter| text(letter.id));
    let Value::Int(deleted) =
        connection.call(Command { writes: true, ..Command::read("XDEL", key, ids) }).await?
    else {
        return Err(UnexpectedReply.into());
    };
    free_inputs(connection, letters).await;
    Ok(deleted.unsigned_abs())
}

/// A failure is ignored, because a purge needs no permission but XDEL. The inputs then expire with their dependent.
async fn free_inputs<C: Connection>(connection: &mut C, letters: &[Letter]) {
    let mut by_origin = BTreeMap::<_, Vec<_>>::new();
    for letter in letters {
        by_origin.entry(letter.origin()).or_default().push(text(letter.source_id));
    }
    for ((stream, group), ids) in by_origin {
        let script = Command {
            name: "EVAL",
            before: vec![FREE_INPUTS.into(), text(1)],
            keys: vec![stream.clone()],
            after: [group.clone()].into_iter().chain(ids).collect(),
            writes: true,
        };
        let _ = connection.call(script).await;
    }
}
