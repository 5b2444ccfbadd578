//! One outbound connection to a peer: dialing, timeouts, and the decision to replace it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use http::Uri;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tonic::transport::{Channel, Endpoint};
use weir_auth::BoxIo;
use weir_env::mark;
use weir_env::time::{Instant, sleep, timeout};
use weir_env::{BoxStream, Env};

use crate::Error;
use crate::transport::access::{Access, Callee, HANDSHAKE_MAX};
use crate::transport::grpc::{CONNECTION_WINDOW_BYTES, PING_AFTER, PING_TIMEOUT, STREAM_WINDOW_BYTES};
use crate::transport::latency::{Path, QUEUE_DELAY_MAX, transfer_time, window_time, within};
use crate::transport::line::Line;
use crate::transport::progress::ProgressIo;
use crate::transport::shared_calls::SharedCalls;
use crate::transport::watchdog::{Role, Silence, Watched};

/// A connection is closed after this much silence, plus slack.
const DEAD_AFTER: Duration = Duration::from_secs(2);
/// New calls get a new connection when a small request has had no reply for this long, plus slack. An election
/// cannot wait for [`DEAD_AFTER`].
const SUSPECT_AFTER: Duration = Duration::from_millis(250);
/// The same before the connection's first reply.
const SUSPECT_NEW_AFTER: Duration = Duration::from_secs(1);
/// A dial fails after this long, plus slack.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// A failed dial takes at least this long, so that callers who retry at once do not spin.
const CONNECT_PENALTY: Duration = Duration::from_millis(20);
/// A dial or a small request that timed out continues in the background for this long, to measure it. Otherwise a
/// latency above the current timeout would never be learned.
const MEASURE_MAX: Duration = Duration::from_secs(15);

/// Dials one peer.
#[derive(Clone)]
pub(crate) struct Dialer {
    env: Env,
    access: Arc<Access>,
    pub(crate) path: Arc<Path>,
    /// Bound the measurements that run in the background.
    late_dials: Arc<Semaphore>,
    late_replies: Arc<Semaphore>,
}

impl Dialer {
    pub(crate) fn new(env: Env, access: Arc<Access>, path: Arc<Path>) -> Self {
        Self {
            env,
            access,
            path,
            late_dials: Arc::new(Semaphore::new(1)),
            late_replies: Arc::new(Semaphore::new(2)),
        }
    }

    /// A connection that is opened on first use, and again by the next use after it broke.
    pub(crate) fn lazy(&self, addr: String, line: Line, callee: Callee) -> Arc<Connection> {
        let last_read = Arc::new(Mutex::new(Instant::now()));
        let shared = (self.clone(), addr, last_read.clone());
        let connector = tower::service_fn(move |_: Uri| {
            let (dialer, addr, last_read) = shared.clone();
            async move {
                let mut opened = dialer.open(&addr, line, callee, &last_read).await;
                if callee == Callee::Stranger
                    && matches!(opened, Err(DialError::Handshake(weir_auth::Error::OldRelease)))
                    && dialer.access.may_call(Callee::Plaintext(None))
                {
                    opened = dialer.open(&addr, line, Callee::Plaintext(None), &last_read).await;
                }
                if opened.is_err() {
                    dialer.path.lost();
                    sleep(CONNECT_PENALTY).await;
                }
                let opened = opened.map(|stream| ProgressIo::outbound(stream, dialer.path.clone(), line));
                opened.map(TokioIo::new).map_err(io::Error::other)
            }
        });
        let channel = Endpoint::from_static("http://weir")
            .http2_keep_alive_interval(PING_AFTER)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true)
            // Replies to calls that many clients cancelled at once must not close the connection.
            .http2_max_local_error_reset_streams(None)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .connect_with_connector_lazy(connector);
        let (trips, shared) = Default::default();
        let (made, dialer) = (Instant::now(), self.clone());
        Arc::new(Connection { channel, callee, shared, line, made, dialer, last_read, trips })
    }

    /// The handshake runs under the watchdog and is not measured as part of the dial: it waits for the peer's process,
    /// whose pauses say nothing about the network.
    async fn open(
        &self,
        addr: &str,
        line: Line,
        callee: Callee,
        last_read: &Arc<Mutex<Instant>>,
    ) -> Result<BoxIo, DialError> {
        if !self.access.may_call(callee) {
            return Err(DialError::NoKey);
        }
        let stream = self.connect(addr.to_owned()).await.map_err(DialError::Connect)?;
        let certified = stream.peer_certificate().is_some();
        let (path, access, began) = (self.path.clone(), self.access.clone(), Instant::now());
        let role = if line == Line::Urgent { Role::Control(path.clone()) } else { Role::Data(path.clone()) };
        let is_dead = move |silence: &Silence| is_dead(&path, line, silence);
        let stream = Watched::new(stream, last_read.clone(), role, is_dead, move || access.may_call(callee));
        let opened = timeout!(HANDSHAKE_MAX, self.access.connect(Box::new(stream), callee, certified)).await;
        // A dial is suspended while no call waits for it. If the peer has given up since, the next call must fail as
        // not sent, instead of with an unknown outcome.
        let fresh = began.elapsed() < DEAD_AFTER * 2 + self.path.connect_slack() + self.path.reply_slack();
        opened.ok().filter(|_| fresh).ok_or(DialError::HandshakeTimeout)?.map_err(DialError::Handshake)
    }

    async fn connect(&self, addr: String) -> io::Result<BoxStream> {
        let (net, path, began) = (self.env.net.clone(), self.path.clone(), Instant::now());
        let mut attempt = Box::pin(async move {
            let stream = net.connect(&addr).await?;
            let took = began.elapsed();
            let is_slow = took > CONNECT_TIMEOUT + path.connect_slack();
            if path.connected(began, took) && is_slow {
                mark!("slow connect");
                tracing::warn!(
                    addr,
                    connect_ms = took.as_millis(),
                    "slow connect to peer: extending its timeout"
                );
            }
            path.segment_bytes.store(stream.segment_bytes().unwrap_or(0), Ordering::Relaxed);
            Ok(stream)
        });
        let slack = || self.path.connect_slack() + self.path.reply_slack();
        within(CONNECT_TIMEOUT, slack, &mut attempt).await.unwrap_or_else(|| {
            self.finish_in_background(&self.late_dials, attempt);
            let cause = format!("name lookup and connect took over {} ms", began.elapsed().as_millis());
            Err(io::Error::new(io::ErrorKind::TimedOut, cause))
        })
    }

    fn finish_in_background(&self, bound: &Arc<Semaphore>, attempt: impl Future + Send + 'static) {
        let Ok(permit) = bound.clone().try_acquire_owned() else { return };
        let finish = async move {
            let _ = timeout!(MEASURE_MAX, attempt).await;
            drop(permit);
        };
        self.env.spawn.spawn("peer latency", Box::pin(finish));
    }
}

/// A connection that carries large messages may be silent for longer, as long as the peer responds on the urgent one:
/// until the next progress frame is overdue or, if the peer sends none, until the messages must have drained.
fn is_dead(path: &Path, line: Line, silence: &Silence) -> bool {
    let (reply, draining) = (path.reply_slack(), path.backlog().min(silence.draining));
    let slack = match line {
        Line::Urgent => reply,
        _ if path.lost_since(silence.since) => path.heartbeat_slack(),
        _ if path.reports_progress() => reply + draining.min(QUEUE_DELAY_MAX.saturating_sub(reply)),
        _ => reply + draining,
    };
    let dead = silence.length >= DEAD_AFTER + path.connect_slack() + slack;
    if dead && line == Line::Urgent {
        path.lost();
    }
    dead
}

/// Why a dial failed. A request that fails with this cause was never sent: the transport reports a failed dial only
/// to the request that caused it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("{0}")]
    Connect(io::Error),
    #[error("{0}")]
    Handshake(weir_auth::Error),
    #[error("the peer handshake timed out")]
    HandshakeTimeout,
    #[error("the cluster map has no key for the node")]
    NoKey,
}

impl DialError {
    /// Looks for one in the chain of causes.
    pub(crate) fn find<'e>(error: &'e (dyn std::error::Error + 'static)) -> Option<&'e DialError> {
        std::iter::successors(Some(error), |error| error.source())
            .find_map(|error| error.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref())
    }

    pub(crate) fn to_error(&self, peer: String) -> Error {
        use weir_auth::Error::{NoSharedCredential, NotMember, OldRelease, Removed, Unprotected};
        let reason = self.to_string();
        match self {
            Self::Handshake(Removed) => Error::Removed,
            Self::Handshake(NoSharedCredential | NotMember | OldRelease | Unprotected) => {
                Error::Refused { peer, reason }
            }
            _ => Error::NotConnected { peer, reason },
        }
    }
}

pub(crate) struct Connection {
    pub(crate) channel: Channel,
    pub(crate) callee: Callee,
    pub(crate) shared: Arc<SharedCalls>,
    pub(super) line: Line,
    pub(super) made: Instant,
    dialer: Dialer,
    last_read: Arc<Mutex<Instant>>,
    trips: Mutex<Trips>,
}

impl Connection {
    pub(crate) fn path(&self) -> &Arc<Path> {
        &self.dialer.path
    }

    /// Whether new calls should use a new connection.
    pub(crate) fn is_suspect(&self) -> bool {
        let due = self.trips.lock().reply_due();
        due.is_some_and(|due| Instant::now() >= due + self.slack())
    }

    /// How long a small request may wait for its reply before slack is added.
    pub(crate) fn patience(&self) -> Duration {
        self.trips.lock().patience()
    }

    fn slack(&self) -> Duration {
        self.path().reply_slack() + self.dial_slack()
    }

    fn dial_slack(&self) -> Duration {
        let dialing = !self.trips.lock().established;
        if dialing { self.path().connect_slack() } else { Duration::ZERO }
    }

    /// Runs a call that takes one round trip, and uses it to measure the path and to check the connection.
    pub(crate) async fn round_trip<T: Send + 'static>(
        self: &Arc<Self>,
        base: Duration,
        call: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, Error> {
        let (this, began) = (self.clone(), Instant::now());
        let established = self.trips.lock().began(began);
        let mut call = Box::pin(async move {
            let result = call.await;
            let replied = !matches!(
                result,
                Err(Error::NotConnected { .. }
                    | Error::Unreachable { .. }
                    | Error::Refused { .. }
                    | Error::Removed)
            );
            this.trips.lock().ended(replied);
            if replied && this.line == Line::Urgent {
                if established { this.path().replied(began) } else { this.path().replied_after_dial(began) }
            }
            result
        });
        let slack = || self.path().reply_slack_since(began) + self.dial_slack();
        within(base, slack, &mut call).await.unwrap_or_else(|| {
            if self.line == Line::Urgent {
                self.path().timed_out(began);
                self.dialer.finish_in_background(&self.dialer.late_replies, call);
            }
            Err(self.timed_out(began))
        })
    }

    /// Runs a call that sends `bytes` and waits for the peer to do some work. Except on the urgent connection,
    /// `base` counts only the time in which nothing arrives from the peer.
    pub(crate) async fn call<T>(
        &self,
        base: Duration,
        bytes: usize,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let (_sending, began) = (self.path().sending(bytes), Instant::now());
        let slack = || {
            let mut responsive_for = self.last_read.lock().saturating_duration_since(began);
            if self.path().local.queue_delay().is_zero() {
                // No reply is arriving. Pings alone do not keep a call to a stuck peer open forever.
                responsive_for = responsive_for.min(window_time() + transfer_time(bytes));
            }
            match self.line {
                Line::Urgent => self.slack(),
                _ => self.slack() + self.path().backlog() + responsive_for,
            }
        };
        within(base, slack, call).await.unwrap_or_else(|| Err(self.timed_out(began)))
    }

    fn timed_out(&self, began: Instant) -> Error {
        Error::Timeout { peer: self.path().name().to_owned(), millis: began.elapsed().as_millis() as u64 }
    }
}

/// The state of a connection as seen by calls that take one round trip.
#[derive(Debug, Default)]
struct Trips {
    /// The last such call got a reply.
    established: bool,
    /// When the oldest call since then began. It counts even if its caller has given up.
    waiting_since: Option<Instant>,
}

impl Trips {
    /// Returns whether the connection is known to be established.
    fn began(&mut self, now: Instant) -> bool {
        self.waiting_since.get_or_insert(now);
        self.established
    }

    /// A connection that reported an error is dialed again by the next call, so it is not suspect either.
    fn ended(&mut self, replied: bool) {
        *self = Self { established: replied, waiting_since: None };
    }

    fn patience(&self) -> Duration {
        if self.established { SUSPECT_AFTER } else { SUSPECT_NEW_AFTER }
    }

    fn reply_due(&self) -> Option<Instant> {
        self.waiting_since.map(|since| since + self.patience())
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[test]
    fn a_reply_is_due_from_the_oldest_unanswered_call() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut trips = Trips::default();
        trips.began(at(0));
        assert_eq!(trips.reply_due(), Some(at(1000)), "it may still be dialing");
        trips.ended(true);
        assert_eq!(trips.reply_due(), None);
        for ms in [60_000, 60_120, 60_240] {
            trips.began(at(ms));
        }
        assert_eq!(trips.reply_due(), Some(at(60_250)));
        trips.ended(false);
        assert_eq!(trips.reply_due(), None);
    }

    #[test]
    fn a_large_message_may_drain_only_while_the_peer_responds_to_small_ones() {
        let path = Path::new("2".into(), Arc::default());
        let silence =
            Silence { since: Instant::now(), length: Duration::from_secs(10), draining: window_time() };
        assert!(is_dead(&path, Line::Bulk, &silence));
        let _sending = path.sending(8 << 20);
        assert!(!is_dead(&path, Line::Bulk, &silence));
        assert!(is_dead(&path, Line::Urgent, &silence));
        assert!(is_dead(&path, Line::Bulk, &silence));
    }

    #[test]
    fn no_backlog_excuses_a_long_silence_of_a_peer_that_reports_progress() {
        let path = Path::new("2".into(), Arc::default());
        path.set_reports_progress(true);
        let _sending = path.sending(512 << 20);
        let silence = |seconds| Silence {
            since: Instant::now(),
            length: Duration::from_secs(seconds),
            draining: window_time(),
        };
        for line in [Line::Bulk, Line::Work, Line::Snapshot, Line::Urgent] {
            assert!(!is_dead(&path, line, &silence(6)), "{line:?}");
            assert!(is_dead(&path, line, &silence(7)), "{line:?}");
        }
    }

    /// How long a connection that receives nothing stays open, with `first` bytes in flight and 100 KB more per second.
    async fn open_for(first: usize) -> Duration {
        let net = Env::system().net;
        let peer = net.bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let stream = net.connect(&peer.local_addr().unwrap().to_string()).await.unwrap();
        let (path, began) = (Path::new("2".into(), Arc::default()), Instant::now());
        let (role, measured) = (Role::Data(path.clone()), path.clone());
        let is_dead = move |silence: &Silence| is_dead(&measured, Line::Bulk, silence);
        let mut stream = Watched::new(stream, Arc::new(Mutex::new(began)), role, is_dead, || true);
        let mut in_flight = vec![path.sending(first)];
        while timeout(Duration::from_millis(100), stream.read_u8()).await.is_err() {
            in_flight.push(path.sending(10_000));
            path.wrote(Instant::now());
        }
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn steady_writes_do_not_keep_a_dead_connection_open() {
        // Only the writes before the first ping may delay its reply.
        assert!(open_for(0).await < window_time() / 10);
        assert!(open_for(1 << 20).await > transfer_time(1 << 20), "a large message may still be draining");
    }
}
