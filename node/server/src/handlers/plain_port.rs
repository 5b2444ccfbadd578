//! Commands without keys on the plain port. The cluster appears there as one server, so they cover the shards of all
//! nodes.

use super::cluster::scope::{Scope, read_replica};
use super::flush::{self, FlushError, check_session, combined_outcome, is_refused, no_leader};
use crate::client::binding::Binding;
use crate::node::Node;
use crate::routing::forward::{Forwarded, Tried};
use crate::routing::redirect::NO_LEADER;
use crate::session::Written;
use futures_util::future::join_all;
use std::sync::Arc;
use weir_cluster::ShardId;
use weir_cluster::level::Feature;
use weir_cluster::topology::PlainPorts;
use weir_command::error;
use weir_env::mark;
use weir_env::time::{Duration, Instant, sleep, timeout_at};
use weir_shard::{Answer, ReadMode, Unblock};
use weir_stream::transfer::{SlotSet, Transfer};
use weir_stream::{Command, Query, Reply, SLOT_COUNT};

/// The pause before a command on all shards is repeated because slots were moving.
const AGAIN_PAUSE: Duration = Duration::from_millis(10);

/// The longest that a WAIT without a timeout waits for the commit of an entry that marks the end of a log.
const BARRIER_MAX: Duration = Duration::from_secs(30);

/// The reply to cluster commands on the plain port, which is that of a standalone Redis.
pub(super) const NO_CLUSTER: &str = "ERR This instance has cluster support disabled";

/// The URL of this node's plain port, if it has one.
pub(super) fn url(node: &Node) -> Option<String> {
    let (map, port) = (node.topology.map(), node.config.advertised_plain_port());
    let host = &map.node(node.number()).filter(|_| port != 0)?.host;
    let scheme = if node.config.plain_port_tls { "rediss" } else { "redis" };
    let is_ipv6 = host.parse::<std::net::Ipv6Addr>().is_ok();
    Some(if is_ipv6 { format!("{scheme}://[{host}]:{port}") } else { format!("{scheme}://{host}:{port}") })
}

/// Runs the query on every shard of `scope`. [`Scope::Led`] skips a shard that this node no longer leads. The other
/// scopes wait for a leader.
///
/// # Errors
/// The error reply if a shard has no leader, because a partial result would look complete.
pub(super) async fn read_shards(node: &Arc<Node>, query: &Query, scope: &Scope) -> Result<Vec<Reply>, Reply> {
    if let Scope::Replicated(shards) = scope {
        return join_all(shards.iter().map(|shard| read_replica(node, *shard, query)))
            .await
            .into_iter()
            .collect();
    }
    // The limit grows if a link turns out to be slow meanwhile.
    let began = Instant::now();
    let until = || began + node.router.hold_max();
    if *scope == Scope::Led {
        let mut replies = Vec::new();
        let led = node.shards.led();
        let read = led.iter().map(|shard| async {
            // Wait for the end of a slot handover: frozen slots are hidden from reads, but may be served here again.
            let _ = timeout_at!(until(), shard.unpaused(|_| true)).await;
            shard.read(query.clone(), ReadMode::Leader, None, None).await
        });
        for answer in join_all(read).await {
            if let Answer::Reply { reply, .. } = answer {
                replies.push(reply);
            }
        }
        return Ok(replies);
    }
    if !node.topology.map().level().has(Feature::DataMovement) {
        return read_owners(node, query, until()).await;
    }
    let query = Query::WithSlots(Box::new(query.clone()));
    while Instant::now() < until() {
        let (mut replies, mut covered, mut count) = (Vec::new(), SlotSet::default(), 0);
        for reply in read_owners(node, &query, until()).await? {
            let Reply::Array(mut pair) = reply else { return Err(reply) };
            let slots = pair.first().and_then(SlotSet::from_reply).unwrap_or_default();
            (covered, count) = (covered.with(&slots), count + slots.len());
            replies.extend(pair.pop());
        }
        // The shards replied at different times, so a moving slot may be missing or counted twice.
        if covered.is_all() && count == usize::from(SLOT_COUNT) {
            return Ok(replies);
        }
        sleep(AGAIN_PAUSE).await;
    }
    Err(error(no_leader(node)))
}

async fn read_owners(node: &Node, query: &Query, until: Instant) -> Result<Vec<Reply>, Reply> {
    let read = |shard| node.forwarder.insist(shard, Forwarded::Read(query.clone(), None), until);
    let reply = |answer| match answer {
        Ok(Answer::Reply { reply, .. }) => Ok(reply),
        _ => Err(error(NO_LEADER.to_string())),
    };
    join_all(owners(node).into_iter().map(read)).await.into_iter().map(reply).collect()
}

/// The shards that have slots.
pub(super) fn owners(node: &Node) -> Vec<ShardId> {
    node.topology.map().shards.iter().filter(|shard| !shard.slots.is_empty()).map(|shard| shard.id).collect()
}

/// DBSIZE: the number of keys in `scope`.
pub(super) async fn db_size(node: &Arc<Node>, scope: &Scope) -> Reply {
    let counts = match read_shards(node, &Query::KeyCount, scope).await {
        Ok(counts) => counts,
        Err(refused) => return refused,
    };
    let count = |reply: &Reply| if let Reply::Int(n) = reply { *n } else { 0 };
    Reply::Int(counts.iter().map(count).sum())
}

/// Returns a warning if `plain-database` has no effect, differs between nodes, or hides keys.
pub(crate) async fn plain_database_problem(node: &Arc<Node>) -> Option<String> {
    let database = Some(node.settings.database_zero().number()).filter(|number| *number != 0)?;
    let view = node.topology.view();
    if let Err(why) = view.map.level().require(Feature::Databases) {
        return Some(format!("plain-database has no effect yet: {why}"));
    }
    let differs = |ports: PlainPorts| ports.plain != 0 && ports.database != database;
    if let Some(other) = view.map.nodes.iter().find(|other| differs(view.plain_ports(other.number))) {
        return Some(format!(
            "plain-database is {database} here but not on {}, so their plain ports show different data; set it for all nodes \
             with CONFIG SET on a plain port",
            other.name
        ));
    }
    // Each node reports on the shards that it leads.
    matches!(db_size(node, &Scope::Led).await, Reply::Int(1..)).then(|| {
        format!("plain-database = {database} hides the keys of database 0 from the plain port; the client port still serves them")
    })
}

/// Empties database 0, or `all` databases: one log entry for each shard, and more if slots move meanwhile.
pub(super) async fn flush(node: &Arc<Node>, all: bool, session: Option<&Binding>) -> (Reply, Written) {
    if let Err(failure) = check_session(node, session, owners(node)) {
        return (error(failure.to_string()), Written::default());
    }
    let began = Instant::now();
    let reports_slots = node.topology.map().level().has(Feature::DataMovement);
    let transfer = if all { Transfer::FlushAll } else { Transfer::Flush };
    let command = if reports_slots { Command::Transfer(transfer) } else { Command::Flush };
    let (mut answers, mut written, mut left) = (Vec::new(), Written::default(), SlotSet::all());
    loop {
        let (map, until) = (node.topology.map(), flush::deadline(node, began));
        let shards = map.shards.iter().filter(|shard| left.overlaps(&SlotSet::new(shard.slots.clone())));
        let flush = async |shard| {
            let (work, claim) =
                (Forwarded::Write(command.clone(), None), session.map(|session| session.claim(shard)));
            (shard, node.forwarder.insist_for(claim, shard, work, until).await)
        };
        let flushed: Vec<_> = shards.map(|shard| flush(shard.id)).collect();
        for (shard, answer) in join_all(flushed).await {
            let answer = answer.unwrap_or(Answer::Moved);
            match &answer {
                answer if is_refused(answer) => {}
                // A migration is handing slots over.
                Answer::Reply { reply: Reply::Error(_), .. } => continue,
                Answer::Reply { reply, index } => {
                    left = left.without(&SlotSet::from_reply(reply).unwrap_or_else(SlotSet::all));
                    written.note(shard, *index);
                }
                Answer::Unknown => written.note_unknown(shard),
                _ => {}
            }
            answers.push(answer);
        }
        if left.is_empty() || combined_outcome(&answers).is_err() {
            break;
        }
        if Instant::now() >= flush::deadline(node, began) {
            mark!("call to all shards timed out");
            answers.push(Answer::Moved);
            break;
        }
        sleep(AGAIN_PAUSE).await;
    }
    let reply = match combined_outcome(&answers) {
        Ok(()) => Reply::Ok,
        Err(FlushError::NoLeader) => error(no_leader(node)),
        Err(failure) => error(failure.to_string()),
    };
    (reply, written)
}

/// The current end of each shard's log, found by an entry that changes nothing and is synced in every durability mode.
/// Waits for a leader for `hold`. Leaves out the shards that do not reply in time, and all below format level 3.
pub(super) async fn log_ends(
    node: &Node,
    shards: &[ShardId],
    hold: Duration,
    until: Option<Instant>,
) -> Written {
    if !node.topology.map().level().has(Feature::DataMovement) {
        return Written::default();
    }
    let hold = Instant::now() + hold;
    let deadline = until.unwrap_or_else(|| hold + BARRIER_MAX);
    let barrier = Forwarded::Write(Command::Transfer(Transfer::Found), None);
    let ends = shards.iter().map(|shard| {
        timeout_at!(deadline, node.forwarder.insist(*shard, barrier.clone(), hold.min(deadline)))
    });
    let mut written = Written::default();
    for (shard, answer) in shards.iter().zip(join_all(ends).await) {
        if let Ok(Ok(Answer::Reply { index: index @ 1.., .. })) = answer {
            written.note(*shard, index);
        }
    }
    written
}

/// CLIENT UNBLOCK for a client of the plain port, whose command is blocked at the shard's leader.
pub(crate) async fn unblock(node: &Arc<Node>, client: u64, how: Unblock) -> Reply {
    let slot = node.clients.forwarded(client);
    let shard = slot.and_then(|slot| node.topology.view().shard_of(slot).map(|shard| shard.id));
    let Some(shard) = shard else { return Reply::Int(0) };
    let work = Forwarded::Unblock { waiter: node.forwarder.waiter(client), how };
    match node.forwarder.attempt(shard, vec![work]).await.pop() {
        Some(Tried::Answered(Answer::Reply { reply, .. })) => reply,
        _ => Reply::Int(0),
    }
}
