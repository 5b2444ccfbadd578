//! Builds the log filter. Released module names still select the code that has since moved.

use tracing::Level;
use tracing_subscriber::filter::{LevelFilter, ParseError, Targets};

/// These libraries log every message, and Weir reports what matters itself. Naming one in `--log` overrides this.
const QUIET: &str =
    "openraft=error,h2=warn,hyper=warn,hyper_util=warn,object_store=warn,tower=warn,tonic=warn";
/// These modules log an error for each message that reaches a stopped group, which is normal during a shutdown and after
/// the removal of a shard. They are off unless `--log` names them or debugs openraft. A failed group's core logs the cause.
const STOPPED_GROUP: [&str; 4] = [
    "openraft::raft::raft_inner",
    "openraft::raft::stream_append",
    "openraft::core::heartbeat::worker",
    "openraft::core::sm::handle",
];

/// A module's former path below `weir_server`, and its current path.
const MOVED: [(&str, &str); 20] = [
    ("announce", "weir_server::control::announce"),
    ("balance", "weir_server::control::balance"),
    ("bootstrap", "weir_cluster::bootstrap"),
    ("command", "weir_server::handlers"),
    ("command::observe", "weir_server::handlers::diagnostics"),
    ("config", "weir_config"),
    ("connection", "weir_server::frontend::connection"),
    ("forward", "weir_server::routing::forward"),
    ("identity", "weir_cluster::identity"),
    ("listener", "weir_server::frontend::listener"),
    ("pubsub", "weir_server::messaging"),
    ("run::desk", "weir_server::control::metadata"),
    ("run::map", "weir_server::control::map"),
    ("run::starter", "weir_server::runtime::starter"),
    ("run::watch", "weir_server::runtime::watch"),
    ("script", "weir_script"),
    ("shard", "weir_shard"),
    ("shard::stamp_clock", "weir_cluster::clock"),
    ("tls", "weir_server::net::tls"),
    ("topology", "weir_cluster::topology"),
];

/// The released and current paths of modules in other crates. Only modules that log are listed.
const RENAMED: &[(&str, &str)] = &[
    ("weir_raft::compaction", "weir_raft::log::compactor"),
    ("weir_raft::connection", "weir_raft::transport::connection"),
    ("weir_raft::latency", "weir_raft::transport::latency"),
    ("weir_raft::lost_tail", "weir_raft::election::lost_tail"),
    ("weir_raft::machine", "weir_raft::snapshot::builder"),
    ("weir_raft::peer_server", "weir_raft::server"),
    ("weir_raft::reversion", "weir_raft::replication::reversion"),
    ("weir_raft::snapshot_receiver", "weir_raft::replication::snapshot_receiver"),
    ("weir_raft::snapshot_transfer", "weir_raft::replication::snapshot_sender"),
    ("weir_shard::dead_letters", "weir_shard::background::payload_work"),
    ("weir_shard::level_check", "weir_shard::write::level_check"),
    ("weir_shard::tiering", "weir_shard::storage::tiering"),
    ("weir_store::reclaim", "weir_store::writer::reclaim"),
];

/// Parses the `log` setting.
pub(super) fn filter(setting: &str) -> Result<Targets, ParseError> {
    let given: Targets = format!("{QUIET},{setting}").parse()?;
    let mut directives: Vec<_> = given.iter().collect();
    // A later directive replaces an earlier one, so the most specific comes last.
    directives.sort_by_key(|(target, _)| target.len());
    let mut filter = given.clone();
    for module in STOPPED_GROUP {
        if !setting.contains(module) && !given.would_enable(module, &Level::DEBUG) {
            filter = filter.with_target(module, LevelFilter::OFF);
        }
    }
    for (old, new) in MOVED {
        let old = format!("weir_server::{old}");
        // A directive that uses the current name takes precedence.
        if directives.iter().any(|(target, _)| new.starts_with(target) && !old.starts_with(target)) {
            continue;
        }
        for (target, level) in &directives {
            if let Some(rest) = selected_below(target, &old) {
                filter = filter.with_target(format!("{new}{rest}"), *level);
            }
        }
    }
    Ok(with_renamed(&filter))
}

/// Repeats each directive that selects a module only by its released path, for the current path.
fn with_renamed(given: &Targets) -> Targets {
    let mut directives: Vec<_> = given.iter().collect();
    directives.sort_by_key(|(target, _)| target.len());
    let mut filter = given.clone();
    for (old, new) in RENAMED {
        for (target, level) in directives.iter().filter(|(target, _)| !new.starts_with(target)) {
            if let Some(rest) = selected_below(target, old) {
                filter = filter.with_target(format!("{new}{rest}"), *level);
            }
        }
    }
    // A directive for exactly the current path takes precedence.
    filter.with_targets(directives)
}

/// The path below `module` that `target` selects. It is empty if `target` selects the whole module.
fn selected_below<'a>(target: &'a str, module: &str) -> Option<&'a str> {
    target.strip_prefix(module).or_else(|| module.starts_with(target).then_some(""))
}

#[cfg(test)]
mod tests {
    #[test]
    fn released_module_names_select_the_moved_code() {
        for (setting, target, enabled) in [
            ("info", "weir_cluster::topology", false),
            ("info,weir_server=debug", "weir_cluster::topology", true),
            ("info,weir_server=debug", "weir_raft::group", false),
            ("info,weir_server::shard=debug", "weir_cluster::clock::step", true),
            ("info,weir_server::shard=debug", "weir_cluster::topology", false),
            ("info,weir_server::script::api=debug", "weir_script::api::redis", true),
            ("info,weir_server::script=off,weir_server=debug", "weir_script::api::redis", false),
            ("info,weir_server=debug,weir_cluster=warn", "weir_cluster::topology", false),
            ("info,weir_shard::tiering=debug", "weir_shard::storage::tiering::rewrite", true),
            ("info,weir_shard::dead_letters=debug", "weir_shard::background::payload_work", true),
            ("weir_raft=debug,weir_raft::latency=off", "weir_raft::transport::latency", false),
            ("weir_raft=debug,weir_raft::transport=off", "weir_raft::transport::latency", false),
            ("debug", "h2::codec", false),
            ("info,openraft=debug", "openraft::core::heartbeat::worker", true),
        ] {
            let filter = super::filter(setting).unwrap();
            assert_eq!(filter.would_enable(target, &tracing::Level::DEBUG), enabled, "{setting}: {target}");
        }
    }

    #[test]
    fn a_stopped_group_logs_no_error_but_a_failed_one_does() {
        let logs = |target| super::filter("info").unwrap().would_enable(target, &tracing::Level::ERROR);
        assert!(!logs("openraft::raft::stream_append") && !logs("openraft::core::heartbeat::worker"));
        assert!(logs("openraft::core::raft_core") && logs("openraft::core::sm::worker"));
    }
}
