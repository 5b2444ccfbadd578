//! Every node sends its cluster's position to the other cluster once a second, and acts on the reply.
//!
//! All changes of the pairing are conditional on its version, so it does no harm that several nodes propose them.

use crate::catalog;
use crate::context::{Context, Heard};
use crate::error::Error;
use crate::link::{Link, call_at};
use crate::planted;
use crate::progress::Progress;
use crate::protocol::{Call, Details, Greeting, Request, Summary, decode, encode};
use crate::roles::{react, take_over};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::sync::Arc;
use weir_cluster::map::ClusterMap;
use weir_cluster::map::pairing::{Pairing, PairingChange, Role};
use weir_env::time::{Duration, Instant, sleep, timeout};

const INTERVAL: Duration = Duration::from_secs(1);
/// The shorter interval for the first seconds after a change of the pairing, and while a switchover is making progress.
const INTERVAL_CHANGING: Duration = Duration::from_millis(50);
const CHANGING_MAX: Duration = Duration::from_secs(2);
/// How long a primary that starts waits for its standby.
const START_WAIT_MAX: Duration = Duration::from_secs(5);
const START_RETRY: Duration = Duration::from_millis(200);

pub(crate) async fn run(context: &Context) {
    let mut link = Link::new(context);
    let mut seen = (context.pairing(), Instant::now());
    loop {
        let pairing = context.pairing();
        if pairing.version != seen.0.version {
            if pairing.position.role != seen.0.position.role {
                let (role, term) = (pairing.position.role, pairing.position.term);
                tracing::info!(?role, term, "the cluster's standby role has changed");
            }
            seen = (pairing.clone(), Instant::now());
        }
        if pairing.position.role == Role::Detached {
            (link, *context.link_error.lock()) = (Link::new(context), None);
            context.changed(pairing.version).await;
            continue;
        }
        let result = exchange(context, &mut link).await;
        let (role, failed) = (pairing.position.role, result.is_err());
        let error = result.err();
        if std::mem::replace(&mut *context.link_error.lock(), error.clone()) != error {
            match &error {
                Some(reason) => tracing::warn!(%reason, "no contact with the other cluster of the pair"),
                None => tracing::info!("in contact with the other cluster of the pair"),
            }
        }
        // Notify the Sentinel port, because it directs clients to the other cluster only while that cluster
        // replies.
        if failed && pairing.is_secondary() {
            context.node.topology.touch();
        }
        let interval = match failed {
            true => INTERVAL / 2,
            false if role == Role::Promoting || seen.1.elapsed() < CHANGING_MAX => INTERVAL_CHANGING,
            false => INTERVAL,
        };
        context.pause(interval, pairing.version).await;
    }
}

async fn exchange(context: &Context, link: &mut Link<'_>) -> Result<(), Error> {
    let progress = Progress::collect(context).await;
    let pairing = context.pairing();
    if planted::takes_over_at_once(pairing.position.role) {
        let pairing =
            take_over(Pairing::clone(&pairing), progress.takeover(false), progress.floors(context, false), 0);
        return context.propose(PairingChange { pairing, catalog: None }).await;
    }
    let theirs = hello(context, link).await?;
    let (at, there) = (&pairing.position, &theirs.position);
    if at.role != Role::Joining
        && theirs.is_current
        && (at.pair != there.pair || there.role == Role::Detached)
    {
        let remedy = match context.pairing().position.role {
            Role::Replaced => "save this one's last writes with `weir export --unreplicated`, then retire it",
            _ => "run `weir standby stop` here",
        };
        return Err(Error::LeftPair { remedy });
    }
    let is_final = (at.role, there.role, there.attempt) == (Role::Promoting, Role::Yielding, at.attempt)
        && Progress::collect(context).await.is_final();
    let follows =
        matches!(at.role, Role::Standby | Role::Promoting) && (at.pair, at.term) == (there.pair, there.term);
    if is_final || follows && catalog::is_news(&pairing, theirs.catalog_versions) {
        copy_catalog(context, link, is_final).await?;
    }
    Ok(())
}

/// Copies the primary's users and functions. If the primary's final state has arrived (`is_final`), the same
/// change of the cluster map promotes this cluster.
async fn copy_catalog(context: &Context, link: &mut Link<'_>, is_final: bool) -> Result<(), Error> {
    let before = context.pairing();
    let at = &before.position;
    let Some(reply) = catalog::fetch(link, &before).await? else { return Ok(()) };
    let (mut pairing, progress) = (Pairing::clone(&before), Progress::known(context));
    let has_yielded = (at.role, reply.position.role, reply.position.attempt)
        == (Role::Promoting, Role::Yielding, at.attempt);
    // `progress` matches `before` unless the pairing has changed in between. In that case the proposal has no
    // effect, because it is based on an old version.
    if is_final && has_yielded && progress.is_final() {
        pairing =
            take_over(pairing, progress.takeover(false), progress.floors(context, false), context.now_ms());
    } else if !catalog::is_news(&before, reply.versions) {
        return Ok(());
    }
    catalog::adopt(context, pairing, reply).await
}

/// Exchanges summaries, and acts on the other cluster's.
pub(crate) async fn hello(context: &Context, link: &mut Link<'_>) -> Result<Arc<Summary>, Error> {
    let request = Request::Hello(summary(context).into());
    let theirs = Summary::from(link.call_any::<Greeting>(&context.pairing().remote, request).await?);
    if !theirs.is_current {
        link.move_on();
    }
    hear(context, theirs).await
}

/// Records a summary, and acts on it, if it is from the cluster that this one is paired with.
pub(crate) async fn hear(context: &Context, theirs: Summary) -> Result<Arc<Summary>, Error> {
    let (map, theirs) = (context.node.topology.map(), Arc::new(theirs));
    if map.pairing.remote.cluster_id != theirs.cluster_id {
        return Ok(theirs);
    }
    let known = context.heard();
    // Prefer a recent summary from a node that reaches a majority. A node that is cut off from its peers
    // knows no leaders, and reports no plain port.
    let is_better = |known: &Heard| known.summary.is_current && !theirs.is_current && known.is_recent();
    // A known summary with a higher epoch wins only while it is recent, because the epoch drops permanently
    // if the other cluster was restarted from an older copy of its data.
    let is_newer = |known: &Heard| known.summary.map_epoch > theirs.map_epoch && known.is_recent();
    if known.as_ref().is_none_or(|known| !is_newer(known) && !is_better(known)) {
        *context.heard.lock() = Some(Heard { summary: theirs.clone(), at: Instant::now() });
        let is_news = |known: Heard| {
            !known.is_recent()
                || known.summary.map_epoch != theirs.map_epoch
                || known.summary.plain_port != theirs.plain_port
        };
        if known.is_none_or(is_news) {
            context.node.topology.touch();
        }
    }
    let (loses_ties, now_ms) = (map.cluster_id < theirs.cluster_id, context.now_ms());
    let follow = |mine: &Pairing| {
        let mut next = react(mine, &theirs.position, loses_ties, now_ms);
        let (remote, addresses) = (&mut next.remote, &theirs.addresses[usize::from(mine.remote.tls)]);
        if remote.cluster_id == theirs.cluster_id
            && remote.learned.1 < theirs.map_epoch
            && remote.learned.0 != *addresses
        {
            remote.learned = (addresses.clone(), theirs.map_epoch);
        }
        Ok(next)
    };
    context.update(&follow).await?;
    Ok(theirs)
}

/// If this cluster is a primary, asks the standby whether it has taken over. If it has, the function returns
/// only once this node's cluster map records the takeover.
pub(crate) async fn check_at_start(context: &Context) {
    let pairing = context.pairing();
    if pairing.position.role != Role::Primary {
        return;
    }
    let (remote, request) = (&pairing.remote, Request::Hello(summary(context).into()));
    let call = encode(&Call { to: remote.cluster_id.clone(), request });
    let ask = async |address| loop {
        match call_at(context, remote, address, &call)
            .await
            .and_then(|reply| decode::<Greeting>(&reply))
            .map(Summary::from)
        {
            Ok(theirs) if theirs.is_current || theirs.position.term > pairing.position.term => return theirs,
            _ => sleep(START_RETRY).await,
        }
    };
    let mut replies: FuturesUnordered<_> = remote.addresses().into_iter().map(ask).collect();
    let Ok(Some(theirs)) = timeout(START_WAIT_MAX, replies.next()).await else {
        return tracing::warn!(
            "the standby did not reply at start-up; assuming that this cluster is still the primary"
        );
    };
    drop(replies);
    let is_replaced = || {
        let at = &context.pairing().position;
        at.pair == theirs.position.pair && at.term < theirs.position.term && at.role == Role::Primary
    };
    while is_replaced() {
        if hear(context, theirs.clone()).await.is_err() {
            tracing::warn!(
                "the standby has replaced this cluster; waiting for a majority of nodes to record that"
            );
        }
    }
}

pub(crate) fn summary(context: &Context) -> Summary {
    let (view, progress) = (context.node.topology.view(), Progress::known(context));
    let map = &view.map;
    let reachable = map.nodes.iter().filter(|node| view.reachable(node.number)).count();
    Summary {
        cluster_id: map.cluster_id.clone(),
        map_epoch: map.epoch,
        is_current: reachable * 2 > map.nodes.len(),
        position: map.pairing.position.clone(),
        settled: progress.unsettled.is_none() && context.pairing().version == map.pairing.version,
        addresses: [false, true].map(|tls| addresses(map, tls)),
        shards: map.shards.iter().map(|shard| shard.slots.clone()).collect(),
        catalog_versions: catalog::versions(map),
        plain_port: context.node.host.plain_port(),
        plain_database: context.node.settings.database_zero().number(),
        now_ms: context.now_ms(),
        arrived_ms: progress.moment_ms(),
        slots_copied: progress.copied.len() as u32,
        received_bytes: progress.received_bytes,
        details: Some(Details {
            level: map.level(),
            login_error: context.login_error().map(|error| error.to_string()),
            primary_rolled_back: progress.primary_rolled_back,
            differences: progress.differences,
            verified_ms: progress.verified_ms(),
        }),
        error: progress.error,
    }
}

fn addresses(map: &ClusterMap, tls: bool) -> Vec<String> {
    let address = |node| {
        let port = map.client_port(node, tls);
        match node.host.contains(':') && !node.host.starts_with('[') {
            true => format!("[{}]:{port}", node.host),
            false => format!("{}:{port}", node.host),
        }
    };
    map.nodes.iter().map(address).collect()
}
