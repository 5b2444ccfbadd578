//! The cluster that keys move into or out of.

use super::link::{Link, Prefer, REQUEST_TIMEOUT, Request, Route, address_of};
use crate::connection::Connector;
use crate::endpoint::Endpoint;
use crate::read_only::NotPrimary;
use crate::session::{POLL, Session};
use crate::terminal::key_name_in;
use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use clap::ArgMatches;
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use weir_admin::{StandbyRole, Status};
use weir_client::FromValue;
use weir_cluster::level::{Feature, Level};
use weir_env::time::{Instant, sleep, timeout};
use weir_migration::export::partition_all_slots;
use weir_resp::Value;
use weir_stream::transfer::{Fragment, SlotSet};
use weir_stream::{Database, SLOT_COUNT, Slot, SlotRange};

/// After this long, what is still open is left to the cluster's idle timeouts.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a command that writes waits for the result of a switchover.
const SWITCHOVER_WAIT_MAX: Duration = Duration::from_secs(15);

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Target(Arc<Inner>);

struct Inner {
    route: Arc<Route>,
    level: Level,
    shards: Vec<u32>,
    /// For requests that belong to no shard.
    link: tokio::sync::Mutex<Link>,
    /// The commands that end the open loads and exports.
    cleanups: Mutex<BTreeSet<String>>,
    /// Gets the next interruption, in place of [`Target::guard`].
    claim: Mutex<Option<oneshot::Sender<()>>>,
    /// What an interruption leaves behind, and what to do about it.
    aftermath: Mutex<Option<&'static str>>,
}

/// Which shard serves each slot.
pub(super) struct Layout {
    lanes: Vec<u16>,
    level: Level,
}

impl Target {
    pub(crate) async fn connect(matches: &ArgMatches) -> Result<Target> {
        let status = Session::new(matches)?.status().await?;
        Target::new(Endpoint::from_flags(matches)?, status)
    }

    /// `status` is the reply of the node at `endpoint`.
    pub(crate) fn new(endpoint: Endpoint, status: Status) -> Result<Target> {
        Level(status.level).require(Feature::DataMovement).map_err(anyhow::Error::msg)?;
        let connector = Connector::new(endpoint)?;
        let mut addresses = vec![connector.endpoint.address.clone()];
        addresses.extend(status.nodes.iter().map(|node| address_of(&connector, node).clone()));
        let route = Arc::new(Route {
            connector,
            cluster_id: status.cluster_id,
            addresses,
            saw_read_only: false.into(),
        });
        Ok(Target(Arc::new(Inner {
            link: Link::new(route.clone(), Prefer::Any).into(),
            route,
            level: Level(status.level),
            shards: status.shards.iter().filter_map(|group| group.shard).collect(),
            cleanups: Mutex::default(),
            claim: Mutex::default(),
            aftermath: Mutex::default(),
        })))
    }

    pub(crate) fn cluster_id(&self) -> &str {
        &self.0.route.cluster_id
    }

    pub(crate) fn level(&self) -> Level {
        self.0.level
    }

    pub(super) async fn status(&self) -> Result<Status> {
        Ok(serde_json::from_slice(&typed::<Bytes>(self.call(&["WEIR", "STATUS"]).await?)?)?)
    }

    /// Fails if the cluster is not the primary of its pair, once a switchover in progress has ended.
    pub(crate) async fn ensure_primary(&self) -> Result<()> {
        let began = Instant::now();
        loop {
            let status = self.status().await?;
            if let Some(cause) = NotPrimary::of(&status) {
                return Err(cause.into());
            }
            let is_switching = status.standby.is_some_and(|pair| {
                pair.role != StandbyRole::Detached && (pair.role != StandbyRole::Primary || !pair.settled)
            });
            if !is_switching || began.elapsed() > SWITCHOVER_WAIT_MAX {
                return Ok(());
            }
            sleep(POLL).await;
        }
    }

    /// After a `READONLY` reply, replaces `error` by the cause of that reply, if the cause is lasting.
    pub(crate) async fn explain_read_only(&self, error: anyhow::Error) -> anyhow::Error {
        if !self.0.route.saw_read_only.load(Ordering::Relaxed) {
            return error;
        }
        let cause = self.ensure_primary().await.err().filter(|cause| cause.is::<NotPrimary>());
        self.0.route.saw_read_only.store(false, Ordering::Relaxed);
        cause.unwrap_or(error)
    }

    /// Runs `work` until it returns or the process is interrupted, then ends the loads and exports that are still open.
    pub(crate) async fn guard<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let (mut interrupt, mut terminate) =
            (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        let mut work = Box::pin(async {
            match work.await {
                Err(error) => Err(self.explain_read_only(error).await),
                done => done,
            }
        });
        let result = loop {
            tokio::select! {
                result = &mut work => break result,
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            if self.0.claim.lock().take().is_none_or(|claim| claim.send(()).is_err()) {
                let aftermath = self.0.aftermath.lock().map(|text| format!("; {text}")).unwrap_or_default();
                break Err(anyhow!("interrupted before the command was complete{aftermath}"));
            }
        };
        drop(work);
        let open = self.0.cleanups.lock().clone();
        join_all(open.iter().map(|command| self.end(command))).await;
        result
    }

    /// The next Ctrl-C or SIGTERM completes the result instead of interrupting [`Target::guard`].
    pub(crate) fn claim_interrupt(&self) -> oneshot::Receiver<()> {
        let (claim, interrupted) = oneshot::channel();
        *self.0.claim.lock() = Some(claim);
        interrupted
    }

    /// Sends a command without keys that is safe to repeat.
    pub(crate) async fn call<A: AsRef<[u8]>>(&self, command: &[A]) -> Result<Value> {
        self.ask(&Request::new("", command.iter().map(AsRef::as_ref))).await
    }

    pub(crate) async fn key_count(&self) -> Result<u64> {
        let mut total = 0;
        for shard in self.shards() {
            total += self.keys_in(*shard).await?;
        }
        Ok(total)
    }

    /// The shards' numbers. A position in this list is called a lane.
    pub(super) fn shards(&self) -> &[u32] {
        &self.0.shards
    }

    pub(super) fn link(&self, prefer: Prefer) -> Link {
        Link::new(self.0.route.clone(), prefer)
    }

    pub(super) async fn ask(&self, request: &Request) -> Result<Value> {
        Ok(self.0.link.lock().await.call(request, REQUEST_TIMEOUT).await?)
    }

    pub(super) async fn keys_in(&self, shard: u32) -> Result<u64> {
        typed(self.ask(&Request::new(&format!("WEIR LOAD COUNT {shard}"), [])).await?)
    }

    pub(super) async fn layout(&self) -> Result<Layout> {
        let mut replies = Vec::new();
        for shard in self.shards() {
            replies.push(self.ask(&Request::new(&format!("WEIR LOAD SLOTS {shard}"), [])).await?);
        }
        Layout::of(replies, self.level())
    }

    /// Adds `aftermath` to the error of a later interruption.
    pub(super) fn explain_interruption(&self, aftermath: &'static str) {
        *self.0.aftermath.lock() = Some(aftermath);
    }

    /// Remembers the command that ends a load or an export.
    pub(super) fn end_later(&self, command: &str) {
        self.0.cleanups.lock().insert(command.to_owned());
    }

    /// Sends a command that was given to [`Target::end_later`]. Returns whether the cluster confirmed it.
    pub(super) async fn end(&self, command: &str) -> bool {
        let (mut link, request) = (self.link(Prefer::Any), Request::new(command, []));
        let ended = timeout(CLEANUP_TIMEOUT, link.call(&request, CLEANUP_TIMEOUT)).await;
        self.0.cleanups.lock().remove(command);
        matches!(ended, Ok(Ok(_)))
    }
}

impl Layout {
    /// Takes each shard's first and last slots, in the order of [`Target::shards`].
    pub(super) fn of(replies: Vec<Value>, level: Level) -> Result<Layout> {
        let (mut lanes, mut sets) = (vec![0; usize::from(SLOT_COUNT)], Vec::new());
        for (lane, reply) in (0..).zip(replies) {
            let mut ranges = Vec::new();
            for pair in typed::<Vec<u64>>(reply)?.as_chunks::<2>().0 {
                let (first, last) = (u16::try_from(pair[0])?, u16::try_from(pair[1])?);
                lanes.get_mut(first.into()..=last.into()).context("invalid slots in a reply")?.fill(lane);
                ranges.push(SlotRange { first: Slot(first), last: Slot(last) });
            }
            sets.push(SlotSet::new(ranges));
        }
        ensure!(
            partition_all_slots(sets),
            "a slot migration is running: wait until `weir status` no longer shows it, then run the command again"
        );
        Ok(Layout { lanes, level })
    }

    /// Fails if the cluster's format level lacks the fragment's database or a part of its state.
    pub(super) fn require(&self, fragment: &Fragment) -> Result<()> {
        let database = fragment.database();
        if database != Database::ZERO {
            let required = self.level.require(Feature::Databases);
            required.map_err(|why| anyhow!("the source has keys in database {database}: {why}"))?;
        }
        let required = self.level.require_format(fragment.format());
        required.map_err(|why| anyhow!("cannot load the key {}: {why}", key_name_in(database, &fragment.key)))
    }

    pub(super) fn lane_of(&self, database: Database, key: &[u8]) -> usize {
        self.lanes[usize::from(database.slot_of(key).0)].into()
    }
}

pub(super) fn typed<T: FromValue>(value: Value) -> Result<T> {
    T::from_value(value).map_err(|_| anyhow!("unexpected reply: use the same version of weir as the cluster"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_stream::transfer::Change;

    #[test]
    fn a_key_needs_the_level_of_its_state() {
        let fragment = Fragment { key: "q".into(), changes: vec![Change::Timers(Vec::new())] };
        let require = |level| Layout { lanes: Vec::new(), level: Level(level) }.require(&fragment);
        let error = require(5).unwrap_err().to_string();
        assert!(error.contains("the key q") && error.contains("weir upgrade finalize"), "{error}");
        assert!(require(6).is_ok());
    }
}
