//! The users on this node, and logging in.

use super::check::Checked;
use super::user::{User, hash};
use crate::recent::Recent;
use bytes::Bytes;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use weir_auth::{Throttle, Throttled};
use weir_command::request::acl::DEFAULT;

/// All users, as part of the cluster map.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Users {
    /// Increases with each change. At 0 nothing has been changed, and only the default user exists.
    version: u64,
    list: BTreeMap<Vec<u8>, User>,
    recent: Recent,
    /// Encoded at the end of the map, from format level 8.
    #[serde(skip)]
    pub(crate) displaced: Displaced,
}

/// This cluster's own users that were overwritten by the users copied from a primary. The value is `None` for
/// a default user that `requirepass` defined. Clients cannot log in as these users. The nodes are still
/// configured with their passwords, so each password stays valid for admitting nodes until the password of
/// the user with that name is next changed.
pub(crate) type Displaced = BTreeMap<Vec<u8>, Option<User>>;

/// A change to the users. It applies only if the users are still at version `base`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserChange {
    /// A random ID, by which the proposer recognizes that the change was applied.
    pub id: u64,
    /// The version of the users on which the change is based.
    pub base: u64,
    /// New or changed users.
    pub put: Vec<(Vec<u8>, User)>,
    /// Names of removed users.
    pub remove: Vec<Vec<u8>>,
}

impl Users {
    /// Version of the list.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Whether the change with this ID is among the most recently applied ones.
    pub fn made(&self, id: u64) -> bool {
        self.recent.has(id)
    }

    /// Returns the users by name. If the default user was never changed, `required` is the hash of its password.
    pub fn list(&self, required: Option<&str>) -> BTreeMap<Vec<u8>, User> {
        let mut list = self.list.clone();
        list.entry(DEFAULT.to_vec()).or_insert_with(|| {
            let mut user = User::first_default();
            if let Some(hash) = required {
                user.nopass = false;
                user.passwords.push(hash.to_owned());
            }
            user
        });
        list
    }

    /// Replaces the users with those of a primary, except for the user named `keep`. If `is_own` returns true
    /// for a user that gets replaced, the old user is saved in `displaced`. Any other difference is a change
    /// that an operator made on the primary.
    pub(crate) fn follow(
        &mut self,
        mut list: BTreeMap<Vec<u8>, User>,
        keep: &[u8],
        is_own: impl Fn(&[u8]) -> bool,
    ) {
        list.remove(keep);
        list.extend(self.list.get_key_value(keep).map(|(name, user)| (name.clone(), user.clone())));
        let names: BTreeSet<&Vec<u8>> = self.list.keys().chain(list.keys()).collect();
        for name in names {
            let (old, new) = (self.list.get(name), list.get(name));
            if is_own(name) && old != new && (old.is_some() || name == DEFAULT) {
                self.displaced.entry(name.clone()).or_insert_with(|| old.cloned());
            } else if !has_same_login(old, new) {
                self.displaced.remove(name);
            }
        }
        self.version += u64::from(list != self.list);
        self.list = list;
    }

    /// Applies a change. Returns `false` if it is based on another version, or was already applied.
    pub fn change(&mut self, change: UserChange) -> bool {
        if change.base != self.version || self.made(change.id) {
            return false;
        }
        for name in &change.remove {
            self.list.remove(name);
            self.displaced.remove(name);
        }
        for (name, user) in &change.put {
            if !has_same_login(self.list.get(name), Some(user)) {
                self.displaced.remove(name);
            }
        }
        self.list.extend(change.put);
        self.version += 1;
        self.recent.note(change.id);
        true
    }
}

fn has_same_login(one: Option<&User>, other: Option<&User>) -> bool {
    let [one, other] = [one, other].map(|user| user.map(|user| (user.enabled, user.nopass, &user.passwords)));
    one == other
}

/// The current users on this node. A session caches its user, and looks it up again when [`Directory::generation`]
/// changes.
pub struct Directory {
    /// Hash of `requirepass`.
    required: Option<String>,
    now: RwLock<Arc<Now>>,
    generation: AtomicU64,
    throttle: Throttle,
}

/// One state of the directory.
struct Now {
    version: u64,
    users: BTreeMap<Vec<u8>, Arc<Checked>>,
}

impl Directory {
    /// Creates a directory with only the default user. Its password is `requirepass`, unless that is empty.
    pub fn new(requirepass: &str) -> Directory {
        let required = (!requirepass.is_empty()).then(|| hash(requirepass.as_bytes()));
        let now = Now::of(&Users::default(), required.as_deref(), None);
        Directory {
            required,
            now: RwLock::new(Arc::new(now)),
            generation: AtomicU64::new(1),
            throttle: Throttle::default(),
        }
    }

    /// Installs the users from the cluster map, if they are newer.
    pub fn set(&self, users: &Users) {
        let mut now = self.now.write();
        if users.version() > now.version {
            *now = Arc::new(Now::of(users, self.required.as_deref(), Some(&now)));
            self.generation.fetch_add(1, Ordering::Release);
        }
    }

    /// A counter that changes whenever any user changes.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// The version of the users in the cluster map that this directory reflects.
    pub fn version(&self) -> u64 {
        self.now.read().version
    }

    /// Hash of the password that `requirepass` set.
    pub fn required(&self) -> Option<&str> {
        self.required.as_deref()
    }

    /// The user of this name.
    pub fn get(&self, name: &[u8]) -> Option<Arc<Checked>> {
        self.now.read().users.get(name).cloned()
    }

    /// The user of connections that did not log in.
    pub fn default_user(&self) -> Arc<Checked> {
        match self.get(DEFAULT) {
            Some(user) => user,
            None => unreachable!("it cannot be removed"),
        }
    }

    /// All users, by name.
    pub fn all(&self) -> Vec<Arc<Checked>> {
        self.now.read().users.values().cloned().collect()
    }

    /// The user, if name and password are right and it is enabled.
    pub fn log_in(&self, name: &[u8], password: &[u8]) -> Option<Arc<Checked>> {
        self.get(name).filter(|user| user.user.lets_in(password))
    }

    /// As [`Directory::log_in`], for a client at the address `from`.
    ///
    /// # Errors
    /// That address has too many recent failures. The password was not checked.
    pub fn log_in_from(
        &self,
        from: IpAddr,
        name: &[u8],
        password: &[u8],
    ) -> Result<Option<Arc<Checked>>, Throttled> {
        self.throttle.attempt(from, name, password, || self.log_in(name, password))
    }

    /// Whether a connection has to log in before it may do anything.
    pub fn wants_login(&self) -> bool {
        let user = self.default_user();
        !user.user.nopass || !user.user.enabled
    }
}

impl Now {
    /// Compiles the users. An unchanged user keeps the `Arc` that it has in `before`.
    fn of(users: &Users, required: Option<&str>, before: Option<&Now>) -> Now {
        let checked = |(name, user): (Vec<u8>, User)| {
            let old = before.and_then(|before| before.users.get(&name)).filter(|old| old.user == user);
            let new = || Arc::new(Checked::new(Bytes::from(name.clone()), user.clone()));
            (name.clone(), old.cloned().unwrap_or_else(new))
        };
        Now { version: users.version(), users: users.list(required).into_iter().map(checked).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(id: u64, base: u64, name: &str) -> UserChange {
        UserChange { id, base, put: vec![(name.into(), User::new())], remove: Vec::new() }
    }

    #[test]
    fn a_change_applies_once_and_only_to_its_base_version() {
        let mut users = Users::default();
        assert!(users.change(change(7, 0, "a")));
        assert!(!users.change(change(7, 0, "a")), "proposed twice");
        assert!(!users.change(change(8, 0, "b")), "made from an old state");
        assert!(users.change(change(9, 1, "b")));
        assert_eq!(users.list(None).keys().collect::<Vec<_>>(), [&b"a"[..], b"b", b"default"]);
        assert!(users.made(7) && !users.made(8));
    }

    #[test]
    fn requirepass_applies_until_the_default_user_is_changed() {
        let directory = Directory::new("secret");
        assert!(directory.wants_login());
        assert!(directory.log_in(b"default", b"secret").is_some());
        assert!(directory.log_in(b"default", b"other").is_none());
        let mut users = Users::default();
        let put = vec![(DEFAULT.to_vec(), User::first_default())];
        assert!(users.change(UserChange { id: 1, base: 0, put, remove: Vec::new() }));
        let before = directory.generation();
        directory.set(&users);
        assert!(!directory.wants_login() && directory.generation() > before);
        directory.set(&Users::default());
        assert_eq!(directory.version(), 1, "an older state does not come back");
    }
}
