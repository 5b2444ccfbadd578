//! Gives the peer transport its credentials: first from the settings, then from the cluster map.

use crate::acl::check::Checked;
use crate::acl::directory::{Directory, Users};
use crate::key::Key;
use crate::map::ClusterMap;
use bytes::Bytes;
use weir_auth::{Admins, Authenticator, Credentials};
use weir_command::table;
use weir_config::Config;
use weir_config::address::{is_loopback, parse_bind};
use weir_env::Env;
use weir_raft::Peers;

/// Sets up authentication, before the peer port is served. A member admits no new node until [`update`] is called,
/// because its `requirepass` may be outdated.
pub fn install(env: &Env, config: &Config, peers: &Peers, secret_key: Key, is_member: bool) {
    let users = Directory::new(config.requirepass.get());
    let listed_host = config.me().map(|me| me.host.clone());
    let own = Credentials {
        secret_key: secret_key.0,
        cluster_secret: Some(config.cluster_secret.get().to_owned()).filter(|secret| !secret.is_empty()),
        user: config.join_user.clone(),
        password_hash: users.required().map(str::to_owned),
        hosts: listed_host.into_iter().chain([config.advertise.clone()]).collect(),
    };
    if own.cluster_secret.is_none() && own.password_hash.is_none() && !config.tls_cluster {
        warn_if_exposed(config);
    }
    let auth = Authenticator::new(env.rng.clone(), own);
    let protected = config.protected_mode;
    auth.set_protected_mode(move || protected);
    auth.set_member_hosts(config.cluster.iter().map(|member| member.host.clone()).collect());
    if !is_member {
        auth.set_admins(admins(&users));
    }
    peers.set_authenticator(auth);
}

/// Makes the peer port accept the passwords of the current administrators, and the certificates of the
/// current members' hosts. It also accepts this node's configured password if that became invalid only
/// because a primary's users replaced this cluster's.
pub fn update(peers: &Peers, map: &ClusterMap, users: &Directory) {
    let Some(auth) = peers.authenticator() else { return };
    if !map.nodes.is_empty() {
        auth.set_member_hosts(map.nodes.iter().map(|node| node.peer_host.clone()).collect());
    }
    let (mut admins, name) = (admins(users), auth.own_user().as_bytes());
    if let Some(hash) = users.required().filter(|hash| is_displaced_admin(&map.users, name, hash)) {
        admins.passwords.entry(name.to_vec()).or_default().insert(0, hash.to_owned());
    }
    auth.set_admins(admins);
}

/// Whether `hash` was the password of the administrator `name` until a primary's users replaced this cluster's.
fn is_displaced_admin(users: &Users, name: &[u8], hash: &str) -> bool {
    match users.displaced.get(name) {
        Some(Some(user)) => {
            user.passwords.iter().any(|known| known == hash)
                && is_admin(&Checked::new(Bytes::copy_from_slice(name), user.clone()))
        }
        Some(None) => true,
        None => false,
    }
}

/// Makes the peer port follow `CONFIG SET protected-mode`.
pub fn follow_protected_mode(peers: &Peers, is_on: impl Fn() -> bool + Send + Sync + 'static) {
    if let Some(auth) = peers.authenticator() {
        auth.set_protected_mode(is_on);
    }
}

/// A warning for `weir status` if any machine that reaches this node can join the cluster.
pub fn warning(config: &Config, users: &Directory, protected_mode: bool) -> Option<&'static str> {
    let open = config.cluster_secret.get().is_empty() && !config.tls_cluster && admins(users).anonymous;
    (open && !protected_mode && is_exposed(config))
        .then_some("anyone who reaches the peer port can join the cluster: set cluster-secret or a password")
}

fn is_exposed(config: &Config) -> bool {
    parse_bind(&config.bind).unwrap_or_default().iter().any(|entry| !is_loopback(&entry.host))
}

fn admins(users: &Directory) -> Admins {
    let admins = users.all().into_iter().filter(|user| is_admin(user));
    Admins {
        passwords: admins.map(|admin| (admin.name.to_vec(), admin.user.passwords.clone())).collect(),
        anonymous: !users.wants_login() && is_admin(&users.default_user()),
    }
}

/// A node can read and change everything, so only a user who could grant itself that right may add one.
fn is_admin(user: &Checked) -> bool {
    let command = [Bytes::from_static(b"ACL"), Bytes::from_static(b"SETUSER"), user.name.clone()];
    user.user.enabled && table::resolve(&command).is_ok_and(|row| user.check(row, &command).is_ok())
}

fn warn_if_exposed(config: &Config) {
    if !is_exposed(config) {
        return;
    }
    let consequence = match config.protected_mode {
        true => "bootstrap is unauthenticated, and protected mode refuses joins from other machines",
        false => "ANYONE who reaches the peer port can join the cluster, and read and change all data",
    };
    tracing::warn!(
        "no peer credential is configured: while the default user has no password, {consequence}. Set \
         cluster-secret, requirepass or tls-cluster on every node"
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::directory::UserChange;
    use crate::acl::user::{User, hash};

    fn admins_of(users: &[(&str, &str)]) -> Admins {
        let put = users.iter().map(|(name, rules)| {
            let rules: Vec<_> = rules.split(' ').map(str::as_bytes).collect();
            (name.as_bytes().to_vec(), User::new().with_rules(&rules).unwrap())
        });
        let (mut users, directory) = (Users::default(), Directory::new(""));
        users.change(UserChange { id: 1, base: 0, put: put.collect(), remove: Vec::new() });
        directory.set(&users);
        admins(&directory)
    }

    #[test]
    fn only_enabled_users_who_may_change_users_are_administrators() {
        let admins = admins_of(&[
            ("default", "on nopass ~* +@all -@admin"),
            ("former", "off >a +@all"),
            ("app", "on >b ~* +@all -acl|setuser"),
            ("ops", "on >c >d +@admin"),
        ]);
        assert_eq!(admins.passwords, [(b"ops".to_vec(), vec![hash(b"c"), hash(b"d")])].into());
        assert!(!admins.anonymous);
        assert!(admins_of(&[]).anonymous);
    }
}
