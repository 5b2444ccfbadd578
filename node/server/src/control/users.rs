//! Changing the users of the whole cluster: one change of the map at a time, each made from the state before it.

use super::error::ChangeError;
use super::metadata::MetadataClient;
use bytes::Bytes;
use std::collections::BTreeMap;
use weir_cluster::acl::directory::{Directory, UserChange};
use weir_cluster::acl::user::User;
use weir_cluster::map::{ClusterMap, MetaCommand};
use weir_env::time::Instant;

/// Most users of a cluster.
pub const USERS_MAX: usize = 10_000;
/// Most bytes of a user's rules, as ACL LIST shows them.
pub const USER_BYTES_MAX: usize = 64 * 1024;

/// What to do to the users.
#[derive(Debug, Default)]
pub struct Edit {
    /// New or changed users.
    pub put: Vec<(Bytes, User)>,
    /// Removed users.
    pub remove: Vec<Bytes>,
}

/// Makes the change that `edit` sees fit for the users as they are, and returns once every node that can be reached
/// has it. `edit` is asked again when somebody else changed something meanwhile. Answers what `edit` answered besides.
///
/// # Errors
/// The error line for the client: `edit`'s own, or that the cluster could not make the change, or that nobody can tell.
pub(crate) async fn change<T, E: From<ChangeError>>(
    metadata: &MetadataClient,
    directory: &Directory,
    edit: impl Fn(&BTreeMap<Vec<u8>, User>) -> Result<(Edit, T), E> + Send,
) -> Result<T, E> {
    let until = Instant::now() + metadata.timeout();
    loop {
        let users = metadata.topology.map().users.clone();
        let list = users.list(directory.required());
        let (edit, answer) = edit(&list)?;
        if edit.put.is_empty() && edit.remove.is_empty() {
            return Ok(answer);
        }
        check_limits(&list, &edit)?;
        let names: Vec<_> = edit.put.iter().map(|(name, _)| name).chain(&edit.remove).cloned().collect();
        let is_allowed = |map: &ClusterMap| names.iter().all(|name| map.pairing.may_change_user(name));
        if !is_allowed(&metadata.topology.map()) {
            return Err(ChangeError::ReadOnly.into());
        }
        let change = UserChange {
            id: metadata.env.rng.u64(),
            base: users.version(),
            put: edit.put.into_iter().map(|(name, user)| (name.to_vec(), user)).collect(),
            remove: edit.remove.iter().map(|name| name.to_vec()).collect(),
        };
        let id = change.id;
        let (base, command) = (change.base, MetaCommand::ChangeUsers(change));
        // Once the users on this node are newer than what the change was made from.
        metadata
            .propose_until_seen(&command, until, |map| map.users.version() != base || !is_allowed(map))
            .await?;
        let map = metadata.topology.map();
        if map.users.made(id) {
            directory.set(&map.users);
            metadata.wait_for_map(map.epoch).await;
            return Ok(answer);
        }
    }
}

fn check_limits(list: &BTreeMap<Vec<u8>, User>, edit: &Edit) -> Result<(), ChangeError> {
    let new = edit.put.iter().filter(|(name, _)| !list.contains_key(&name[..])).count();
    if list.len() + new > USERS_MAX {
        return Err(ChangeError::TooManyUsers { max: USERS_MAX });
    }
    if edit.put.iter().any(|(name, user)| name.len() + user.describe().len() > USER_BYTES_MAX) {
        return Err(ChangeError::UserTooLarge { bytes_max: USER_BYTES_MAX });
    }
    Ok(())
}
