//! Sends a snapshot to a follower that is too far behind to catch up from the log.
//!
//! The leader first identifies the snapshot, and the follower replies with how many bytes of that snapshot it already
//! has. An interrupted transfer therefore resumes where it stopped, even after the follower restarts. Each piece
//! carries a checksum. The last step makes the follower install the snapshot.
//!
//! Several pieces are in flight at once. A receiver that cannot reorder them ignores an early piece and names the
//! offset it wants; the sender then repeats that piece and continues one at a time.
//!
//! A linked snapshot is followed by the records that the receiver asks for; see `linked_receiver.rs`.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use openraft::StorageError;
use openraft::errors::{NetworkError, StreamingError};
use openraft::raft::SnapshotResponse;
use serde::{Deserialize, Serialize};
use weir_env::mark;
use weir_env::time::{Instant, sleep, sleep_until};
use weir_store::{BlockAddress, Error, GroupId, RecordReader, SnapshotReader};

use crate::planted;
use crate::protocol::types::{TypeConfig, Vote};
use crate::protocol::wire;
use crate::replication::pins::LogPin;
use crate::replication::throttle::Throttle;
use crate::snapshot::file::{Label, Origin, SnapshotFile};
use crate::transport::grpc::method;
use crate::transport::peers::rpc_error;
use crate::{NodeId, Peers};

/// A transfer or an installation is given up after this long without progress.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The call that installs has no timeout of its own; probes watch its progress.
const UNLIMITED: Duration = Duration::from_secs(365 * 86_400);
/// How long the receiver may take to find the records that it lacks. That takes about a minute per terabyte.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(1800);
const PROBE_EVERY: Duration = Duration::from_secs(2);
/// An empty piece at this offset asks how many bytes the receiver has installed.
pub(crate) const PROBE_OFFSET: u64 = u64::MAX;
/// The status message for a piece that belongs to no transfer. It is part of the protocol: older receivers, which do
/// not know probes, reply to a probe with it.
pub(crate) const NO_TRANSFER: &str = "no such transfer";
/// Most pieces in flight: 8 MiB.
const WINDOW_MAX: usize = 32;
/// The window shrinks when a piece takes this much longer than the fastest one: it is only filling queues.
const QUEUE_DELAY_MAX: Duration = Duration::from_millis(100);
/// Throttled pieces are scheduled only this far ahead, so that a new rate takes effect soon.
const THROTTLED_AHEAD_MAX: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
pub(crate) enum Step {
    /// Names the snapshot.
    Begin(Label),
    /// One piece, whose bytes follow this header.
    Piece { offset: u64, crc32c: u32 },
    /// Installs the snapshot, which has this many bytes in total.
    Install { bytes: u64 },
    /// Names a linked snapshot. This and the next step need format level 5.
    BeginLinked(Label),
    /// The snapshot itself is complete. Asks for the records that the receiver needs, from this position in their list on.
    Wanted { from: u64 },
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Header {
    #[serde(with = "crate::protocol::wire::mirror")]
    pub(crate) vote: Vote,
    pub(crate) origin: Origin,
    pub(crate) step: Step,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    /// The offset at which the sender should continue.
    Next(u64),
    /// The snapshot is installed, or the vote was too old for it.
    Installed(#[serde(with = "crate::protocol::wire::mirror")] SnapshotResponse<TypeConfig>),
    /// The next part of the list of records; empty after its end.
    Wanted(Vec<BlockAddress>),
}

fn encode(header: &Header, data: &[u8]) -> Bytes {
    let header = wire::to_bytes(header);
    let mut out = BytesMut::with_capacity(4 + header.len() + data.len());
    out.put_u32_le(header.len() as u32);
    out.put_slice(&header);
    out.put_slice(data);
    out.freeze()
}

pub(crate) fn decode(mut message: Bytes) -> Result<(Header, Bytes), wire::DecodeError> {
    if message.len() < 4 {
        return Err(wire::DecodeError::Short);
    }
    let length = message.get_u32_le() as usize;
    if message.len() < length {
        return Err(wire::DecodeError::Short);
    }
    let header = message.split_to(length);
    Ok((wire::from_bytes("snapshot header", &header)?, message))
}

fn unreadable(error: Error) -> StreamingError<TypeConfig> {
    match error {
        Error::Corrupt { .. } | Error::Version { .. } => {
            StreamingError::StorageError(StorageError::from_io_error(
                openraft::ErrorSubject::Snapshot(None),
                openraft::ErrorVerb::Read,
                std::io::Error::other(error),
            ))
        }
        // A newer snapshot may have replaced this one. openraft then fetches the newest and tries again.
        other => NetworkError::new(&other).into(),
    }
}

type Failure = StreamingError<TypeConfig>;

fn unexpected(answer: &Answer) -> Failure {
    NetworkError::from_string(format!("unexpected reply in a snapshot transfer: {answer:?}")).into()
}

struct Transfer<'p> {
    peers: &'p Peers,
    group: GroupId,
    to: NodeId,
    vote: Vote,
    file: SnapshotFile,
    pin: Option<&'p LogPin>,
    throttle: &'p Throttle,
}

/// The source of the pieces.
enum Pieces {
    Snapshot(SnapshotReader),
    Records(RecordReader),
}

impl Pieces {
    async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        match self {
            Pieces::Snapshot(reader) => reader.next_chunk().await.map_err(unreadable),
            // A damaged record is repaired, and a new snapshot taken.
            Pieces::Records(reader) => {
                reader.next_chunk().await.map_err(|error| NetworkError::new(&error).into())
            }
        }
    }
}

/// A piece and the receiver's reply to it.
struct Sent {
    offset: u64,
    data: Bytes,
    stored: bool,
    took: Duration,
}

impl Transfer<'_> {
    /// Retains the log after the snapshot for the follower.
    fn renew_pin(&self) {
        if let Some(pin) = self.pin {
            pin.transferring(self.file.index());
        }
    }

    async fn call(&self, step: Step, data: &[u8], timeout: Duration) -> Result<Bytes, crate::Error> {
        let message = encode(&Header { vote: self.vote, origin: self.file.label.origin, step }, data);
        self.peers.group_call(self.to, self.group, method::SNAPSHOT, message, timeout).await
    }

    async fn step(&self, step: Step, data: &[u8], timeout: Duration) -> Result<Answer, Failure> {
        let answer = self.call(step, data, timeout).await.map_err(rpc_error)?;
        self.renew_pin();
        wire::from_bytes("snapshot reply", &answer).map_err(|error| NetworkError::new(&error).into())
    }

    async fn send_piece(&self, offset: u64, data: Bytes) -> Result<Sent, Failure> {
        let started = Instant::now();
        match self.step(Step::Piece { offset, crc32c: crc32c::crc32c(&data) }, &data, STALL_TIMEOUT).await? {
            Answer::Next(next) => {
                Ok(Sent { stored: next >= offset + data.len() as u64, offset, data, took: started.elapsed() })
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Sends the snapshot and its records from `offset` on, and returns their total length.
    async fn send_from(&self, mut offset: u64) -> Result<u64, Failure> {
        if offset < self.file.bytes() {
            let mut reader = self.file.open().await.map_err(unreadable)?;
            reader.skip_to(offset).await.map_err(unreadable)?;
            offset = self.send_pieces(Pieces::Snapshot(reader), offset).await?;
        }
        if self.file.files.is_empty() {
            return Ok(offset);
        }
        let wanted = self.wanted().await?;
        let bytes: u64 = wanted.iter().map(|address| u64::from(address.len)).sum();
        mark!("snapshot is sent as missing blocks");
        tracing::info!(group = %self.group, to = self.to, bytes, "sending the blocks that the follower lacks");
        let reader = self.file.read_records(wanted, offset - self.file.bytes());
        self.send_pieces(Pieces::Records(reader), offset).await
    }

    async fn wanted(&self) -> Result<Vec<BlockAddress>, Failure> {
        let mut all = Vec::new();
        loop {
            let keep_pin = async {
                loop {
                    sleep(PROBE_EVERY).await;
                    self.renew_pin();
                }
            };
            let answer = tokio::select! {
                biased;
                answer = self.step(Step::Wanted { from: all.len() as u64 }, &[], COMPARE_TIMEOUT) => answer?,
                never = keep_pin => never,
            };
            match answer {
                Answer::Wanted(page) if page.is_empty() => return Ok(all),
                Answer::Wanted(page) => all.extend(page),
                other => return Err(unexpected(&other)),
            }
        }
    }

    /// Sends all pieces, of which the first is at `offset`, and returns the offset after the last.
    async fn send_pieces(&self, mut pieces: Pieces, mut offset: u64) -> Result<u64, Failure> {
        let mut in_flight = FuturesOrdered::new();
        let mut window_max = planted::snapshot_window_max(WINDOW_MAX);
        let (mut window, mut fastest) = (1, Duration::MAX);
        loop {
            while in_flight.len() < window
                && let Some(data) = pieces.next().await?
            {
                let start = offset;
                offset += data.len() as u64;
                let due = self.throttle.reserve(data.len() as u64);
                in_flight.push_back(async move {
                    if let Some(due) = due {
                        sleep_until(due).await;
                    }
                    self.send_piece(start, data).await
                });
                if due.is_some_and(|due| due > Instant::now() + THROTTLED_AHEAD_MAX) {
                    window = in_flight.len() - 1;
                }
            }
            let Some(sent) = in_flight.next().await.transpose()? else { return Ok(offset) };
            if !sent.stored {
                window_max = 1;
                if !self.send_piece(sent.offset, sent.data).await?.stored {
                    mark!("follower lost a part of a snapshot");
                    return Err(NetworkError::from_string("the follower lost a part of the snapshot").into());
                }
            }
            fastest = fastest.min(sent.took);
            let queueing = sent.took > fastest + QUEUE_DELAY_MAX;
            window = if queueing { window.saturating_sub(1) } else { window + 1 }.clamp(1, window_max);
        }
    }

    /// Returns when an installation has stopped making progress.
    async fn install_stalled(&self) {
        let (mut last_reply, mut progressed) = (Bytes::new(), Instant::now());
        while progressed.elapsed() < STALL_TIMEOUT {
            sleep(PROBE_EVERY).await;
            let probe = Step::Piece { offset: PROBE_OFFSET, crc32c: crc32c::crc32c(&[]) };
            match self.call(probe, &[], STALL_TIMEOUT).await {
                Ok(reply) if reply != last_reply => last_reply = reply,
                // An older receiver cannot report its progress, but this reply shows that it is alive.
                Err(crate::Error::Remote { reason, .. }) if reason == NO_TRANSFER => {}
                _ => continue,
            }
            progressed = Instant::now();
            self.renew_pin();
        }
    }
}

/// Sends a snapshot and returns once the follower has installed it.
pub(crate) async fn send(
    peers: &Peers,
    group: GroupId,
    to: NodeId,
    vote: Vote,
    file: SnapshotFile,
    pin: Option<&LogPin>,
    throttle: &Throttle,
) -> Result<SnapshotResponse<TypeConfig>, Failure> {
    let transfer = Transfer { peers, group, to, vote, file, pin, throttle };
    let begin = if transfer.file.files.is_empty() { Step::Begin } else { Step::BeginLinked };
    let offset = match transfer.step(begin(transfer.file.label.clone()), &[], STALL_TIMEOUT).await? {
        Answer::Next(offset) => offset,
        Answer::Installed(response) => return Ok(response),
        other => return Err(unexpected(&other)),
    };
    mark!("snapshot is sent whole");
    tracing::info!(%group, to, from = offset, bytes = transfer.file.bytes(), "sending a snapshot");
    let bytes = Box::pin(transfer.send_from(offset)).await?;
    tokio::select! {
        biased;
        answer = transfer.step(Step::Install { bytes }, &[], UNLIMITED) => match answer? {
            Answer::Installed(response) => Ok(response),
            other => Err(unexpected(&other)),
        },
        () = Box::pin(transfer.install_stalled()) => {
            Err(NetworkError::from_string("snapshot installation on the follower has stalled").into())
        }
    }
}
