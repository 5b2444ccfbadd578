//! Completes a reply that refers to cold entries, on its way to the connection and outside the shard's lock.

use super::{Payloads, Stored};
use crate::memory::stream_cache::{READ_MIB, READ_MIB_MIN};
use crate::memory::{BUFFERS_FULL, REPLY_BYTES_MIN};
use crate::request::Answer;
use std::sync::Arc;
use tokio::sync::oneshot;
use weir_command::error;
use weir_env::mark;
use weir_env::thresholds::shrunk;
use weir_stream::Reply;
use weir_stream::cold::{Access, Unreadable};

/// A larger reply is copied on another thread, even if all of it is cached.
const INLINE_BYTES_MAX: usize = 2 << 20;

const TOO_LARGE: &str = "OOM the reply would not fit in memory: read the stream in parts with COUNT, or copy it with \
                         `weir backup` or `weir export`";

/// Fills in the cold entries of a reply from the cache. If that needs a read from disk, returns a receiver
/// for the completed reply instead.
pub(crate) fn complete(answer: Answer) -> Result<Answer, oneshot::Receiver<Answer>> {
    let (mut reply, index) = match answer {
        Answer::Reply { reply, index } if reply.is_cold() => (reply, index),
        other => return Ok(other),
    };
    let bytes = reply.size().payload_bytes;
    if bytes <= shrunk(INLINE_BYTES_MAX) && reply.read_cold(Access::Cached).is_ok() {
        return Ok(Answer::Reply { reply, index });
    }
    // A write has been applied by now. An error reply would claim that it had no effect, so its outcome is
    // reported as unknown.
    let failed = move |text: &str| {
        if index > 0 { Answer::Unknown } else { Answer::Reply { reply: error(text), index } }
    };
    let owner = reply.cold_extents().first().and_then(|extent| Some(Stored::of(extent)?.owner.clone()));
    let Some(owner) = owner else { return Ok(failed(TOO_LARGE)) };
    let bytes_max = owner.cache.reply_bytes_max();
    if index == 0 && bytes > bytes_max {
        mark!("cold reply is too large");
        return Ok(failed(TOO_LARGE));
    }
    // The reply to a write must arrive. Its group reads were bounded before it was proposed, and apply has bounded the
    // rest except for one value, which may be the DUMP of a whole stream.
    if let Reply::Array(elements) = &mut reply {
        let is_oversized = |one: &Reply| {
            matches!(one, Reply::Dump(_)) && one.is_cold() && one.size().payload_bytes > bytes_max
        };
        elements.iter_mut().filter(|one| is_oversized(one)).for_each(|one| *one = error(TOO_LARGE));
    }
    let (sender, receiver) = oneshot::channel();
    let spawn = owner.spawn.clone();
    let task = async move {
        let mib = (bytes >> 20).clamp(READ_MIB_MIN as usize, READ_MIB as usize);
        let _permit = owner.cache.0.reads.acquire_many(mib as u32).await;
        let buffers_full = || {
            owner.client_memory.get().is_some_and(|(memory, settings)| memory.refuses_large_reads(settings))
        };
        if index == 0 && bytes > shrunk(REPLY_BYTES_MIN) && buffers_full() {
            mark!("no buffers for a cold reply");
            let _ = sender.send(failed(BUFFERS_FULL));
        } else if !sender.is_closed() {
            let filled = read(&owner, reply).await.map(|reply| Answer::Reply { reply, index });
            let _ = sender.send(filled.unwrap_or_else(|| failed(&format!("TRYAGAIN {Unreadable}"))));
        }
    };
    spawn.spawn("cold read", Box::pin(task));
    Err(receiver)
}

/// Fills in the cold entries of `reply` from disk. Payloads that are unreadable here are fetched from other
/// replicas.
async fn read(owner: &Arc<Payloads>, mut reply: Reply) -> Option<Reply> {
    let local = move || (reply.read_cold(Access::Load), reply);
    let mut reply = match owner.blocking(local).await? {
        (Ok(()), reply) => return Some(reply),
        (Err(Unreadable), reply) => reply,
    };
    let recovered = owner.recover_unreadable(reply.cold_extents()).await?;
    let fill = move || reply.fill(&mut |extent| recovered.read(extent)).ok().map(|()| reply);
    owner.blocking(fill).await?
}
