//! The operator's commands. Each is one conditional change of the cluster map, or a few, and can be run again.

use crate::context::Context;
use crate::exchange::{hear, hello, summary};
use crate::link::{Link, reach_any};
use crate::progress::Progress;
use crate::protocol::{Request, Summary, cause};
use crate::roles::{above, take_over, with_role};
use std::sync::atomic::Ordering;
use weir_admin::{ClusterAccess, StandbyStart};
use weir_cluster::acl::directory::Users;
use weir_cluster::map::pairing::{Origin, Pairing, Position, Remote, Role, Takeover};
use weir_env::time::{Duration, Instant, sleep};

/// A switchover starts only below this lag, which bounds the pause of the writers.
const SWITCHOVER_LAG_MS_MAX: u64 = 2000;
const SETTLE_MAX: Duration = Duration::from_secs(10);
const SETTLE_POLL: Duration = Duration::from_millis(25);
const ADDRESSES_MAX: usize = 64;
const TEXT_BYTES_MAX: usize = 1024;

const NOT_EMPTY: &str = "ERR a new standby must be empty, and the cluster of --url has keys. --url names the standby, and \
                         the argument the primary: are the two swapped? If not, delete the keys";

/// A form of `WEIR STANDBY` that changes something.
pub enum Operation {
    /// START.
    Start(Box<StandbyStart>),
    /// STOP.
    Stop,
    /// PROMOTE.
    Promote {
        /// Without the primary.
        force: bool,
    },
    /// ABORT.
    Abort {
        /// Without the standby.
        force: bool,
    },
}

pub(crate) async fn execute(context: &Context, operation: Operation) -> Result<(), String> {
    match operation {
        Operation::Start(request) => start(context, &request).await,
        Operation::Stop => stop(context).await,
        Operation::Promote { force: false } => promote(context).await,
        Operation::Promote { force: true } => promote_by_force(context).await,
        Operation::Abort { force } => abort(context, force).await,
    }
}

async fn start(context: &Context, request: &StandbyStart) -> Result<(), String> {
    let before = context.pairing();
    let role = before.position.role;
    match role {
        Role::Primary | Role::Yielding => {
            return Err(
                "ERR this cluster is a primary: run the command on its standby, or `weir standby stop` first"
                    .into(),
            );
        }
        Role::Replaced if !request.discard => {
            return Err(
                "ERR this cluster may have writes that the primary lacks: confirm that they are discarded"
                    .into(),
            );
        }
        Role::Detached if Progress::collect(context).await.keys > 0 => return Err(NOT_EMPTY.into()),
        _ => {}
    }
    let mut remote = remote(&request.primary, request)?;
    let mut mine = summary(context);
    let mut reverse =
        Remote { cluster_id: mine.cluster_id.clone(), ..self::remote(&request.standby, request)? };
    reverse.learned = (mine.addresses[usize::from(reverse.tls)].clone(), mine.map_epoch);
    let attach = |from: &Summary, check_only| Request::Attach {
        from: from.clone(),
        remote: reverse.clone(),
        admin: user(&request.primary),
        check_only,
    };

    // Nothing changes before both directions are known to work.
    let mut link = Link::new(context);
    let theirs: Summary = link.call_any(&remote, attach(&mine, true)).await.map_err(permanent)?;
    if role != Role::Detached && role != Role::Joining && theirs.cluster_id != before.remote.cluster_id {
        return Err(
            "ERR this cluster is paired with another one: check the URL, or run `weir standby stop` first"
                .into(),
        );
    }
    if role == Role::Detached && !request.discard && has_own_catalog(context, &user(&request.standby)) {
        return Err("ERR the primary's users and functions would replace those of the standby at once, including the \
                    password of `default`: add --yes to accept that".into());
    }
    remote.cluster_id.clone_from(&theirs.cluster_id);
    remote.learned = (theirs.addresses[usize::from(remote.tls)].clone(), theirs.map_epoch);
    let mut next =
        Pairing { remote: remote.clone(), admin: user(&request.standby), ..Pairing::clone(&before) };
    let is_paired = role != Role::Detached
        && theirs.position.pair == before.position.pair
        && theirs.position.role != Role::Detached;
    if !is_paired || role == Role::Replaced {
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
            _ => Origin::Diverged,
        };
        // What has arrived so far says nothing about the new pair.
        next.shard_role.epoch += 1;
        next = with_role(next, Role::Joining);
    }
    replace(context, &before, &next).await?;
    context.address.store(0, Ordering::Relaxed);

    if next.position.role == Role::Joining && next.origin == Origin::Empty && settle(context).await?.keys > 0
    {
        // A client wrote between the first check and the change of role.
        let joining = context.pairing();
        if joining.position.role == Role::Joining {
            replace(context, &joining, &with_role(Pairing::clone(&joining), Role::Detached)).await?;
            return Err(NOT_EMPTY.into());
        }
    }
    mine = summary(context);
    hear(context, link.call_any(&remote, attach(&mine, false)).await?).await.map(drop)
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
) -> Result<(), String> {
    if from.cluster_id == context.node.topology.map().cluster_id {
        return Err(
            "ERR the primary's URL leads to this cluster: run the command with the --url of the standby"
                .into(),
        );
    }
    let now_ms = context.now_ms();
    let attach = |mine: &Pairing| {
        let (at, is_known) = (&mine.position, mine.remote.cluster_id == from.cluster_id);
        let remote = if mine.remote.is_link_of(&remote) { &mine.remote } else { &remote };
        let mut next = Pairing { remote: remote.clone(), admin: admin.clone(), ..mine.clone() };
        match at.role {
            Role::Primary | Role::Yielding if is_known && at.pair == from.position.pair => return Ok(next),
            // A late call of an earlier `start` must not bring its pair back.
            Role::Primary if is_known && from.map_epoch >= mine.remote.learned.1 => {}
            Role::Detached if at.takeover.as_ref().is_some_and(|takeover| takeover.forced) => {
                next.forced_earlier = Some(at.clone());
            }
            Role::Detached => {}
            Role::Primary | Role::Yielding => {
                return Err(
                    "ERR the primary already has a standby: run `weir standby stop` on the primary first"
                        .to_owned(),
                );
            }
            _ => {
                return Err(
                    "ERR the other cluster is not a primary: see `weir standby status` there".to_owned()
                );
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
    let reached = reach_any(context, &remote, Request::Hello(summary(context))).await;
    reached.map_err(|error| {
        format!(
            "ERR the primary cannot reach this cluster, which it must for a switchover: {}; pass the addresses at \
             which it can with --advertise",
            cause(&error)
        )
    })
}

async fn stop(context: &Context) -> Result<(), String> {
    let floors = Progress::collect(context).await.floors(None);
    context
        .update(&|mine| match mine.position.role {
            Role::Promoting | Role::Yielding => {
                Err("ERR a switchover is in progress: let it finish, or run `weir standby abort`".to_owned())
            }
            Role::Detached => Ok(mine.clone()),
            _ => Ok(above(with_role(mine.clone(), Role::Detached), floors, false)),
        })
        .await
}

async fn promote(context: &Context) -> Result<(), String> {
    let before = context.pairing();
    if !is_promotable(&before)? || before.position.role == Role::Promoting {
        return Ok(());
    }
    let theirs = hello(context, &mut Link::new(context)).await.map_err(|error| {
        format!("ERR a switchover needs the primary: {}. If it is lost, use --force", cause(&error))
    })?;
    if theirs.position.pair != before.position.pair
        || !matches!(theirs.position.role, Role::Primary | Role::Yielding)
    {
        return Err("ERR the other cluster is not this one's primary: see `weir standby status` there".into());
    }
    let as_of_ms = Progress::collect(context).await.as_of_ms();
    if as_of_ms.is_none_or(|as_of_ms| context.now_ms().saturating_sub(as_of_ms) > SWITCHOVER_LAG_MS_MAX) {
        return Err("TRYAGAIN the standby is more than 2 s behind: see `weir standby status`".into());
    }
    let mut next = Pairing::clone(&before);
    next.position.attempt = next.position.attempt.max(theirs.position.attempt) + 1;
    replace(context, &before, &with_role(next, Role::Promoting)).await
}

async fn promote_by_force(context: &Context) -> Result<(), String> {
    let (before, progress) = (context.pairing(), Progress::collect(context).await);
    if !is_promotable(&before)? {
        return Ok(());
    } else if let Some(shard) = progress.unsettled {
        return Err(format!("TRYAGAIN shard {} of the standby has no leader: see `weir status`", shard.0));
    } else if progress.moment_ms().is_none() {
        return Err(
            "ERR the first copy is not complete: `weir standby stop` makes what has arrived writable".into(),
        );
    }
    let now_ms = context.now_ms();
    let next =
        take_over(Pairing::clone(&before), progress.takeover(true), progress.floors(Some(now_ms)), now_ms);
    replace(context, &before, &next).await
}

/// `false` if it is the primary already.
fn is_promotable(pairing: &Pairing) -> Result<bool, String> {
    match pairing.position.role {
        Role::Standby | Role::Promoting => Ok(true),
        Role::Primary => Ok(false),
        Role::Yielding => {
            Err("ERR this cluster is handing over: `weir standby abort` keeps it the primary".into())
        }
        Role::Detached | Role::Joining | Role::Replaced => {
            Err("ERR this cluster is not a standby: see `weir standby status`".into())
        }
    }
}

async fn abort(context: &Context, force: bool) -> Result<(), String> {
    let before = context.pairing();
    match before.position.role {
        Role::Promoting => return log_abort(context, &before.position).await,
        Role::Yielding => {}
        _ => return Ok(()),
    }
    let request = Request::Abort(before.position.clone());
    let in_pair = |theirs: Summary| match theirs.position.pair == before.position.pair {
        true => Ok(theirs),
        false => Err("it is now in another pair".to_owned()),
    };
    match Link::new(context).call_any(&before.remote, request).await.and_then(in_pair) {
        Ok(theirs) => hear(context, theirs).await.map(drop),
        Err(error) if !force => Err(format!(
            "ERR the standby may have taken over, and only it can tell: {}. If it is lost, use --force",
            cause(&error)
        )),
        Err(_) => {
            let (now_ms, floors) = (context.now_ms(), Progress::collect(context).await.floors(None));
            let takeover = Takeover { forced: true, moment_ms: before.since_ms, versions: Vec::new() };
            replace(context, &before, &take_over(Pairing::clone(&before), takeover, floors, now_ms)).await
        }
    }
}

/// On the standby: ends the attempt of `position`, unless it has succeeded.
pub(crate) async fn log_abort(context: &Context, position: &Position) -> Result<(), String> {
    let is_running = |at: &Position| {
        at.role == Role::Promoting && at.pair == position.pair && at.attempt <= position.attempt
    };
    context
        .update(&|mine| {
            Ok(if is_running(&mine.position) { with_role(mine.clone(), Role::Standby) } else { mine.clone() })
        })
        .await
}

/// Changes the pairing from `before` to `after`, unless its position has changed in between.
async fn replace(context: &Context, before: &Pairing, after: &Pairing) -> Result<(), String> {
    context
        .update(&|now| {
            if (&now.position, &now.admin) == (&after.position, &after.admin)
                && now.remote.is_link_of(&after.remote)
            {
                Ok(now.clone())
            } else if now.position == before.position {
                Ok(Pairing { version: now.version, ..after.clone() })
            } else {
                Err("TRYAGAIN the cluster's role has just changed".to_owned())
            }
        })
        .await
}

/// Waits until all shards have logged the cluster's role.
async fn settle(context: &Context) -> Result<Progress, String> {
    let deadline = Instant::now() + SETTLE_MAX;
    loop {
        let progress = Progress::collect(context).await;
        match progress.unsettled {
            None => return Ok(progress),
            Some(shard) if Instant::now() > deadline => {
                return Err(format!("TRYAGAIN shard {} has no leader: see `weir status`", shard.0));
            }
            Some(_) => sleep(SETTLE_POLL).await,
        }
    }
}

fn remote(access: &ClusterAccess, request: &StandbyStart) -> Result<Remote, String> {
    let ClusterAccess { addresses, tls, user, password } = access.clone();
    let mut texts = addresses.iter().chain(&user).chain(&password);
    if addresses.len() > ADDRESSES_MAX || texts.any(|text| text.len() > TEXT_BYTES_MAX) {
        return Err(format!(
            "ERR at most {ADDRESSES_MAX} addresses, and {TEXT_BYTES_MAX} bytes for each name or password"
        ));
    } else if addresses.is_empty() && request.no_discovery {
        return Err("ERR without discovery, both clusters need addresses: pass --advertise".into());
    }
    let login = (user.is_some() || password.is_some())
        .then(|| (user.unwrap_or_else(|| "default".to_owned()), password.unwrap_or_default()));
    Ok(Remote { given: addresses, discovers: !request.no_discovery, tls, login, ..Remote::default() })
}

/// An operator should not wait for retries when an address is wrong.
fn permanent(error: String) -> String {
    format!("ERR {}", cause(&error))
}
