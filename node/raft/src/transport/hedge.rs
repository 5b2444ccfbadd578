//! Repeats a vote or pre-vote request on a new connection when its reply is late.
//!
//! A connection that lost its packets is replaced only after a timeout with slack, which lasts seconds after a period of
//! high latency. A shard without a leader cannot wait for that. The timeout cannot be shorter either, because the link
//! may really be slow. Raft allows duplicate requests, so both are sent and the first reply counts.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use weir_env::time::{Instant, sleep_until, timeout};
use weir_env::{BoxFuture, mark};

use crate::Error;
use crate::transport::connection::Connection;

/// The request is repeated after this long, plus slack. Each further pause is twice as long.
const REPEAT_AFTER: Duration = Duration::from_millis(100);
/// The elections of all groups share a spare connection until it is this old. No request is then repeated twice on the
/// same one, which may be dead too.
pub(super) const SPARE_AGE_MAX: Duration = REPEAT_AFTER;
/// If both requests waited for the same sync, the reply to the first arrives within this time of the other.
const TIE: Duration = Duration::from_millis(20);

/// A repeated request, with the time at which its connection was made.
type Repeat<'a> = BoxFuture<'a, (Instant, Result<Bytes, Error>)>;

/// Runs `call` on `usual`, and again on a `spare` for as long as the reply is late. If only a newer connection gets
/// through, calls `overtaken` with the time at which that was made.
pub(super) async fn hedged<'a>(
    usual: Arc<Connection>,
    waits_for_disk: bool,
    spare: impl Fn() -> Arc<Connection>,
    call: impl Fn(Arc<Connection>) -> BoxFuture<'a, Result<Bytes, Error>>,
    overtaken: impl FnOnce(Instant),
) -> Result<Bytes, Error> {
    let (mut first, mut repeats) = (call(usual.clone()), FuturesUnordered::<Repeat<'a>>::new());
    let slack = if waits_for_disk { usual.path().local.disk() * 2 } else { Duration::ZERO };
    let mut pause = REPEAT_AFTER + slack;
    let mut due = Instant::now() + pause;
    let error = loop {
        tokio::select! {
            biased;
            reply = &mut first => match reply {
                Ok(_) | Err(Error::Timeout { .. }) => return reply,
                Err(error) => break error,
            },
            Some((made, reply)) = repeats.next() => {
                let Ok(reply) = reply else { continue };
                if usual.made < made && timeout!(TIE, first).await.is_err() {
                    mark!("repeated vote got through");
                    overtaken(made);
                }
                return Ok(reply);
            }
            () = sleep_until(due) => {
                let spare = spare();
                let made = spare.made;
                repeats.push(call(spare).map(move |reply| (made, reply)).boxed());
                pause *= 2;
                due = Instant::now() + pause;
            }
        }
    };
    while let Some((_, reply)) = repeats.next().await {
        if reply.is_ok() {
            return reply;
        }
    }
    Err(error)
}
