//! Rollback detection. Every node keeps evidence of each peer's progress, and the peer checks itself against it.
//!
//! There are two kinds of evidence. A synced WAL position covers all groups and roles, but is up to one exchange old.
//! A follower's acknowledgement is exact, but only its leader has it. Both are proofs, so one peer is enough.
//!
//! Evidence travels in both the request and the reply, because a node may be unable to call its peers. A leader that
//! finds acknowledged entries missing sends a request at once.

mod evidence;
mod file;
mod history;
mod replicas;
#[cfg(test)]
mod tests;

use crate::integrity::codec;
use crate::planted;
use bytes::Bytes;
use evidence::{Evidence, Incarnation};
use file::Record;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use history::Mark;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;
use weir_cluster::Error;
use weir_cluster::identity::DataDir;
use weir_cluster::level::Feature;
use weir_cluster::local::Fence;
use weir_cluster::rpc::Rpc;
use weir_env::mark;
use weir_env::time::{Duration, MissedTickBehavior, interval, timeout};
use weir_env::{BoxFuture, Env};
use weir_raft::{NodeId, Peers, Registry};
use weir_store::{GroupId, LogPosition, Wal};

const EXCHANGE_INTERVAL: Duration = Duration::from_millis(500);
/// The limit on groups in the evidence about one peer. Above it, most groups are removed shards, so the
/// evidence for groups that do not run on this node is dropped.
const GROUPS_MAX: usize = 4096;
/// The timeout of a call to a peer.
const CALL_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a starting node waits for the calls of the peers that it cannot reach.
const CALLS_AWAITED_FOR: Duration = Duration::from_secs(1);
/// The pause between its own calls to them.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(200);
/// Evidence is written at most this often, and only if it has changed.
const SAVE_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
struct Request {
    /// The last mark that the caller has from the receiver. The receiver checks it before returning a new
    /// mark, so a rolled-back node cannot overwrite the evidence against itself.
    seen: Option<Mark>,
}

/// Releases up to 0.1.4 send and read only the request.
#[derive(Serialize, Deserialize)]
struct RequestWithEvidence {
    request: Request,
    /// The evidence that the caller has about the receiver.
    evidence: Evidence,
}

#[derive(Serialize, Deserialize)]
struct Reply {
    /// The evidence that the receiver has about the caller.
    evidence: Evidence,
    mark: Option<Mark>,
    /// The WAL group of each running replica, by Raft group, where the two differ.
    logs: BTreeMap<u32, u32>,
}

/// Exchanges evidence with all members, and fences this node if its data directory went back in time.
pub struct Witness {
    env: Env,
    dir: Arc<DataDir>,
    wal: Wal,
    peers: Peers,
    groups: Registry,
    stop: Box<dyn Fn(String) + Send + Sync>,
    run: u64,
    /// Whether the history on disk includes this run.
    run_stored: AtomicBool,
    record: Mutex<Record>,
    /// The replica that each peer is known to run, by peer and Raft group.
    incarnations: Mutex<BTreeMap<(NodeId, u32), Incarnation>>,
    /// The evidence from each peer's last call, until the running replicas are checked against it.
    received: watch::Sender<BTreeMap<NodeId, Evidence>>,
    /// The message for the operator, set once this node is fenced.
    fenced: OnceLock<String>,
}

impl Witness {
    /// Loads the evidence of a member. `stop` must end the node; it is called after the fence is stored.
    pub fn open(
        env: Env,
        dir: Arc<DataDir>,
        wal: Wal,
        peers: Peers,
        groups: Registry,
        stop: Box<dyn Fn(String) + Send + Sync>,
    ) -> Arc<Witness> {
        let identity = dir.read(|stored| stored.identity.clone());
        let mut record = Record::load(&*env.disk, dir.path(), identity.cluster_id(), &identity.id);
        let run = env.rng.u64();
        record.history.begin(Mark { run, position: wal.recovered_position() });
        Arc::new(Witness {
            env,
            dir,
            wal,
            peers,
            groups,
            stop,
            run,
            run_stored: AtomicBool::new(false),
            record: Mutex::new(record),
            incarnations: Mutex::default(),
            received: watch::Sender::default(),
            fenced: OnceLock::new(),
        })
    }

    /// Checks the stored replicas against the evidence of the peers in reach. Must finish before any group starts.
    ///
    /// # Errors
    /// The node is now fenced, or its snapshots cannot be read.
    pub fn check_start(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let hear = |peer| async move { Some((peer, self.hear_from(peer).await?)) };
            let mut answers =
                Vec::from_iter(join_all(self.members().into_keys().map(hear)).await.into_iter().flatten());
            answers.extend(self.received.borrow().clone());
            for (peer, evidence) in answers {
                for (group, seen) in evidence.acknowledged {
                    if replicas::stored_lost(&self.env, &self.dir, &self.wal, GroupId(group), seen).await? {
                        self.fence(peer, &replicas::describe(GroupId(group), seen));
                    }
                }
            }
            self.fenced.get().map_or(Ok(()), |message| Err(Error::Refused(message.clone())))
        })
    }

    /// Returns the evidence of `peer` if it answers. Otherwise waits for its call, as the link may work in only that
    /// direction. A vote would raise a replica's term, after which the evidence proves nothing.
    async fn hear_from(&self, peer: NodeId) -> Option<Evidence> {
        let ask = || async { Some(timeout!(CALL_TIMEOUT, self.ask(peer)).await.ok()??.evidence) };
        if let Some(evidence) = ask().await {
            return Some(evidence);
        }
        let mut received = self.received.subscribe();
        let wait = async {
            loop {
                let call = received.wait_for(|callers| callers.contains_key(&peer));
                let has_called = timeout!(ASK_AGAIN_AFTER, call).await.is_ok();
                // The peer may be starting too, and be waiting for this call.
                let answer = ask().await;
                if has_called || answer.is_some() {
                    return answer;
                }
            }
        };
        timeout!(CALLS_AWAITED_FOR, wait).await.ok()?
    }

    /// Exchanges and stores evidence until `closing` ends.
    pub fn run(self: Arc<Self>, closing: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::select! {
                biased;
                () = self.keep_saved(closing) => {}
                () = self.keep_exchanging() => {}
                () = self.keep_notifying_suspects() => {}
                () = self.keep_checking_received() => {}
            }
        })
    }

    /// Handles [`Rpc::Witness`] from a verified member. Never waits for a group, as callers measure the round trip.
    ///
    /// # Errors
    /// The request is malformed, or this node is fenced.
    pub fn serve(&self, from: NodeId, payload: &[u8]) -> Result<Bytes, String> {
        let Request { seen } = codec::decode(payload).map_err(|error| error.to_string())?;
        self.check_mark(from, seen);
        // Release 0.1.4 sends evidence only in a reply, so its call must not end the wait at start.
        if let Ok(RequestWithEvidence { evidence, .. }) = codec::decode(payload) {
            self.received.send_modify(|received| _ = received.insert(from, evidence));
        }
        if let Some(message) = self.fenced.get() {
            return Err(message.clone());
        }
        let mark = Mark { run: self.run, position: self.wal.synced_position() };
        let logs = self.groups.all().into_iter().map(|group| (group.id().0, group.wal_group().0));
        Ok(codec::encode(&Reply {
            evidence: self.collect(from),
            mark: self.run_stored.load(Ordering::Acquire).then_some(mark),
            logs: logs.filter(|(group, log)| group != log).collect(),
        }))
    }

    /// The names of the other members.
    fn members(&self) -> BTreeMap<NodeId, String> {
        self.dir.read(|stored| {
            let mut members: BTreeMap<_, _> =
                stored.local.contacts.iter().map(|contact| (contact.number, contact.name.clone())).collect();
            if members.is_empty() {
                let founders = stored.identity.founding.iter().flat_map(|founding| &founding.nodes);
                members.extend((1..).zip(founders.map(|founder| founder.member.name.clone())));
            }
            members.remove(&stored.identity.number());
            members
        })
    }

    /// Adds the latest acknowledgements of `peer` to its evidence, and returns that.
    fn collect(&self, peer: NodeId) -> Evidence {
        let (incarnations, mut record) = (self.incarnations.lock(), self.record.lock());
        let evidence = record.peers.entry(peer).or_default();
        if evidence.acknowledged.len() > GROUPS_MAX {
            evidence.acknowledged.retain(|id, _| self.groups.get(GroupId(*id)).is_some());
        }
        for group in self.groups.all() {
            let Some(entry) = group.acknowledged_by(peer) else { continue };
            let id = group.id().0;
            let replica = incarnations.get(&(peer, id)).copied().unwrap_or_else(|| Incarnation::first(id));
            evidence.record(id, replica, entry);
        }
        evidence.clone()
    }

    /// Runs one exchange per peer at a time, so that replies are in order and a silent peer delays no other.
    async fn keep_exchanging(&self) {
        let (mut running, mut busy) = (FuturesUnordered::new(), BTreeSet::new());
        let mut ticks = interval(EXCHANGE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                Some(peer) = running.next() => {
                    busy.remove(&peer);
                }
                _ = ticks.tick() => {
                    for peer in self.members().into_keys().filter(|peer| busy.insert(*peer)) {
                        running.push(async move {
                            self.exchange(peer).await;
                            peer
                        });
                    }
                }
            }
        }
    }

    /// Sends each suspect its evidence at once, so that it is fenced before it votes in another group.
    async fn keep_notifying_suspects(&self) {
        loop {
            let peer = self.peers.next_rollback_suspect().await;
            // If the call fails, the next refused append repeats it.
            self.call(peer, self.collect(peer)).await;
        }
    }

    async fn keep_checking_received(&self) {
        let mut received = self.received.subscribe();
        received.mark_changed();
        while received.changed().await.is_ok() {
            let mut latest = BTreeMap::new();
            self.received.send_if_modified(|received| {
                std::mem::swap(received, &mut latest);
                false
            });
            for (peer, evidence) in latest {
                self.check_running_replicas(peer, &evidence).await;
            }
        }
    }

    async fn check_running_replicas(&self, peer: NodeId, evidence: &Evidence) {
        for (&id, &seen) in &evidence.acknowledged {
            if let Some(group) = self.groups.get(GroupId(id))
                && replicas::running_lost(&group, seen).await
            {
                self.fence(peer, &replicas::describe(group.id(), seen));
            }
        }
    }

    async fn exchange(&self, peer: NodeId) {
        let Some(reply) = self.ask(peer).await else { return };
        self.check_running_replicas(peer, &reply.evidence).await;
        for (id, log) in reply.logs {
            let known = self.incarnations.lock().get(&(peer, id)).is_some_and(|known| known.log == log);
            if !known
                && let Some(group) = self.groups.get(GroupId(id))
                && let Some(own) = group.own_progress().await
            {
                let after = LogPosition::new(own.term, own.last_index);
                self.incarnations.lock().insert((peer, id), Incarnation { log, after });
            }
        }
    }

    /// Exchanges and checks marks. `None` if the peer is out of reach, fenced, or too old to know the call.
    async fn ask(&self, peer: NodeId) -> Option<Reply> {
        let evidence = self.collect(peer);
        let seen = evidence.mark;
        let reply = self.call(peer, evidence).await?;
        self.record.lock().peers.entry(peer).or_default().mark = reply.mark.or(seen);
        self.check_mark(peer, reply.evidence.mark);
        Some(reply)
    }

    async fn call(&self, peer: NodeId, evidence: Evidence) -> Option<Reply> {
        let request = RequestWithEvidence { request: Request { seen: evidence.mark }, evidence };
        let reply = self.peers.call(peer, Rpc::Witness.number(), codec::encode(&request), CALL_TIMEOUT);
        codec::decode(&reply.await.ok()?).ok()
    }

    fn check_mark(&self, peer: NodeId, seen: Option<Mark>) {
        let lost =
            seen.filter(|seen| self.record.lock().history.contradicts(*seen, self.wal.synced_position()));
        if let Some(Mark { position: (segment, offset), .. }) = lost {
            self.fence(peer, &format!("it sync WAL segment {segment} up to byte {offset}"));
        }
    }

    /// Fences this node and stops it. The function is not async, so that cancellation cannot leave the node
    /// half fenced.
    fn fence(&self, peer: NodeId, seen: &str) {
        if planted::skips_fencing() {
            return;
        }
        self.fenced.get_or_init(|| {
            // Unregister the groups first, so that peers get no more votes. Shut them down last, because a
            // stopped group makes the process exit.
            let groups: Vec<_> =
                self.groups.all().iter().filter_map(|g| self.groups.remove(g.id())).collect();
            let peer = self.members().remove(&peer).unwrap_or_else(|| format!("node {peer}"));
            let fence = Fence::RolledBack(format!("{peer} saw {seen}"));
            let message = self.dir.read(|stored| fence.message(&stored.identity.name));
            let stored = self.dir.update(|stored| {
                stored.local.fenced.get_or_insert(fence);
                // Release 0.1.0 would ignore the fence, so it must refuse the directory.
                stored.identity.set_level(stored.identity.level().max(Feature::Membership.level()));
            });
            if let Err(error) = stored {
                tracing::error!(
                    target: "weir_integrity::witness",
                    %error, "cannot store the fence; move the data directory aside before the next start"
                );
            }
            (self.stop)(message.clone());
            for group in groups {
                self.env.spawn.spawn("fence", Box::pin(async move { group.shutdown().await }));
            }
            message
        });
    }

    async fn keep_saved(&self, mut closing: BoxFuture<'static, ()>) {
        let (mut saved, mut warned, mut closed) = (None, false, false);
        while self.fenced.get().is_none() {
            let record = self.current_record();
            if saved.as_ref() != Some(&record) {
                let (disk, dir) = (self.env.disk.clone(), self.dir.clone());
                let save = move || record.save(&*disk, dir.path()).map(|()| record);
                match self.env.spawn.compute("witness", save).await.ok() {
                    Some(Ok(record)) => {
                        (saved, warned) = (Some(record), false);
                        self.run_stored.store(true, Ordering::Release);
                    }
                    Some(Err(error)) if !warned => {
                        warned = true;
                        mark!("rollback evidence cannot be stored");
                        tracing::warn!(
                            target: "weir_integrity::witness",
                            %error, "cannot store the rollback evidence; retrying"
                        );
                    }
                    _ => {}
                }
            }
            if closed {
                return;
            }
            closed = timeout!(SAVE_INTERVAL, &mut closing).await.is_ok();
        }
    }

    /// The record with the latest acknowledgements, and without former members.
    fn current_record(&self) -> Record {
        let members = self.members();
        for peer in members.keys() {
            self.collect(*peer);
        }
        self.incarnations.lock().retain(|(peer, _), _| members.contains_key(peer));
        let mut record = self.record.lock();
        record.peers.retain(|peer, _| members.contains_key(peer));
        record.clone()
    }
}
