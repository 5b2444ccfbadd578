//! The CONFIG command, which reads and changes settings while the node runs.

mod redis_names;

use super::{acl, bulk, info};
use crate::client::binding::Binding;
use crate::control;
use crate::node::Node;
use bytes::Bytes;
use parking_lot::Mutex;
use redis_names::{ALIASES, FIXED, derived};
use std::sync::Arc;
use weir_cluster::level::Feature;
use weir_command::error;
use weir_command::errors::UNKNOWN;
use weir_command::request::acl::{AclCall, DEFAULT};
use weir_config::settings::{Checked, Scope, Settings};
use weir_stream::{Database, Reply, glob};

/// The setting that a client means by `key`.
fn setting_name(key: &[u8]) -> String {
    let name = String::from_utf8_lossy(key).to_ascii_lowercase();
    ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, key)| (*key).to_owned())
}

/// CONFIG GET.
pub(super) fn get(node: &Node, patterns: &[Bytes], is_plain_port: bool) -> Reply {
    let shown = |(key, value): (&'static str, String)| match key {
        "shards" => (key, node.topology.map().shards.len().to_string()),
        _ => (key, node.settings.show(key).unwrap_or(value)),
    };
    let fixed = FIXED.iter().map(|&(key, value, _)| match key {
        // The plain port appears as a standalone server.
        "cluster-enabled" if is_plain_port => (key, "no".to_owned()),
        "databases" if is_plain_port && node.topology.map().level().has(Feature::Databases) => {
            (key, Database::COUNT.to_string())
        }
        _ => (key, value.to_owned()),
    });
    let mut all =
        Vec::from_iter(node.config.pairs().into_iter().map(shown).chain(derived(&node.config)).chain(fixed));
    for (alias, key) in ALIASES {
        let value = all.iter().find(|(name, _)| name == key).map(|(_, value)| value.clone());
        all.extend(value.map(|value| (*alias, value)));
    }
    let chosen = all
        .into_iter()
        .filter(|(name, _)| patterns.iter().any(|pattern| glob::fits(pattern, name.as_bytes())));
    Reply::Map(chosen.map(|(name, value)| (bulk(name), bulk(value))).collect())
}

/// CONFIG SET, which applies either all pairs or none. On the plain port, settings of [`Scope::Cluster`] change on all
/// nodes.
pub(super) async fn set(
    node: &Arc<Node>,
    pairs: &[(Bytes, Bytes)],
    plain_port: bool,
    session: Option<&Binding>,
) -> Reply {
    if let Err(why) = node.metadata.map_for(session) {
        return error(why);
    }
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let failed = |key: &str, why: &str| {
        error(format!("ERR CONFIG SET failed (possibly related to argument '{key}') - {why}"))
    };
    let (mut checked, mut shared, mut password) = (Vec::new(), Vec::new(), None);
    let (known, derived) = (node.config.pairs(), derived(&node.config));
    let is_known = |key: &str| {
        known.iter().chain(&derived).any(|(name, _)| *name == key)
            || FIXED.iter().any(|(name, ..)| *name == key)
    };
    // As in Redis, all names are checked before any value.
    for (at, (key, _)) in pairs.iter().enumerate() {
        let name = setting_name(key);
        if !is_known(&name) {
            return error(format!(
                "ERR Unknown option or number of arguments for CONFIG SET - '{}'",
                text(key)
            ));
        }
        if pairs[..at].iter().any(|(other, _)| setting_name(other) == name) {
            return failed(&text(key), "duplicate parameter");
        }
    }
    for (key, value) in pairs {
        let (name, value) = (setting_name(key), text(value));
        if name == "requirepass" {
            password = Some(value);
            continue;
        }
        if name.starts_with("stream-")
            && node.settings.show(&name).is_some_and(|current| current != value)
            && let Err(why) = node.topology.map().level().require(Feature::StreamSettings)
        {
            return failed(&name, &why);
        }
        // Nodes of older versions would go on serving the real database 0.
        if name == "plain-database"
            && let Err(why) = node.topology.map().level().require(Feature::Corrections)
        {
            return failed(&name, &why);
        }
        // With different values, the nodes would show different data under one Sentinel name.
        let for_all = (plain_port || name == "plain-database")
            && Settings::SCOPES.contains(&(name.as_str(), Scope::Cluster));
        if for_all && value.eq_ignore_ascii_case("default") {
            if let Err(why) = node.topology.map().level().require(Feature::OneServer) {
                return failed(&name, &why);
            }
            shared.push((name, None));
            continue;
        }
        let fixed = FIXED.iter().find(|(known, ..)| *known == name);
        match (node.settings.check(&name, &value), fixed) {
            (Some(Ok(setting)), _) if for_all && node.is_one_server() => {
                shared.push((name, Some(setting.text())))
            }
            (Some(Ok(setting)), _) => {
                if for_all {
                    tracing::warn!(
                        "CONFIG SET {name} changes only this node until `weir upgrade finalize` has run"
                    );
                }
                checked.push(setting);
            }
            (Some(Err(why)), _) => return failed(&name, &why),
            (None, Some((_, only, _))) if only.eq_ignore_ascii_case(&value) => {}
            (None, Some((.., why))) => return failed(&name, why),
            (None, None)
                if derived.iter().any(|(key, only)| *key == name && only.eq_ignore_ascii_case(&value)) => {}
            (None, None) if matches!(&*name, "appendfsync" | "durability") => {
                return failed(&name, "the cluster has one durability, fixed when it was first started");
            }
            (None, None) => return failed(&name, "can't set immutable config"),
        }
    }
    let changes_map = !shared.is_empty();
    if changes_map && let Err(why) = control::settings::change(&node.metadata, session, shared).await {
        return error(why);
    }
    if let Some(password) = password {
        // Users are stored in the cluster map, so the password changes on all nodes.
        let rules = match password.is_empty() {
            true => vec![Bytes::from_static(b"nopass")],
            false => vec![Bytes::from_static(b"resetpass"), format!(">{password}").into()],
        };
        let change = AclCall::SetUser { name: Bytes::from_static(DEFAULT), rules };
        match acl::later(node, change, session).await {
            Reply::Ok => {}
            // Any other error would claim that nothing has changed.
            _ if changes_map => return error(UNKNOWN),
            refused => return refused,
        }
    }
    checked.iter().for_each(Checked::apply);
    node.settings_changed();
    Reply::Ok
}

/// CONFIG REWRITE: writes the settings that CONFIG SET has changed to the file that the node was started with.
pub(super) async fn rewrite(node: &Arc<Node>) -> Reply {
    let Some(file) = node.config.file.clone() else {
        return error("ERR The server is running without a config file");
    };
    let writer = node.clone();
    let write = move || {
        // Jobs run in any order, so each reads the values only when it is its turn to write.
        static TURN: Mutex<()> = Mutex::new(());
        let _turn = TURN.lock();
        weir_config::settings::rewrite(&*writer.env.disk, &file, &writer.settings.changed())
    };
    match node.env.spawn.compute("settings file", write).await {
        Ok(Ok(())) => Reply::Ok,
        Ok(Err(why)) => error(format!("ERR Rewriting config file: {why}")),
        Err(_) => error("ERR Rewriting config file: it was given up"),
    }
}

/// CONFIG RESETSTAT.
pub(super) fn reset_statistics(node: &Node) -> Reply {
    node.observe.baseline.set(&node.metrics, &info::totals(node));
    node.observe.slow.reset_totals();
    node.metrics.memory_peak.set(0);
    Reply::Ok
}
