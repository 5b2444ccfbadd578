//! `weir standby start`: pairs two clusters, or updates how they reach each other. It can be run again.

use crate::context::Context;
use crate::error::Error;
use crate::exchange::{hear, summary};
use crate::link::{Link, reach_any};
use crate::progress::Progress;
use crate::protocol::{Greeting, Request, Summary};
use crate::roles::with_role;
use std::sync::atomic::Ordering;
use weir_admin::{ClusterAccess, StandbyStart};
use weir_cluster::acl::directory::Users;
use weir_cluster::level::Feature;
use weir_cluster::map::pairing::{Origin, Pairing, Position, Remote, Role};
use weir_env::time::{Duration, Instant, sleep};

const SETTLE_MAX: Duration = Duration::from_secs(10);
const SETTLE_POLL: Duration = Duration::from_millis(25);
const ADDRESSES_MAX: usize = 64;
const TEXT_BYTES_MAX: usize = 1024;

pub(crate) async fn start(context: &Context, request: &StandbyStart) -> Result<(), Error> {
    let before = context.pairing();
    let role = before.position.role;
    match role {
        Role::Primary | Role::Yielding => return update_link(context, request).await,
        Role::Replaced if !request.discard => {
            return Err(Error::DiscardNotConfirmed);
        }
        Role::Detached if Progress::collect(context).await.keys > 0 => return Err(Error::NotEmpty),
        _ => {}
    }
    let mut mine = summary(context);
    let (mut remote, reverse) = remotes(request, &mine)?;
    let attach = |from: &Summary, check_only| Request::Attach {
        from: from.clone(),
        remote: reverse.clone(),
        admin: user(&request.primary),
        check_only,
    };

    // Only check at first, so that nothing changes until the link is known to work in both directions.
    let mut link = Link::new(context);
    let theirs = Summary::from(
        link.call_any::<Greeting>(&remote, attach(&mine, true)).await.map_err(Error::permanent)?,
    );
    if role != Role::Detached && role != Role::Joining && theirs.cluster_id != before.remote.cluster_id {
        return Err(Error::PairedElsewhere);
    }
    let is_new = role == Role::Detached || theirs.cluster_id != before.remote.cluster_id;
    // Every release of the CLI sends `--yes` as `discard`.
    let accepts_split = request.accept_crossslot_errors || request.discard;
    if is_new && theirs.shards.len() == 1 && mine.shards.len() > 1 && !accepts_split {
        return Err(Error::CrossSlot);
    }
    if role == Role::Detached && !request.discard && has_own_catalog(context, &user(&request.standby)) {
        return Err(Error::CatalogWouldBeReplaced);
    }
    learn(&mut remote, &theirs);
    let mut next = Pairing { remote: remote.clone(), ..Pairing::clone(&before) };
    // An existing standby keeps the same `admin` user. Otherwise the copy of the primary's users would
    // overwrite that user's password.
    if !matches!(role, Role::Standby | Role::Promoting) {
        next.admin = user(&request.standby);
    }
    let gives_up_writes = request.discard
        && role == Role::Standby
        && context.node.topology.map().level().has(Feature::Level8)
        && Progress::collect(context).await.primary_rolled_back;
    let is_paired = role != Role::Detached
        && theirs.position.pair == before.position.pair
        && theirs.position.role != Role::Detached;
    if !is_paired || role == Role::Replaced || gives_up_writes {
        let (pair, term) = match is_paired {
            true => (theirs.position.pair, theirs.position.term),
            false => (context.node.env.rng.u64(), 1),
        };
        let attempt = before.position.attempt.max(theirs.position.attempt);
        next.position = Position { pair, term, attempt, ..Position::default() };
        (next.since_ms, next.catalog_versions) = (context.now_ms(), None);
        next.origin = match role {
            Role::Detached => Origin::Empty,
            Role::Joining => before.origin,
            _ if gives_up_writes => Origin::Discarded,
            _ => Origin::Diverged,
        };
        // Start a new role epoch, so that rounds from the earlier pair do not count as progress in the new
        // one.
        next.shard_role.epoch += 1;
        next = with_role(next, Role::Joining);
    }
    context.replace(&before, &next).await?;
    context.address.store(0, Ordering::Relaxed);

    if next.position.role == Role::Joining && next.origin == Origin::Empty && settle(context).await?.keys > 0
    {
        // A client wrote between the first check and the change of role.
        let joining = context.pairing();
        if joining.position.role == Role::Joining {
            context.replace(&joining, &with_role(Pairing::clone(&joining), Role::Detached)).await?;
            return Err(Error::NotEmpty);
        }
    }
    mine = summary(context);
    hear(context, link.call_any::<Greeting>(&remote, attach(&mine, false)).await?.into()).await.map(drop)
}

/// Handles `start` on a primary, where the argument names its standby, by updating the addresses and logins.
/// No role changes, unless the other cluster has taken over.
async fn update_link(context: &Context, request: &StandbyStart) -> Result<(), Error> {
    let (mut link, mine) = (Link::new(context), summary(context));
    let (mut remote, reverse) = remotes(request, &mine)?;
    let greeting = link.call_any::<Greeting>(&remote, Request::Hello(mine.into())).await;
    let theirs = Summary::from(greeting.map_err(Error::permanent)?);
    if theirs.cluster_id != context.pairing().remote.cluster_id {
        return Err(Error::IsPrimary);
    }
    learn(&mut remote, &theirs);
    set_remote(context, &remote).await?;
    hear(context, theirs).await?;
    match link.call_any::<Greeting>(&remote, Request::Relink(reverse)).await {
        Ok(theirs) => hear(context, theirs.into()).await.map(drop),
        // The other cluster has left the pair, or runs a release that updates the login only through its own `start`.
        Err(Error::Ended | Error::Unsupported) => Ok(()),
        Err(error) => Err(error.permanent()),
    }
}

/// The other cluster's side of [`update_link`].
pub(crate) async fn relink(context: &Context, remote: Remote) -> Result<(), Error> {
    if context.pairing().remote.cluster_id != remote.cluster_id {
        return Err(Error::Ended);
    }
    reach_any(context, &remote, Request::Hello(summary(context).into()))
        .await
        .map_err(|error| Error::RelinkUnreachable(Box::new(error)))?;
    set_remote(context, &remote).await
}

async fn set_remote(context: &Context, remote: &Remote) -> Result<(), Error> {
    let is_outdated = |known: &Remote| known.cluster_id == remote.cluster_id && !known.is_link_of(remote);
    let update = |mine: &Pairing| {
        Ok(Pairing {
            remote: if is_outdated(&mine.remote) { remote } else { &mine.remote }.clone(),
            ..mine.clone()
        })
    };
    context.update(&update).await?;
    context.address.store(0, Ordering::Relaxed);
    Ok(())
}

/// How this cluster reaches the other, and how the other reaches this one.
fn remotes(request: &StandbyStart, mine: &Summary) -> Result<(Remote, Remote), Error> {
    let (forward, mut reverse) = (remote(&request.primary, request)?, remote(&request.standby, request)?);
    learn(&mut reverse, mine);
    Ok((forward, reverse))
}

fn learn(remote: &mut Remote, cluster: &Summary) {
    remote.cluster_id.clone_from(&cluster.cluster_id);
    remote.learned = (cluster.addresses[usize::from(remote.tls)].clone(), cluster.map_epoch);
}

fn user(access: &ClusterAccess) -> Vec<u8> {
    access.user.as_deref().unwrap_or("default").as_bytes().to_vec()
}

/// Whether following a primary would discard functions, or a user other than `admin`.
fn has_own_catalog(context: &Context, admin: &[u8]) -> bool {
    let (map, initial) = (context.node.topology.map(), Users::default().list(None));
    let users = map.users.list(context.node.users.required());
    !map.functions.libraries().is_empty()
        || users.iter().any(|(name, user)| name != admin && initial.get(name) != Some(user))
}

/// The primary's side of `start`.
pub(crate) async fn attach(
    context: &Context,
    from: &Summary,
    (remote, admin): (Remote, Vec<u8>),
    check_only: bool,
) -> Result<(), Error> {
    if from.cluster_id == context.node.topology.map().cluster_id {
        return Err(Error::SameCluster);
    }
    let now_ms = context.now_ms();
    let attach = |mine: &Pairing| {
        let (at, is_known) = (&mine.position, mine.remote.cluster_id == from.cluster_id);
        let remote = if mine.remote.is_link_of(&remote) { &mine.remote } else { &remote };
        let mut next = Pairing { remote: remote.clone(), admin: admin.clone(), ..mine.clone() };
        match at.role {
            Role::Primary | Role::Yielding if is_known && at.pair == from.position.pair => return Ok(next),
            // Check the map epoch, so that a delayed call from an earlier `start` cannot restore its old
            // pair.
            Role::Primary if is_known && from.map_epoch >= mine.remote.learned.1 => {}
            Role::Detached if at.takeover.as_ref().is_some_and(|takeover| takeover.forced) => {
                next.forced_earlier = Some(at.clone());
            }
            Role::Detached => {}
            Role::Primary | Role::Yielding => {
                return Err(Error::AlreadyHasStandby);
            }
            _ => {
                return Err(Error::NotAPrimary);
            }
        }
        let attempt = at.attempt.max(from.position.attempt);
        next.position = Position { attempt, takeover: None, ..from.position.clone() };
        next.remote.learned = (from.addresses[usize::from(next.remote.tls)].clone(), from.map_epoch);
        next.since_ms = now_ms;
        Ok(with_role(next, Role::Primary))
    };
    attach(&context.pairing())?;
    if !check_only {
        context.update(&attach).await?;
        context.address.store(0, Ordering::Relaxed);
        return Ok(());
    }
    reach_any(context, &remote, Request::Hello(summary(context).into()))
        .await
        .map_err(|error| Error::StandbyUnreachable(Box::new(error)))
}

/// Waits until all shards have logged the cluster's role.
async fn settle(context: &Context) -> Result<Progress, Error> {
    let deadline = Instant::now() + SETTLE_MAX;
    loop {
        let progress = Progress::collect(context).await;
        match progress.unsettled {
            None => return Ok(progress),
            Some(shard) if Instant::now() > deadline => {
                return Err(Error::NoLeader(shard));
            }
            Some(_) => sleep(SETTLE_POLL).await,
        }
    }
}

fn remote(access: &ClusterAccess, request: &StandbyStart) -> Result<Remote, Error> {
    let ClusterAccess { addresses, tls, user, password } = access.clone();
    let mut texts = addresses.iter().chain(&user).chain(&password);
    if addresses.len() > ADDRESSES_MAX || texts.any(|text| text.len() > TEXT_BYTES_MAX) {
        return Err(Error::AccessTooLarge { addresses_max: ADDRESSES_MAX, bytes_max: TEXT_BYTES_MAX });
    } else if addresses.is_empty() && request.no_discovery {
        return Err(Error::AddressesNeeded);
    }
    let login = (user.is_some() || password.is_some())
        .then(|| (user.unwrap_or_else(|| "default".to_owned()), password.unwrap_or_default()));
    Ok(Remote { given: addresses, discovers: !request.no_discovery, tls, login, ..Remote::default() })
}
