//! Completes, at the cut-over, a counter that Redis before 7.2 does not replicate.

use super::replay::{Counts, Replay};
use super::server::{Refusal, field};
use crate::import::Request;
use crate::transfer::{Loader, Write};
use anyhow::Result;
use weir_resp::{ErrorKind, Value, encode_command};

/// Groups that are corrected with one pipeline.
const PIPELINE_GROUPS: usize = 1000;

/// Copies `entries-read`, from which a group's lag is computed, for the groups that XCLAIM has moved.
pub(super) async fn correct(
    replay: &mut Replay,
    request: &Request,
    loader: &mut Loader,
    counts: &mut Counts,
) -> Result<()> {
    let cursors: Vec<_> = std::mem::take(&mut replay.cursors).into_iter().collect();
    let (mut wire, mut connected_to) = (replay.feed.server.connect().await?, 0);
    let by_database = cursors.chunk_by(|(one, _), (next, _)| one.0 == next.0);
    for cursors in by_database.flat_map(|cursors| cursors.chunks(PIPELINE_GROUPS)) {
        let (mut pipeline, mut writes) = (Vec::new(), vec![Vec::new(); loader.lanes()]);
        let selected = cursors[0].0.0;
        let Some(database) = request.databases.destination(selected) else { continue };
        if std::mem::replace(&mut connected_to, selected) != selected {
            wire.call::<()>(&["SELECT", &selected.to_string()]).await?;
        }
        for ((_, key, _), _) in cursors {
            encode_command([b"XINFO", &b"GROUPS"[..], key], &mut pipeline);
        }
        wire.write(&pipeline).await?;
        for ((_, key, group), id) in cursors {
            let groups =
                match wire.reply::<Vec<Value>>("XINFO").await.map_err(anyhow::Error::downcast::<Refusal>) {
                    Ok(groups) => groups,
                    Err(Ok(refusal)) if refusal.kind() == ErrorKind::NoPermission => Vec::new(),
                    // The stream has been deleted.
                    Err(Ok(_)) => continue,
                    Err(Err(error)) => return Err(error),
                };
            let has = |info: &Value, name, wanted: &[u8]| {
                field(info, name).and_then(Value::bytes).is_some_and(|value| value == wanted)
            };
            let Some(info) = groups.iter().find(|g| has(g, "name", group) && has(g, "last-delivered-id", id))
            else {
                *counts.left_behind.entry("updates of a group's entries-read").or_default() += 1;
                continue;
            };
            // Redis 6.2 has no such counter. -1 makes Weir estimate it.
            let read = if let Some(Value::Int(read)) = field(info, "entries-read") { *read } else { -1 };
            let read = read.to_string();
            let args = [b"XGROUP", &b"SETID"[..], key, group, id, b"ENTRIESREAD", read.as_bytes()];
            let args = args.map(bytes::Bytes::copy_from_slice).into();
            writes[loader.lane_of(database, key)].push(Write { database, time_ms: 0, args });
        }
        // It fails only for a group that the source has created again since, which the stream has yet to bring.
        loader.run(writes).await?;
    }
    Ok(())
}
