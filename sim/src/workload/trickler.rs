//! Appends to many small streams of one shard in turn, deletes some entries, and reads the streams back.

use rand::RngExt;
use tokio::time::sleep;
use weir_checker::reply::Fate;

use super::{
    Worker, command,
    replies::{RETRY_AFTER, conclude, is_out_of_room},
    values,
};
use crate::invariants::idle_streams_fit::{self, NAME};

/// The streams stop growing at this length, so that their indexes fit into memory.
const ENTRIES_MAX: u64 = 12;

/// A stream's key, the number of its last entry, and its entries.
struct Stream {
    key: String,
    added: u64,
    entries: Vec<(u64, String)>,
}

pub(super) async fn run(mut me: Worker, tag: String) {
    let new = |number| Stream { key: format!("{{{tag}}}:small:{number}"), added: 0, entries: Vec::new() };
    let mut streams = Vec::from_iter((0..me.stage.crowd.small_streams).map(new));
    for turn in (0..streams.len()).cycle() {
        if !me.again().await {
            break;
        }
        let stream = &mut streams[turn];
        match me.client.rng().random_range(0..12) {
            0 => check(&mut me, stream).await,
            1 if !stream.entries.is_empty() => {
                let (number, _) =
                    stream.entries.remove(me.client.rng().random_range(0..stream.entries.len()));
                while me.try_command(&stream.key, &format!("XDEL {} {number}-0", stream.key)).await.is_none()
                {
                    sleep(RETRY_AFTER).await;
                }
            }
            _ if stream.added < ENTRIES_MAX => append(&mut me, stream).await,
            _ => {}
        }
    }
    for stream in &streams {
        check(&mut me, stream).await;
    }
}

/// The entry has an explicit ID, so a repeated request adds nothing.
async fn append(me: &mut Worker, stream: &mut Stream) {
    stream.added += 1;
    let value =
        format!("{}-{}", me.stage.recorder.token(), "x".repeat(me.client.rng().random_range(100..1600)));
    let add = command(&format!("XADD {} {}-0 v {value}", stream.key, stream.added));
    loop {
        match me.client.attempt(&stream.key, &add).await {
            Fate::Refused(error) if error.contains("equal or smaller") => break,
            Fate::Refused(error) if is_out_of_room(&error) => {
                return me.stage.recorder.violation(NAME, idle_streams_fit::refused(&stream.key, &error));
            }
            fate => {
                if conclude(me, "XADD", fate).await.is_some() {
                    break;
                }
            }
        }
    }
    me.stage.recorder.count_events("appends to small streams", 1);
    stream.entries.push((stream.added, value));
}

async fn check(me: &mut Worker, stream: &Stream) {
    let reply = loop {
        match me.try_command(&stream.key, &format!("XRANGE {} - +", stream.key)).await {
            Some(reply) => break reply,
            None => sleep(RETRY_AFTER).await,
        }
    };
    let value = |fields: &[_]| Some(values::text(values::field(fields, "v")?)?.to_owned());
    let entries = values::entries(&reply, value).unwrap_or_default();
    let found = Vec::from_iter(entries.into_iter().map(|(id, value)| (id.ms, value)));
    if let Err(evidence) = idle_streams_fit::check(&stream.key, &found, &stream.entries) {
        me.stage.recorder.violation(NAME, evidence);
    }
}
