//! The operator's commands. Each is one conditional change of the cluster map, or a few, and can be run again.

use crate::context::Context;
use crate::error::Error;
use crate::exchange::{hear, hello};
use crate::link::Link;
use crate::pairing::start;
use crate::progress::Progress;
use crate::protocol::{Greeting, Request, Summary};
use crate::roles::{above, cancel_switchovers, take_over, with_role};
use weir_admin::StandbyStart;
use weir_cluster::map::pairing::{Pairing, Position, Role, Takeover};

/// A switchover starts only if the standby's lag is at most this. That limits how long writes are paused.
const SWITCHOVER_LAG_MS_MAX: u64 = 2000;

/// A form of `WEIR STANDBY` that changes something.
pub enum Operation {
    /// START.
    Start(Box<StandbyStart>),
    /// STOP.
    Stop,
    /// PROMOTE.
    Promote {
        /// Takes over without the primary's consent.
        force: bool,
    },
    /// ABORT.
    Abort {
        /// Aborts even if the standby cannot be asked.
        force: bool,
    },
}

pub(crate) async fn execute(context: &Context, operation: Operation) -> Result<(), Error> {
    match operation {
        Operation::Start(request) => start(context, &request).await,
        Operation::Stop => stop(context).await,
        Operation::Promote { force: false } => promote(context).await,
        Operation::Promote { force: true } => promote_by_force(context).await,
        Operation::Abort { force } => abort(context, force).await,
    }
}

async fn stop(context: &Context) -> Result<(), Error> {
    let (before, floors) = (context.pairing(), Progress::collect(context).await.floors(context, false));
    context
        .update(&|mine| match mine.position.role {
            Role::Promoting | Role::Yielding => Err(Error::SwitchoverInProgress),
            Role::Detached => Ok(mine.clone()),
            _ if mine.shard_role != before.shard_role => Err(Error::RoleChanged),
            _ => Ok(above(with_role(mine.clone(), Role::Detached), floors, false)),
        })
        .await
}

async fn promote(context: &Context) -> Result<(), Error> {
    let before = context.pairing();
    if !is_promotable(&before)? || before.position.role == Role::Promoting {
        return Ok(());
    }
    let mut link = Link::new(context);
    let theirs =
        hello(context, &mut link).await.map_err(|error| Error::SwitchoverNeedsPrimary(Box::new(error)))?;
    if theirs.position.pair != before.position.pair
        || !matches!(theirs.position.role, Role::Primary | Role::Yielding)
    {
        return Err(Error::NotOurPrimary);
    }
    // The link must also work in the other direction, because the current primary will fetch the data after the
    // switchover.
    if theirs.details.is_some() {
        link.call_any::<Greeting>(&before.remote, Request::Probe)
            .await
            .map_err(|error| Error::SwitchoverNeedsReverseLink(Box::new(error)))?;
    }
    let progress = Progress::collect(context).await;
    if progress.primary_rolled_back {
        return Err(Error::RolledBack);
    } else if progress.differs {
        return Err(Error::Repairing);
    } else if progress.lag_ms(context).is_none_or(|lag_ms| lag_ms > SWITCHOVER_LAG_MS_MAX) {
        return Err(Error::LagTooHigh);
    }
    let mut next = Pairing::clone(&before);
    next.position.attempt = next.position.attempt.max(theirs.position.attempt) + 1;
    context.replace(&before, &with_role(next, Role::Promoting)).await
}

async fn promote_by_force(context: &Context) -> Result<(), Error> {
    let (before, progress) = (context.pairing(), Progress::collect(context).await);
    if !is_promotable(&before)? {
        return Ok(());
    } else if let Some(shard) = progress.unsettled {
        return Err(Error::NoStandbyLeader(shard));
    } else if progress.moment_ms().is_none() {
        return Err(Error::FirstCopyIncomplete);
    }
    let now_ms = context.now_ms();
    let next =
        take_over(Pairing::clone(&before), progress.takeover(true), progress.floors(context, true), now_ms);
    context.replace(&before, &next).await
}

/// Returns whether the cluster can be promoted, or `false` if it is already the primary.
fn is_promotable(pairing: &Pairing) -> Result<bool, Error> {
    match pairing.position.role {
        Role::Standby | Role::Promoting => Ok(true),
        Role::Primary => Ok(false),
        Role::Yielding => Err(Error::HandingOver),
        Role::Detached | Role::Joining | Role::Replaced => Err(Error::NotAStandby),
    }
}

/// Ends any switchover that the standby has begun, also one that this cluster has not heard of.
async fn abort(context: &Context, force: bool) -> Result<(), Error> {
    let before = context.pairing();
    match before.position.role {
        Role::Promoting => return log_abort(context, &before.position).await,
        Role::Primary | Role::Yielding => {}
        _ => return Ok(()),
    }
    let theirs = match ask_to_abort(context, &before).await {
        Ok(theirs) => theirs,
        // This node may have heard of a takeover that the cluster map does not have yet.
        Err(error) => {
            match context.heard().filter(|heard| supersedes(&heard.summary.position, &before.position)) {
                Some(heard) => Summary::clone(&heard.summary),
                None => return abort_alone(context, &before, force, &error).await,
            }
        }
    };
    hear(context, theirs).await.map(drop)
}

fn supersedes(theirs: &Position, mine: &Position) -> bool {
    theirs.pair == mine.pair && theirs.term > mine.term
}

/// Returns the standby's summary after the abort.
async fn ask_to_abort(context: &Context, mine: &Pairing) -> Result<Summary, Error> {
    let (mut link, mut position) = (Link::new(context), mine.position.clone());
    loop {
        let theirs =
            Summary::from(link.call_any::<Greeting>(&mine.remote, Request::Abort(position.clone())).await?);
        if theirs.position.pair != position.pair {
            return Err(Error::InAnotherPair);
        } else if theirs.position.role != Role::Promoting || theirs.position.attempt <= position.attempt {
            return Ok(theirs);
        }
        // Repeat the request for the standby's current attempt. A request names its attempt so that a delayed
        // copy cannot abort a later one.
        position.attempt = theirs.position.attempt;
    }
}

/// Aborts a switchover on the primary alone, when the standby cannot be asked because of `error`.
async fn abort_alone(context: &Context, before: &Pairing, force: bool, error: &Error) -> Result<(), Error> {
    if before.position.role == Role::Primary {
        // No switchover can have finished without this cluster's consent, so `force` is not needed.
        return context.replace(before, &cancel_switchovers(before.clone())).await;
    } else if !force {
        return Err(Error::AbortNeedsStandby(Box::new(error.clone())));
    }
    let floors = Progress::collect(context).await.floors(context, false);
    let takeover = Takeover { forced: true, moment_ms: before.since_ms, versions: Vec::new() };
    context.replace(before, &take_over(before.clone(), takeover, floors, context.now_ms())).await
}

/// On the standby, aborts the switchover attempt of `position`, unless it has already succeeded.
pub(crate) async fn log_abort(context: &Context, position: &Position) -> Result<(), Error> {
    let is_running = |at: &Position| {
        at.role == Role::Promoting && at.pair == position.pair && at.attempt <= position.attempt
    };
    context
        .update(&|mine| {
            Ok(if is_running(&mine.position) { with_role(mine.clone(), Role::Standby) } else { mine.clone() })
        })
        .await
}
