//! The leader's side of a stream of entries to one follower: when requests leave, and their replies.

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

/// A stream is given up when a request has had no reply for this long, plus the time that its bytes may need. The
/// watchdog finds dead connections much earlier; this is for a peer that is alive and does not reply.
const STREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// A new commit index waits this long for entries to travel with. A heartbeat may announce it earlier.
const COMMIT_HOLD: Duration = Duration::from_millis(5);
/// The same for a follower that may lag.
const LONG_COMMIT_HOLD: Duration = Duration::from_millis(200);
/// Such a follower gets the commit index once per this many bytes of entries, and so applies small ones in batches.
const APPLY_BATCH_BYTES: usize = 4 << 10;

/// Returns the messages to send, and a function that turns their replies into what openraft expects.
pub(crate) fn split<S: Stream<Item = AppendRequest> + Send + Unpin + 'static>(
    first: AppendRequest,
    rest: S,
    sent: Unanswered,
    confirmed: Confirmed,
) -> (impl Stream<Item = Bytes> + Send, impl FnOnce(Streaming<Bytes>) -> Replies) {
    let (sent, (alive, ended), (rest, revoke)) = (Arc::new(sent), oneshot::channel(), revocable(rest));
    let requests = Requests::new(first, rest, ended, sent.clone());
    let read = move |answers| {
        let reading = Answers { answers, sent, confirmed, _alive: alive, _revoke: Box::new(revoke) };
        stream::unfold(Some(reading), Answers::next).boxed()
    };
    (requests, read)
}

type Replies = stream::BoxStream<'static, Result<AppendAnswer, RpcError>>;

/// Returns `input` and a guard whose drop destroys it, even if the transport has stopped polling because the peer
/// reads nothing. See [`Requests`] for why it must not linger.
fn revocable<S: Stream + Send + Unpin>(input: S) -> (impl Stream<Item = S::Item> + Send + Unpin, impl Send) {
    let owner = Arc::new(Mutex::new(input));
    let input = Arc::downgrade(&owner);
    let borrowed = stream::poll_fn(move |cx| {
        input.upgrade().map_or(Poll::Ready(None), |input| input.lock().poll_next_unpin(cx))
    });
    (borrowed, owner)
}

/// The requests of an append stream that have no reply yet.
pub(crate) struct Unanswered {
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

impl Unanswered {
    pub(crate) fn new(to: NodeId, path: Arc<Path>, pacing: Arc<Pacing>, late_acks: Arc<LateAcks>) -> Self {
        Self { to, path, pacing, late_acks, requests: Mutex::default() }
    }
}

/// The requests of one append stream, encoded on the way out.
///
/// It ends as soon as the replies are no longer read. While openraft reads the log for the next request, it holds a
/// lock inside the stream, so a stream left behind by a broken connection would block its successor.
///
/// After each commit, openraft produces an empty request with the new commit index, which nobody waits for. Such a
/// request is held for [`COMMIT_HOLD`], and dropped if a later one supersedes it.
///
/// Holding, dropping and adding empty requests cannot make a proof of leadership look newer than it is. openraft dates
/// an acknowledgement by the creation of the first request that ended at the acknowledged entry, and no request for
/// that entry is sent before then.
struct Requests<S> {
    first: Option<AppendRequest>,
    rest: Option<S>,
    output_dropped: oneshot::Receiver<()>,
    sent: Arc<Unanswered>,
    /// With the start of the hold.
    held: Option<(AppendRequest, Instant)>,
    /// Bytes of entries sent since the last commit index.
    unannounced_bytes: usize,
    /// Entries have been sent. No pause follows the first, because a probe's stream would stay open during it.
    is_streaming: bool,
    is_paused: bool,
    /// Ends the hold or the pause.
    timer: Pin<Box<Sleep>>,
}

impl<S: Stream<Item = AppendRequest> + Unpin> Requests<S> {
    fn new(first: AppendRequest, rest: S, ended: oneshot::Receiver<()>, sent: Arc<Unanswered>) -> Self {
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

    /// Ready once the pause is over. openraft is not polled meanwhile, so its next request has all new entries.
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

    /// Removes the commit index from `request` until the follower has a batch to apply.
    fn defer_apply(&mut self, request: &mut AppendRequest) {
        self.unannounced_bytes += request.entries.iter().map(wire::entry_bytes).sum::<u64>() as usize;
        if self.unannounced_bytes >= APPLY_BATCH_BYTES {
            self.unannounced_bytes = 0;
            return;
        }
        // openraft will not offer this index again.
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
            // The first may be a probe, whose reply openraft needs before it sends anything else.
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

struct Answers {
    answers: Streaming<Bytes>,
    sent: Arc<Unanswered>,
    confirmed: Confirmed,
    /// Dropped with the answers; ends [`Requests`].
    _alive: oneshot::Sender<()>,
    _revoke: Box<dyn Send>,
}

impl Answers {
    async fn next(this: Option<Self>) -> Option<(Result<AppendAnswer, RpcError>, Option<Self>)> {
        let mut this = this?;
        let message = loop {
            // A request sent during this wait gets the whole of the next one.
            let waiting = !this.sent.requests.lock().is_empty();
            match within(STREAM_IDLE_TIMEOUT, || this.sent.path.backlog(), this.answers.message()).await {
                Some(message) => break message,
                None if waiting => {
                    let error = NetworkError::from_string("no reply on the append stream");
                    return Some((Err(error.into()), None));
                }
                None => {}
            }
        };
        let answered = this.sent.requests.lock().pop_front();
        if let Some((_, Some(SentEntries { at, is_spare }))) = answered {
            this.sent.pacing.acknowledged(is_spare, at.elapsed());
        }
        match message {
            Ok(None) => None,
            Ok(Some(answer)) => match wire::decode_append_answer(answer) {
                Ok(answer) => match this.confirmed.check(answer) {
                    Ok(answer) => {
                        if let Ok(Some(matched)) = &answer {
                            this.confirmed.acknowledged(matched);
                            this.sent.late_acks.acknowledged(this.sent.to, matched);
                            this.sent.pacing.own_sync.acknowledged(matched.index);
                        }
                        Some((Ok(answer), Some(this)))
                    }
                    Err(error) => Some((Err(error), None)),
                },
                Err(error) => Some((Err(NetworkError::new(&error).into()), None)),
            },
            Err(status) => Some((Err(rpc_error(peers::refusal("", &status))), None)),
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

    fn unanswered() -> Arc<Unanswered> {
        to_spare_follower(false)
    }

    fn to_spare_follower(paced: bool) -> Arc<Unanswered> {
        let peers = crate::Peers::new(weir_env::Env::system(), 1, crate::PeerIdentity::default());
        let lease = Arc::new(crate::election::lease::Lease::new(crate::RaftTimings::default(), peers));
        lease.set_voters(&[1, 2, 3]);
        let pacing = Pacing::new(weir_store::GroupId(1), paced, lease);
        pacing.acknowledged(true, Duration::from_micros(300));
        Arc::new(Unanswered::new(2, Path::new("2".into(), Arc::default()), pacing, Arc::default()))
    }

    /// (prev, commit, entries) of each message that goes out.
    async fn sent(requests: Vec<AppendRequest>) -> Vec<(u64, u64, usize)> {
        let (alive, ended) = oneshot::channel();
        let sent = unanswered();
        let mut rest = requests.into_iter();
        let stream = Requests::new(rest.next().unwrap(), stream::iter(rest), ended, sent.clone());
        let messages: Vec<_> = stream
            .map(|message| wire::decode_append(message).expect("it was encoded here"))
            .map(|r| (r.prev_log_id.unwrap().index, r.leader_commit.unwrap().index, r.entries.len()))
            .collect()
            .await;
        assert_eq!(sent.requests.lock().len(), messages.len(), "each message waits for its answer");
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
    async fn only_the_last_news_is_told_when_no_entries_follow() {
        let news = vec![request(5, 5, 3), request(8, 6, 0), request(8, 7, 0), request(8, 8, 0)];
        assert_eq!(sent(news).await, [(5, 5, 3), (8, 8, 0)]);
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
    async fn news_leave_by_themselves_while_the_stream_stays_open() {
        let (sender, mut queue) = mpsc::unbounded_channel();
        let (_alive, ended) = oneshot::channel();
        let rest = stream::poll_fn(move |cx| queue.poll_recv(cx));
        let mut stream = Requests::new(request(5, 5, 1), rest, ended, unanswered());
        sender.send(request(6, 6, 0)).expect("the stream is there");
        stream.next().await.expect("the first");
        let news = wire::decode_append(stream.next().await.expect("the news")).expect("encoded here");
        assert_eq!(news.leader_commit.map(|id| id.index), Some(6));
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
