//! Asks the shard leaders for their parts of a listing, and merges them.

use super::error::Error;
use super::messages::{self, Message, Part, Request};
use super::{Lister, rows};
use crate::routing::router::ELECTION_STEPS;
use bytes::Bytes;
use futures_util::future::try_join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use weir_admin::{Name, StreamList, StreamQuery, StreamReport, StreamRow};
use weir_cluster::ShardId;
use weir_cluster::acl::check::Checked;
use weir_cluster::level::Feature;
use weir_cluster::rpc::Rpc;
use weir_cluster::topology::View;
use weir_command::{error, table};
use weir_env::time::{Duration, Instant, sleep};
use weir_env::{in_place, in_place_if_large};
use weir_raft::{NodeId, RemoteError};
use weir_stream::transfer::SlotSet;
use weir_stream::{Database, Reply, SlotRange};

/// How long a shard may be without a leader before it is missing, on a fast network.
const LEADER_WAIT: Duration = Duration::from_millis(800);
/// The same for slots that a healthy cluster is handing over.
const HANDOVER_WAIT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(25);
/// A peer that has not replied yet is pinged at this interval.
const PING_PAUSE: Duration = Duration::from_millis(100);
/// The transport extends both timeouts by the measured latency, and the second while the peer is responsive.
const PING_TIMEOUT: Duration = Duration::from_millis(900);
const PART_TIMEOUT: Duration = Duration::from_secs(60);
/// The total size of the keys and group names in a reply.
const NAMES_BYTES_MAX: usize = 8 << 20;

/// The result of asking one node.
enum Outcome {
    Part(Part),
    /// The call failed quickly, so it can be repeated.
    Failed,
    /// The node did not reply to a ping, and is not asked again.
    Silent(NodeId),
}

impl Lister {
    /// Executes `WEIR STREAMS` for `user`.
    pub(crate) async fn list(self: Arc<Self>, user: Arc<Checked>, query: StreamQuery) -> Reply {
        if let Err(why) = self.topology.map().level().require(Feature::OneServer) {
            return error(format!("ERR {why}"));
        }
        let now_ms = self.clock.now_ms();
        let (databases, readable) = (databases(&user, &query), readable(&user));
        let with_work = query.key.is_some();
        let request = Request { query, databases, readable, now_ms, shards: Vec::new(), with_work };
        let gathered = self.gather(&request).await;
        let reply = gathered
            .and_then(|(parts, missing)| in_place(|| messages::encode(&merge(&request, parts, missing)?)));
        reply.map_or_else(|failure| error(failure.to_string()), Reply::Bulk)
    }

    /// Returns the parts and the missing shards.
    pub(super) async fn gather(self: &Arc<Self>, request: &Request) -> Result<(Vec<Part>, Vec<u32>), Error> {
        let (began, mut left) = (Instant::now(), wanted_slots(request));
        let (mut parts, mut silent, mut has_failures) = (Vec::new(), BTreeSet::new(), false);
        loop {
            let view = self.topology.view();
            let wait = if view.all_served() && !has_failures { HANDOVER_WAIT } else { LEADER_WAIT };
            // One round starts after the deadline, because leaders may have changed during a slow one.
            let is_late = began.elapsed() >= wait + self.peers.extra_latency() * ELECTION_STEPS;
            let mut shares: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
            for (shard, slots) in by_shard(&view, &left) {
                if let Some(leader) = view.live_leader(shard).filter(|node| !silent.contains(&node.number)) {
                    shares.entry(leader.number).or_default().push((shard, slots));
                }
            }
            let calls =
                shares.into_iter().map(|(to, shards)| self.ask(to, Request { shards, ..request.clone() }));
            let before = left.len();
            for outcome in try_join_all(calls).await? {
                has_failures |= !matches!(outcome, Outcome::Part(_));
                match outcome {
                    Outcome::Part(part) => {
                        left = left.without(&SlotSet::new(part.slots.clone()));
                        parts.push(part);
                    }
                    Outcome::Silent(node) => _ = silent.insert(node),
                    Outcome::Failed => {}
                }
            }
            if left.is_empty() || is_late && left.len() == before {
                return Ok((parts, by_shard(&view, &left).map(|(shard, _)| shard.0).collect()));
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Waits for a node's part for as long as the node replies to pings.
    async fn ask(self: &Arc<Self>, to: NodeId, request: Request) -> Result<Outcome, Error> {
        if to == self.peers.me() {
            return self.local_part(request).await.map(Outcome::Part);
        }
        let (rpc, ping) = (Rpc::Streams.number(), messages::encode(&Message::Ping)?);
        let payload = messages::encode(&Message::List(Box::new(request)))?;
        let silence = async {
            loop {
                sleep(PING_PAUSE).await;
                if self.peers.call(to, rpc, ping.clone(), PING_TIMEOUT).await.is_err() {
                    return;
                }
            }
        };
        let reply = tokio::select! {
            biased;
            reply = self.peers.call_work(to, rpc, payload, PART_TIMEOUT) => reply,
            () = silence => return Ok(Outcome::Silent(to)),
        };
        let decode = |bytes: Bytes| {
            in_place_if_large(bytes.len(), || messages::decode::<Result<Part, RemoteError>>(&bytes))
        };
        match reply.map_err(Error::Call).and_then(decode) {
            Ok(Ok(part)) => Ok(Outcome::Part(part)),
            Ok(Err(error)) => Err(Error::Remote(error)),
            Err(error) => {
                tracing::debug!(to, error = error.to_string(), "a peer did not list its streams");
                Ok(Outcome::Failed)
            }
        }
    }
}

/// The databases that `query` selects and `user` may see.
pub(super) fn databases(user: &Checked, query: &StreamQuery) -> Vec<Database> {
    let selected = query.db.or_else(|| query.key.as_ref().map(|_| 0));
    let may_select = |database: &Database| {
        let args = [Bytes::from_static(b"SELECT"), database.to_string().into()];
        *database == Database::ZERO
            || table::find(b"select").is_some_and(|row| user.check(row, &args).is_ok())
    };
    let is_selected = |database: &Database| selected.is_none_or(|number| number == database.number());
    Database::all().filter(is_selected).filter(may_select).collect()
}

pub(super) fn readable(user: &Checked) -> Option<Vec<Name>> {
    let Some(row) = table::find_full(b"weir|streams") else { return Some(Vec::new()) };
    Some(user.readable_keys(row)?.into_iter().map(Name::from).collect())
}

fn wanted_slots(request: &Request) -> SlotSet {
    let key = request.query.key.as_ref();
    let range = |database: &Database| {
        let slot = key.map(|key| database.slot_of(&key.0)).or_else(|| database.home_slot())?;
        Some(SlotRange { first: slot, last: slot })
    };
    request.databases.iter().map(range).collect::<Option<_>>().map_or_else(SlotSet::all, SlotSet::new)
}

/// Divides `slots` among their owners in the map.
fn by_shard(view: &View, slots: &SlotSet) -> impl Iterator<Item = (ShardId, Vec<SlotRange>)> {
    let others = SlotSet::all().without(slots);
    view.map.shards.iter().filter_map(move |shard| {
        let share = SlotSet::new(shard.slots.clone()).without(&others);
        (!share.is_empty()).then(|| (shard.id, share.ranges().to_vec()))
    })
}

pub(super) fn merge(
    request: &Request,
    parts: Vec<Part>,
    missing_shards: Vec<u32>,
) -> Result<StreamReport, Error> {
    let StreamQuery { sort, offset, count, .. } = request.query;
    let mut list = StreamList { missing_shards, now_ms: request.now_ms, ..StreamList::default() };
    let mut work = Vec::new();
    for part in parts {
        work.extend(part.work);
        list.streams.extend(part.rows);
        list.totals.add(&part.totals);
        list.cost_us += part.cost_us;
    }
    list.streams.sort_by(|a, b| rows::rank(sort, a, &a.key.0).cmp(&rows::rank(sort, b, &b.key.0)));
    list.streams = list.streams.into_iter().skip(offset).take(count).collect();
    let names = |row: &StreamRow| {
        row.key.0.len()
            + row.dead_letters.iter().map(|to| to.key.0.len()).sum::<usize>()
            + row.groups.iter().map(|g| g.name.0.len()).sum::<usize>()
    };
    if list.streams.iter().map(names).sum::<usize>() > NAMES_BYTES_MAX {
        return Err(Error::NamesTooLarge { mib_max: NAMES_BYTES_MAX >> 20 });
    }
    Ok(StreamReport { list, work })
}
