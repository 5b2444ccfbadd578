//! Receives one server's replication stream in the background.
//!
//! The stream goes to disk as fast as it arrives, because Redis disconnects a replica that reads too slowly.

use super::server::{Primaries, SILENCE_MAX, Server, Wire};
use super::spool::Spool;
use super::sync::{self, Position, out_of_sync};
use crate::terminal::note;
use anyhow::{Result, ensure};
use bytes::BytesMut;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use weir_env::Env;
use weir_env::time::{Instant, sleep};
use weir_stream::key_slot;

/// How often the server's offset is sampled, which is the precision of the lag and of a command's time.
pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// Beyond this many unapplied samples, every second one is dropped.
const SAMPLES_MAX: usize = 1 << 16;
const SPOOL_BYTES_MAX: u64 = 16 << 30;
/// After this long without a connection, the stream is given up for a new full sync.
const RECONNECT_FOR: Duration = Duration::from_secs(60);
/// Likewise in a cluster, where another node may have taken over.
const RECONNECT_IN_CLUSTER_FOR: Duration = Duration::from_secs(15);
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);

/// Shared by the receiver, the sampler and the follower.
pub(super) struct Feed {
    pub(super) server: Server,
    pub(super) origin: Origin,
    state: Mutex<State>,
    /// The offset up to which the cluster has the stream. It is what the server is told.
    applied: watch::Sender<u64>,
    /// Notified when bytes arrive.
    arrivals: Arc<Notify>,
    env: Env,
}

#[derive(Default)]
struct State {
    spool: Spool,
    /// The end of what has arrived.
    received: Option<Position>,
    /// Rising offsets that have not been applied, each with the time at which the server was first seen there.
    samples: VecDeque<(u64, u64)>,
}

/// A server as it was at its full sync.
pub(super) struct Origin {
    /// `None` outside a cluster.
    slots: Option<Vec<(u64, u64)>>,
    /// Changes when it restarts.
    pub(super) run_id: String,
    /// It is known to have loaded no key from its disk or from another server.
    pub(super) started_empty: bool,
}

impl Origin {
    pub(super) async fn of(server: &Server, primaries: Option<&Primaries>) -> Result<Origin> {
        let info = server.connect().await?.info("default").await?;
        let empty = [
            ("rdb_last_load_keys_loaded", "0"),
            ("aof_enabled", "0"),
            ("second_repl_offset", "-1"),
            ("role", "master"),
        ];
        Ok(Origin {
            slots: primaries.and_then(|primaries| primaries.get(&server.address).cloned()),
            run_id: info.get("run_id").unwrap_or_default().to_owned(),
            started_empty: empty.iter().all(|(name, value)| info.get(name) == Some(value)),
        })
    }

    pub(super) fn serves(&self, key: &[u8]) -> bool {
        self.slots.as_ref().is_none_or(|ranges| {
            let slot = u64::from(key_slot(key).0);
            ranges.iter().any(|(first, last)| (*first..=*last).contains(&slot))
        })
    }
}

/// How far the cluster is behind.
#[derive(Default, Clone, Copy)]
pub(super) struct Lag {
    pub(super) bytes: u64,
    pub(super) time: Duration,
}

impl Feed {
    pub(super) fn new(server: Server, origin: Origin, arrivals: Arc<Notify>) -> Arc<Feed> {
        let (state, applied) = (Mutex::default(), watch::Sender::new(0));
        Arc::new(Feed { server, origin, state, applied, arrivals, env: Env::system() })
    }

    /// Samples the server's offset until it is dropped.
    pub(super) async fn sample(self: Arc<Self>) -> Result<()> {
        loop {
            // The receiver reports a server that cannot be reached.
            if let Ok(mut wire) = self.server.connect().await {
                while let Ok(position) = position_of(&mut wire).await {
                    self.add_sample(position.offset);
                    sleep(SAMPLE_INTERVAL).await;
                }
            }
            sleep(RECONNECT_PAUSE).await;
        }
    }

    /// Receives the stream that follows `position`, and resumes it after a broken connection. Returns only an error.
    pub(super) fn receive(
        self: Arc<Self>,
        mut wire: Wire,
        mut position: Position,
    ) -> impl Future<Output = Result<()>> {
        self.applied.send_replace(position.offset);
        self.state.lock().received = Some(position.clone());
        async move {
            loop {
                let broken = self.keep_reading(&mut wire, &mut position).await?;
                drop(wire);
                note(&format!("reconnecting: {broken}"));
                wire = self.reconnect(&mut position).await?;
                self.state.lock().received = Some(position.clone());
                note(&format!("resumed the stream of {} after a broken connection", self.server.address));
            }
        }
    }

    /// Moves up to `bytes_max` bytes of the stream to `out`, and returns their number.
    pub(super) fn take(&self, out: &mut BytesMut, bytes_max: usize) -> Result<usize> {
        self.state.lock().spool.pop(out, bytes_max)
    }

    /// About when the server ran the command that ends at `offset`, in Unix milliseconds.
    pub(super) fn time_of(&self, offset: u64) -> u64 {
        let samples = &self.state.lock().samples;
        let sample = samples.get(samples.partition_point(|(sampled, _)| *sampled < offset));
        sample.map_or_else(|| self.env.clock.wall_ms(), |(_, time_ms)| *time_ms)
    }

    pub(super) fn replication_id(&self) -> Option<String> {
        self.state.lock().received.as_ref().map(|position| position.replication_id.clone())
    }

    pub(super) fn applied(&self) -> u64 {
        *self.applied.borrow()
    }

    pub(super) fn acknowledge(&self, offset: u64) {
        self.applied.send_if_modified(|applied| std::mem::replace(applied, offset) != offset);
        let samples = &mut self.state.lock().samples;
        samples.drain(..samples.partition_point(|(sampled, _)| *sampled <= offset));
    }

    pub(super) fn lag(&self) -> Lag {
        let (state, applied) = (self.state.lock(), self.applied());
        let received = state.received.as_ref().map_or(0, |position| position.offset);
        let end = state.samples.back().map_or(0, |(offset, _)| *offset).max(received);
        let oldest = state.samples.iter().find(|(offset, _)| *offset > applied);
        let time_ms = oldest.map_or(0, |(_, time_ms)| self.env.clock.wall_ms().saturating_sub(*time_ms));
        Lag { bytes: end.saturating_sub(applied), time: Duration::from_millis(time_ms) }
    }

    /// Asks the server where its stream ends now.
    pub(super) async fn end(&self) -> Result<Position> {
        position_of(&mut self.server.connect().await?).await
    }

    /// Whether everything up to `end` has been applied. After a restart, the server's offsets mean something else.
    pub(super) fn has_reached(&self, end: &Position) -> bool {
        let received = &self.state.lock().received;
        self.applied() >= end.offset
            && received.as_ref().is_some_and(|at| at.replication_id == end.replication_id)
    }

    fn add_sample(&self, offset: u64) {
        let samples = &mut self.state.lock().samples;
        if offset > samples.back().map_or_else(|| self.applied(), |(last, _)| *last) {
            if samples.len() >= SAMPLES_MAX {
                *samples = samples.iter().copied().step_by(2).collect();
            }
            samples.push_back((offset, self.env.clock.wall_ms()));
        }
    }

    /// Returns why the connection broke, or an error that reconnecting would not cure.
    async fn keep_reading(&self, wire: &mut Wire, position: &mut Position) -> Result<anyhow::Error> {
        let (mut applied, mut heard, mut acknowledged) =
            (self.applied.subscribe(), Instant::now(), None::<Instant>);
        loop {
            if !wire.resp.input.is_empty() {
                self.store(&wire.resp.input, position)?;
                wire.resp.input.clear();
                heard = Instant::now();
            } else if heard.elapsed() > SILENCE_MAX {
                return Ok(wire.silent());
            }
            // The server waits for the first acknowledgment before it sends the stream, and may miss an early one.
            if acknowledged.is_none_or(|at| at.elapsed() >= SAMPLE_INTERVAL) {
                acknowledged = Some(Instant::now());
                let offset = applied.borrow_and_update().to_string();
                if let Err(error) = wire.send(&["REPLCONF", "ACK", &offset]).await {
                    return Ok(error);
                }
            }
            tokio::select! {
                filled = wire.fill() => if let Err(error) = filled { return Ok(error) },
                _ = applied.changed() => acknowledged = None,
                () = sleep(SAMPLE_INTERVAL) => {}
            }
        }
    }

    fn store(&self, bytes: &[u8], position: &mut Position) -> Result<()> {
        let mut state = self.state.lock();
        ensure!(
            state.spool.len() < SPOOL_BYTES_MAX,
            "the import is {} GiB behind {}: run it again when the source has fewer writes",
            SPOOL_BYTES_MAX >> 30,
            self.server.address
        );
        state.spool.push(bytes)?;
        position.offset += bytes.len() as u64;
        state.received = Some(position.clone());
        self.arrivals.notify_one();
        Ok(())
    }

    async fn reconnect(&self, position: &mut Position) -> Result<Wire> {
        let (address, since) = (&self.server.address, Instant::now());
        let patience = if self.origin.slots.is_some() { RECONNECT_IN_CLUSTER_FOR } else { RECONNECT_FOR };
        loop {
            match sync::resume(&self.server, position).await {
                Ok(Some(wire)) => return Ok(wire),
                Ok(None) => {
                    return Err(out_of_sync(format!(
                        "the source {address} cannot resume its stream, because it restarted or its repl-backlog-size is \
                     too small"
                    )));
                }
                Err(error) if since.elapsed() > patience => return Err(out_of_sync(error)),
                Err(_) => sleep(RECONNECT_PAUSE).await,
            }
        }
    }
}

async fn position_of(wire: &mut Wire) -> Result<Position> {
    let info = wire.info("replication").await?;
    let replication_id = info.get("master_replid").unwrap_or_default().to_owned();
    Ok(Position { replication_id, offset: info.number("master_repl_offset")? })
}
