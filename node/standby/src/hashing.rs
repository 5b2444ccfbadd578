//! Computes the digests of a shard's keys without starving its clients.

use crate::context::{Context, Pinned, Task};
use crate::error::Error;
use crate::protocol::Digests;
use tokio::sync::oneshot;
use weir_env::in_place;
use weir_env::time::{Instant, sleep};
use weir_stream::transfer::Slice;

/// The parts that are hashed between two pauses, which is a few milliseconds of work.
const PARTS_PER_STEP: usize = 16 << 10;

/// Computes the digests of `keys`. Uses at most half of one core if an operator is waiting (`is_urgent`), and otherwise
/// a quarter.
pub(crate) async fn digests(keys: &Slice, is_urgent: bool) -> Result<Digests, Error> {
    let (mut parts, mut sums) = (keys.digest_parts().peekable(), Digests::new());
    loop {
        let began = Instant::now();
        let has_more = in_place(|| {
            for (section, part) in parts.by_ref().take(PARTS_PER_STEP) {
                match sums.last_mut().filter(|(last, _)| *last == section) {
                    Some((_, sum)) => *sum = sum.wrapping_add(part?),
                    None => sums.push((section, part?)),
                }
            }
            Ok::<_, Error>(parts.peek().is_some())
        })?;
        if !has_more {
            return Ok(sums);
        }
        sleep(began.elapsed() * if is_urgent { 1 } else { 3 }).await;
    }
}

/// [`digests`] in a task of its own, so that the rounds continue.
pub(crate) struct Hashing {
    result: oneshot::Receiver<Result<Digests, Error>>,
    _task: Task,
}

impl Hashing {
    pub(crate) fn start(context: &Context, keys: Pinned, is_urgent: bool) -> Hashing {
        let (sender, result) = oneshot::channel();
        let work = async move { drop(sender.send(digests(&keys.0, is_urgent).await)) };
        Hashing { result, _task: context.spawn("standby-verify", work) }
    }

    /// `None` while the work continues.
    pub(crate) fn finished(&mut self) -> Option<Result<Digests, Error>> {
        self.result.try_recv().ok()
    }
}
