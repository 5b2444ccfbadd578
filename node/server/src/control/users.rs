//! Replicates changes of the ACL users through the cluster map. Each change applies only to the version that it was
//! computed from.

use super::error::ChangeError;
use super::metadata::MetadataClient;
use crate::client::binding::Binding;
use bytes::Bytes;
use std::collections::BTreeMap;
use weir_cluster::acl::directory::{Directory, UserChange};
use weir_cluster::acl::user::User;
use weir_cluster::map::{ClusterMap, MetaCommand};
use weir_env::time::Instant;

/// The maximum number of users in a cluster.
pub const USERS_MAX: usize = 10_000;
/// The maximum size of one user's rules, as ACL LIST shows them.
pub const USER_BYTES_MAX: usize = 64 * 1024;

/// A change of the users.
#[derive(Debug, Default)]
pub struct Edit {
    /// New or changed users.
    pub put: Vec<(Bytes, User)>,
    /// Removed users.
    pub remove: Vec<Bytes>,
}

/// Applies the change that `edit` computes from the current users, and waits until every reachable node has it.
///
/// `edit` is called again if another change was applied in the meantime. The result is the second value of its last
/// call.
///
/// # Errors
/// `edit` failed, the change was rejected, or its outcome is unknown.
pub(crate) async fn change<T, E: From<ChangeError>>(
    metadata: &MetadataClient,
    directory: &Directory,
    session: Option<&Binding>,
    edit: impl Fn(&BTreeMap<Vec<u8>, User>) -> Result<(Edit, T), E> + Send,
) -> Result<T, E> {
    let until = Instant::now() + metadata.timeout();
    loop {
        let users = metadata.map_for(session)?.users.clone();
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
        // The outcome is decided once this node's users are newer than the version that the change is based on.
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
