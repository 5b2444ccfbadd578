//! Decides under which identity a data directory starts.

use crate::join::repair::{self, Repair};
use weir_cluster::Error;
use weir_cluster::identity::{DataDir, Phase, Stored};
use weir_cluster::local::Fence;
use weir_config::Config;
use weir_env::Env;

/// Loads or creates the identity that [`DataDir::read`] returns. Begins a repair if the directory is `damaged`.
///
/// # Errors
/// The directory is damaged or fenced, or does not fit the settings.
pub fn open_directory(
    env: &Env,
    config: &Config,
    dir: &DataDir,
    damaged: bool,
) -> Result<Option<Repair>, Error> {
    if damaged {
        return Repair::begin(env, config, dir).map(Some);
    }
    repair::finish(env, dir)?;
    // Check the settings first, because creating an identity would tie the directory to a mistyped name.
    if !dir
        .load()?
        .is_some_and(|Stored { identity, .. }| identity.phase == Phase::Member || identity.is_repaired())
    {
        config.check_start()?;
    }
    dir.identity(config)?;
    check_fence(dir)?;
    dir.make_private();
    Ok(None)
}

/// Checks that the identity in `dir` may still run.
///
/// # Errors
/// [`Error::Removed`], or [`Error::Damaged`] after a rollback.
pub fn check_fence(dir: &DataDir) -> Result<(), Error> {
    dir.read(|Stored { identity, local }| match &local.fenced {
        None => Ok(()),
        Some(fence @ Fence::Removed) => Err(Error::Removed(fence.message(&identity.name))),
        Some(fence @ Fence::RolledBack(_)) => Err(Error::Damaged(fence.message(&identity.name))),
    })
}
