//! Many small calls to a peer over one long-lived stream.
//!
//! A unary call costs an HTTP/2 stream, its headers and usually a socket write in each direction. Here the calls that
//! start together share one message, and so do their replies. Each call is still handled and answered on its own.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, FuturesUnordered};
use futures_util::{Stream, StreamExt};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};
use tonic::Streaming;
use weir_env::mark;
use weir_env::time::Instant;

use crate::Error;
use crate::protocol::wire;
use crate::transport::grpc::MESSAGE_BYTES_MAX;
use crate::transport::handler::{CallFrom, PeerHandler};
use crate::transport::latency::Path;
use crate::transport::watchdog::SLOW_MESSAGE;

/// The largest request, and the largest part of a reply. A large reply is sent in parts, so others can pass it.
pub(crate) const PART_BYTES_MAX: usize = 32 << 10;
/// Calls or replies in one message.
const FRAMES_MAX: usize = 256;
/// The time between attempts to open a stream. Peers of release 0.1.0 refuse it.
const REOPEN_AFTER: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct Call {
    id: u64,
    kind: u16,
    payload: Bytes,
}

#[derive(Serialize, Deserialize)]
enum Reply {
    /// The next bytes of a reply of `total` bytes.
    Part { total: u32, bytes: Bytes },
    /// The handler's error.
    Failed(String),
    /// The call was handled, but its reply exceeds [`MESSAGE_BYTES_MAX`].
    TooLarge,
}

type Outcome = Result<Bytes, Error>;

/// The calling side of a connection's stream.
#[derive(Default)]
pub(crate) struct SharedCalls(Mutex<State>);

#[derive(Default)]
struct State {
    /// Set while the stream is open.
    outbox: Option<mpsc::UnboundedSender<Call>>,
    opening: bool,
    next_attempt: Option<Instant>,
    next_id: u64,
    waiting: BTreeMap<u64, Waiting>,
}

struct Waiting {
    sender: oneshot::Sender<Outcome>,
    /// The parts that have arrived, and when the first did.
    parts: Option<(Vec<u8>, Instant)>,
}

/// Forgets a call that was given up.
struct Registration<'a>(&'a SharedCalls, u64);

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.0.0.lock().waiting.remove(&self.1);
    }
}

impl SharedCalls {
    /// Queues a call to `peer`. `None` if the stream is not open.
    pub(crate) fn start<'a>(
        &'a self,
        peer: &'a str,
        kind: u16,
        payload: &Bytes,
    ) -> Option<impl Future<Output = Outcome> + use<'a>> {
        let mut state = self.0.lock();
        let id = state.next_id;
        state.outbox.as_ref()?.send(Call { id, kind, payload: payload.clone() }).ok()?;
        let (sender, outcome) = oneshot::channel();
        state.next_id += 1;
        state.waiting.insert(id, Waiting { sender, parts: None });
        let registration = Registration(self, id);
        Some(async move {
            let _registration = registration;
            outcome.await.unwrap_or_else(|_| Err(lost(peer, "the connection was closed")))
        })
    }

    /// Whether the caller should open the stream now, and pass the result to [`SharedCalls::run`].
    pub(crate) fn claim_opening(&self) -> bool {
        let mut state = self.0.lock();
        let due = !state.opening && state.outbox.is_none() && Some(Instant::now()) >= state.next_attempt;
        state.opening |= due;
        due
    }

    /// Opens the stream and delivers its replies. Ends when it breaks, or when its connection has no other user.
    pub(crate) async fn run<F: Future<Output = Result<Streaming<Bytes>, Error>>>(
        self: Arc<Self>,
        path: Arc<Path>,
        open: impl FnOnce(stream::BoxStream<'static, Bytes>) -> F,
    ) {
        let (outbox, calls) = mpsc::unbounded_channel();
        let weak = Arc::downgrade(&self);
        drop(self);
        if let Ok(mut replies) = open(messages(calls).boxed()).await {
            let Some(this) = weak.upgrade() else { return };
            this.0.lock().outbox = Some(outbox);
            drop(this);
            while let Ok(Some(message)) = replies.message().await
                && let Ok(frames) = wire::from_bytes::<Vec<(u64, Reply)>>("replies", &message)
                && let Some(this) = weak.upgrade()
            {
                let mut state = this.0.lock();
                frames.into_iter().for_each(|(id, reply)| state.receive(&path, id, reply));
            }
        }
        if let Some(this) = weak.upgrade() {
            let mut state = this.0.lock();
            let next_attempt = Some(Instant::now() + REOPEN_AFTER);
            *state = State { next_attempt, next_id: state.next_id, ..State::default() };
        }
    }
}

impl State {
    fn receive(&mut self, path: &Path, id: u64, reply: Reply) {
        let Some(Waiting { sender, parts }) = self.waiting.remove(&id) else { return };
        let peer = path.name();
        let outcome = match reply {
            Reply::Part { total, bytes } if bytes.len() == total as usize => Ok(bytes),
            Reply::Part { total, bytes } => {
                let now = Instant::now();
                let (mut received, began) =
                    parts.unwrap_or_else(|| (Vec::with_capacity(total as usize), now));
                if now - began >= SLOW_MESSAGE {
                    mark!("shared call is congested");
                    path.local.note_congestion(now);
                }
                received.extend_from_slice(&bytes);
                if received.len() < total as usize {
                    self.waiting.insert(id, Waiting { sender, parts: Some((received, began)) });
                    return;
                }
                Ok(received.into())
            }
            Reply::Failed(reason) => Err(Error::Remote { peer: peer.to_owned(), reason }),
            Reply::TooLarge => Err(lost(peer, "the reply is too large")),
        };
        let _ = sender.send(outcome);
    }
}

/// The peer may have handled the call.
fn lost(peer: &str, reason: &str) -> Error {
    Error::Unreachable { peer: peer.to_owned(), reason: reason.to_owned() }
}

/// Packs the calls that are queued in one turn of the scheduler into one message.
fn messages(queue: mpsc::UnboundedReceiver<Call>) -> impl Stream<Item = Bytes> + Send {
    stream::unfold(queue, async |mut queue| {
        let mut frames = vec![queue.recv().await?];
        tokio::task::yield_now().await;
        frames.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(FRAMES_MAX - 1));
        Some((wire::to_bytes(&frames), queue))
    })
}

/// Handles the calls of a stream and returns the messages with their replies. Dropping those cancels the calls.
pub(crate) fn serve(
    handler: Arc<dyn PeerHandler>,
    from: CallFrom,
    requests: Streaming<Bytes>,
) -> impl Stream<Item = Bytes> + Send {
    let (mut requests, mut running) = (requests.fuse(), FuturesUnordered::new());
    // Large replies take turns, with the bytes of each that have been sent.
    let mut large = VecDeque::<(u64, Bytes, usize)>::new();
    stream::poll_fn(move |cx| {
        while let Poll::Ready(Some(message)) = requests.poll_next_unpin(cx) {
            let calls =
                message.ok().and_then(|message| wire::from_bytes::<Vec<Call>>("calls", &message).ok());
            let Some(calls) = calls else { return Poll::Ready(None) };
            for Call { id, kind, payload } in calls {
                let (handler, from) = (handler.clone(), from.clone());
                running.push(async move { (id, handler.call(from, kind, payload).await) });
            }
        }
        let mut frames = Vec::new();
        while frames.len() < FRAMES_MAX
            && let Poll::Ready(Some((id, outcome))) = running.poll_next_unpin(cx)
        {
            match outcome {
                Err(reason) => frames.push((id, Reply::Failed(reason))),
                Ok(bytes) if bytes.len() > MESSAGE_BYTES_MAX => frames.push((id, Reply::TooLarge)),
                Ok(bytes) if bytes.len() > PART_BYTES_MAX => large.push_back((id, bytes, 0)),
                Ok(bytes) => frames.push((id, Reply::Part { total: bytes.len() as u32, bytes })),
            }
        }
        if let Some((id, whole, sent)) = large.pop_front() {
            let end = whole.len().min(sent + PART_BYTES_MAX);
            frames.push((id, Reply::Part { total: whole.len() as u32, bytes: whole.slice(sent..end) }));
            large.extend((end < whole.len()).then_some((id, whole, end)));
        }
        match frames.is_empty() {
            false => Poll::Ready(Some(wire::to_bytes(&frames))),
            true if requests.is_done() && running.is_empty() => Poll::Ready(None),
            true => Poll::Pending,
        }
    })
}
