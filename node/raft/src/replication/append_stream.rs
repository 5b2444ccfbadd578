//! The leader's side of the append stream to one follower. It decides when each request is sent, and reads the replies.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use openraft::errors::NetworkError;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tonic::Streaming;
use weir_env::time::{Instant, Sleep, sleep};

use crate::NodeId;
use crate::protocol::types::{AppendAnswer, AppendRequest, RpcError};
use crate::protocol::wire;
use crate::replication::confirmed::Confirmed;
use crate::replication::late_acks::LateAcks;
use crate::replication::pacing::{Pacing, weight};
use crate::transport::latency::{Path, Sending, within};
use crate::transport::peers::{self, rpc_error};

/// A stream is closed when a request has had no reply for this long, plus the time needed to transfer the bytes in
/// flight. The watchdog detects dead connections much earlier, so this timeout is for a peer that is alive but does not
/// reply.
const STREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a request that carries only a new commit index is held back, so that the next entries can carry the index
/// instead. A heartbeat may announce it earlier.
const COMMIT_HOLD: Duration = Duration::from_millis(5);
/// Replaces [`COMMIT_HOLD`] for a follower that may lag because it serves no reads.
const LONG_COMMIT_HOLD: Duration = Duration::from_millis(200);
/// A follower that may lag is sent the commit index only once per this many bytes of entries, so that it applies small
/// entries in batches.
const APPLY_BATCH_BYTES: usize = 32 << 10;

/// Builds both halves of an append stream: the encoded requests to send, and a function that turns the follower's raw
/// replies into the stream that openraft expects.
pub(crate) fn split<S: Stream<Item = AppendRequest> + Send + Unpin + 'static>(
    first: AppendRequest,
    rest: S,
    sent: InFlight,
    confirmed: Confirmed,
) -> (impl Stream<Item = Bytes> + Send, impl FnOnce(Streaming<Bytes>) -> Replies) {
    let (sent, (alive, ended), (rest, revoke)) = (Arc::new(sent), oneshot::channel(), revocable(rest));
    let requests = Requests::new(first, rest, ended, sent.clone());
    let read = move |replies| {
        let reading = ReplyReader { replies, sent, confirmed, _alive: alive, _revoke: Box::new(revoke) };
        stream::unfold(Some(reading), ReplyReader::next).boxed()
    };
    (requests, read)
}

type Replies = stream::BoxStream<'static, Result<AppendAnswer, RpcError>>;

/// Wraps `input` in a stream, and returns that with a guard. Dropping the guard drops `input`, even if the transport
/// has stopped polling the stream because the peer is not reading. [`Requests`] explains why `input` must be dropped
/// promptly.
fn revocable<S: Stream + Send + Unpin>(input: S) -> (impl Stream<Item = S::Item> + Send + Unpin, impl Send) {
    let owner = Arc::new(Mutex::new(input));
    let input = Arc::downgrade(&owner);
    let borrowed = stream::poll_fn(move |cx| {
        input.upgrade().map_or(Poll::Ready(None), |input| input.lock().poll_next_unpin(cx))
    });
    (borrowed, owner)
}

/// The requests of an append stream that have no reply yet.
pub(crate) struct InFlight {
    to: NodeId,
    path: Arc<Path>,
    pacing: Arc<Pacing>,
    late_acks: Arc<LateAcks>,
    requests: Mutex<VecDeque<(Sending, Option<SentEntries>)>>,
}

struct SentEntries {
    at: Instant,
    is_spare: bool,
}

impl InFlight {
    pub(crate) fn new(to: NodeId, path: Arc<Path>, pacing: Arc<Pacing>, late_acks: Arc<LateAcks>) -> Self {
        Self { to, path, pacing, late_acks, requests: Mutex::default() }
    }
}

/// The outgoing half of an append stream. It takes requests from openraft and yields them encoded.
///
/// The stream ends as soon as its replies are no longer read. openraft holds a lock inside the input stream while it
/// reads the log for the next request, so a stream left over from a broken connection would block the next stream to
/// that follower.
///
/// After each commit, openraft produces an empty request with the new commit index. No client waits for that request,
/// so it is held for [`COMMIT_HOLD`], and dropped if a later request supersedes it.
///
/// Holding, dropping or adding empty requests is safe for linearizable reads, because it cannot make a confirmation of
/// leadership look more recent than it is. openraft dates an acknowledgement by the time at which it created the first
/// request that ends at the acknowledged entry, and no request for that entry is sent before that time.
struct Requests<S> {
    first: Option<AppendRequest>,
    rest: Option<S>,
    output_dropped: oneshot::Receiver<()>,
    sent: Arc<InFlight>,
    /// The empty request that is being held back, and the time at which the hold began.
    held: Option<(AppendRequest, Instant)>,
    /// The bytes of entries sent since a request with entries last carried the commit index.
    unannounced_bytes: usize,
    /// Whether this stream has already sent entries to a spare follower. The first such request is not followed by a
    /// pause, because it may be a probe, and the pause would keep the probe's stream open.
    is_streaming: bool,
    is_paused: bool,
    /// Fires when the current hold or pause is over.
    timer: Pin<Box<Sleep>>,
}

impl<S: Stream<Item = AppendRequest> + Unpin> Requests<S> {
    fn new(first: AppendRequest, rest: S, ended: oneshot::Receiver<()>, sent: Arc<InFlight>) -> Self {
        Requests {
            first: Some(first),
            rest: Some(rest),
            output_dropped: ended,
            sent,
            held: None,
            is_streaming: false,
            is_paused: false,
            unannounced_bytes: 0,
            timer: Box::pin(sleep(Duration::ZERO)),
        }
    }

    fn send(&mut self, request: &AppendRequest) -> Poll<Option<Bytes>> {
        let (now, has_entries) = (Instant::now(), !request.entries.is_empty());
        let (message, sent) = (wire::encode_append(request), &self.sent);
        let is_spare = has_entries && sent.pacing.is_spare(sent.to);
        sent.requests.lock().push_back((
            sent.path.sending(message.len()),
            has_entries.then_some(SentEntries { at: now, is_spare }),
        ));
        if is_spare && std::mem::replace(&mut self.is_streaming, true) {
            self.is_paused = sent.pacing.pause(sent.to, weight(request.entries.len(), message.len()), now);
        }
        Poll::Ready(Some(message))
    }

    /// Returns `Ready` once the pause is over. openraft is not polled during the pause, so its next request contains
    /// all entries that were appended in the meantime.
    fn poll_pause(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while self.is_paused {
            match self.sent.pacing.paused_until(self.sent.to, Instant::now()) {
                Some(until) => ready!(self.poll_timer(until, cx)),
                None => self.is_paused = false,
            }
        }
        Poll::Ready(())
    }

    fn poll_timer(&mut self, until: Instant, cx: &mut Context<'_>) -> Poll<()> {
        if self.timer.deadline() != until {
            self.timer.as_mut().reset(until);
        }
        self.timer.as_mut().poll(cx)
    }

    fn hold(&mut self, request: AppendRequest) {
        let since = self.held.take().map_or_else(Instant::now, |(_, since)| since);
        self.held = Some((request, since));
    }

    /// Removes the commit index from `request`, unless the follower has by now received [`APPLY_BATCH_BYTES`] of
    /// entries to apply.
    fn defer_apply(&mut self, request: &mut AppendRequest) {
        self.unannounced_bytes += request.entries.iter().map(wire::entry_bytes).sum::<u64>() as usize;
        if self.unannounced_bytes >= APPLY_BATCH_BYTES {
            self.unannounced_bytes = 0;
            return;
        }
        // openraft will not produce this commit index again, so hold an empty request that delivers it later.
        self.hold(AppendRequest {
            vote: request.vote,
            prev_log_id: request.entries.last().map(|entry| entry.log_id),
            leader_commit: request.leader_commit.take(),
            entries: Vec::new(),
        });
    }
}

impl<S: Stream<Item = AppendRequest> + Unpin> Stream for Requests<S> {
    type Item = Bytes;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let this = &mut *self;
        if Pin::new(&mut this.output_dropped).poll(cx).is_ready() {
            this.rest = None;
        }
        if this.rest.is_none() {
            return Poll::Ready(None);
        }
        let may_lag = this.sent.pacing.may_lag(this.sent.to, cx.waker(), Instant::now());
        ready!(this.poll_pause(cx));
        loop {
            let Some(rest) = &mut this.rest else { return Poll::Ready(None) };
            // The first request is never held. It may be a probe, and openraft sends nothing else until it has the
            // reply.
            if let Some(first) = this.first.take() {
                return this.send(&first);
            }
            match rest.poll_next_unpin(cx) {
                Poll::Ready(Some(request)) if request.entries.is_empty() => {
                    this.sent.late_acks.empty_request(this.sent.to, &request);
                    this.hold(request);
                }
                Poll::Ready(Some(mut request)) => {
                    this.held = None;
                    if may_lag {
                        this.defer_apply(&mut request);
                    }
                    return this.send(&request);
                }
                Poll::Ready(None) => {
                    this.rest = None;
                    return match this.held.take() {
                        Some((held, _)) => this.send(&held),
                        None => Poll::Ready(None),
                    };
                }
                Poll::Pending => {
                    let Some((_, since)) = this.held else { return Poll::Pending };
                    ready!(this.poll_timer(since + if may_lag { LONG_COMMIT_HOLD } else { COMMIT_HOLD }, cx));
                    let (held, _) = this.held.take().expect("checked above");
                    return this.send(&held);
                }
            }
        }
    }
}

/// The incoming half of an append stream. It matches each reply with the oldest request in flight.
struct ReplyReader {
    replies: Streaming<Bytes>,
    sent: Arc<InFlight>,
    confirmed: Confirmed,
    /// Dropping this sender ends the outgoing half, [`Requests`].
    _alive: oneshot::Sender<()>,
    _revoke: Box<dyn Send>,
}

impl ReplyReader {
    async fn next(this: Option<Self>) -> Option<(Result<AppendAnswer, RpcError>, Option<Self>)> {
        let mut this = this?;
        let message = loop {
            // Time out only if a request was already in flight when the wait began. A request that is sent during this
            // wait gets the full timeout in the next iteration.
            let waiting = !this.sent.requests.lock().is_empty();
            match within(STREAM_IDLE_TIMEOUT, || this.sent.path.backlog(), this.replies.message()).await {
                Some(message) => break message,
                None if waiting => {
                    let error = NetworkError::from_string("no reply on the append stream");
                    return Some((Err(error.into()), None));
                }
                None => {}
            }
        };
        let oldest = this.sent.requests.lock().pop_front();
        if let Some((_, Some(SentEntries { at, is_spare }))) = oldest {
            this.sent.pacing.acknowledged(is_spare, at.elapsed());
        }
        match message {
            Ok(None) => None,
            Ok(Some(reply)) => match wire::decode_append_answer(reply) {
                Ok(reply) => match this.confirmed.check(reply) {
                    Ok(reply) => {
                        if let Ok(Some(matched)) = &reply {
                            this.confirmed.acknowledged(matched);
                            this.sent.late_acks.acknowledged(this.sent.to, matched);
                            this.sent.pacing.own_sync.acknowledged(matched.index);
                        }
                        Some((Ok(reply), Some(this)))
                    }
                    Err(error) => Some((Err(error), None)),
                },
                Err(error) => Some((Err(NetworkError::new(&error).into()), None)),
            },
            Err(status) => Some((Err(rpc_error(peers::status_error("", &status))), None)),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;
    use openraft::EntryPayload;
    use tokio::sync::mpsc;
    use weir_store::LogPosition;

    use super::*;
    use crate::protocol::types::{Entry, Vote, log_id};

    fn request(prev: u64, commit: u64, entries: u64) -> AppendRequest {
        let at = |index| log_id(LogPosition::new(1, index));
        let entry = |index| Entry {
            log_id: at(index),
            payload: EntryPayload::Normal(wire::proposal(Bytes::from_static(b"x"), None)),
        };
        AppendRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(at(prev)),
            leader_commit: Some(at(commit)),
            entries: (1..=entries).map(|n| entry(prev + n)).collect(),
        }
    }

    fn in_flight() -> Arc<InFlight> {
        to_spare_follower(false)
    }

    fn to_spare_follower(paced: bool) -> Arc<InFlight> {
        let peers = crate::Peers::new(weir_env::Env::system(), 1, crate::PeerIdentity::default());
        let lease = Arc::new(crate::election::lease::Lease::new(crate::RaftTimings::default(), peers));
        lease.set_voters(&[1, 2, 3]);
        let pacing = Pacing::new(weir_store::GroupId(1), paced, lease);
        pacing.acknowledged(true, Duration::from_micros(300));
        Arc::new(InFlight::new(2, Path::new("2".into(), Arc::default()), pacing, Arc::default()))
    }

    /// Returns the previous index, the commit index and the number of entries of each message that is sent.
    async fn sent(requests: Vec<AppendRequest>) -> Vec<(u64, u64, usize)> {
        let (alive, ended) = oneshot::channel();
        let sent = in_flight();
        let mut rest = requests.into_iter();
        let stream = Requests::new(rest.next().unwrap(), stream::iter(rest), ended, sent.clone());
        let messages: Vec<_> = stream
            .map(|message| wire::decode_append(message).expect("it was encoded here"))
            .map(|r| (r.prev_log_id.unwrap().index, r.leader_commit.unwrap().index, r.entries.len()))
            .collect()
            .await;
        assert_eq!(sent.requests.lock().len(), messages.len(), "each message waits for its reply");
        drop(alive);
        messages
    }

    #[tokio::test(start_paused = true)]
    async fn the_commit_index_travels_with_the_next_entries() {
        let burst =
            vec![request(5, 5, 1), request(6, 6, 0), request(6, 6, 2), request(8, 8, 1), request(9, 9, 0)];
        assert_eq!(sent(burst).await, [(5, 5, 1), (6, 6, 2), (8, 8, 1), (9, 9, 0)]);
    }

    #[tokio::test]
    async fn only_the_latest_commit_index_is_sent_when_no_entries_follow() {
        let update = vec![request(5, 5, 3), request(8, 6, 0), request(8, 7, 0), request(8, 8, 0)];
        assert_eq!(sent(update).await, [(5, 5, 3), (8, 8, 0)]);
    }

    #[tokio::test]
    async fn the_first_request_is_a_probe_and_never_held() {
        assert_eq!(sent(vec![request(5, 5, 0), request(5, 5, 1)]).await, [(5, 5, 0), (5, 5, 1)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_probe_of_a_spare_follower_ends_without_a_pause() {
        for (further, pauses) in [(None, false), (Some(request(6, 5, 1)), true)] {
            let ((_alive, ended), began) = (oneshot::channel(), Instant::now());
            let sent = to_spare_follower(true);
            Requests::new(request(5, 5, 1), stream::iter(further), ended, sent).count().await;
            assert_eq!(!began.elapsed().is_zero(), pauses);
        }
    }

    #[tokio::test]
    async fn a_held_commit_index_is_sent_on_its_own_while_the_stream_stays_open() {
        let (sender, mut queue) = mpsc::unbounded_channel();
        let (_alive, ended) = oneshot::channel();
        let rest = stream::poll_fn(move |cx| queue.poll_recv(cx));
        let mut stream = Requests::new(request(5, 5, 1), rest, ended, in_flight());
        sender.send(request(6, 6, 0)).expect("the stream is there");
        stream.next().await.expect("the first");
        let update = wire::decode_append(stream.next().await.expect("the update")).expect("encoded here");
        assert_eq!(update.leader_commit.map(|id| id.index), Some(6));
    }

    #[tokio::test(start_paused = true)]
    async fn a_deferred_commit_index_follows_the_last_entries() {
        let ((_alive, ended), sent) = (oneshot::channel(), to_spare_follower(true));
        sent.pacing.set_may_lag(2, true);
        let messages: Vec<_> = Requests::new(request(5, 5, 1), stream::iter([request(6, 6, 2)]), ended, sent)
            .map(|message| wire::decode_append(message).unwrap())
            .map(|r| (r.prev_log_id.unwrap().index, r.leader_commit.map(|id| id.index), r.entries.len()))
            .collect()
            .await;
        assert_eq!(messages, [(5, Some(5), 1), (6, None, 2), (8, Some(6), 0)]);
    }
}
