//! Builds the log filter. Module names of release 0.1.0 still select the code that has since moved.

use tracing_subscriber::filter::{ParseError, Targets};

/// These libraries log every message, and Weir reports what matters itself. Naming one in `--log` overrides this.
/// `raft_inner` logs an error for each message that reaches a stopped group, such as that of a removed shard.
const QUIET: &str = "openraft=error,openraft::raft::raft_inner=off,\
    h2=warn,hyper=warn,hyper_util=warn,object_store=warn,tower=warn,tonic=warn";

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

/// Parses the `log` setting.
pub(super) fn filter(setting: &str) -> Result<Targets, ParseError> {
    let given: Targets = format!("{QUIET},{setting}").parse()?;
    let mut directives: Vec<_> = given.iter().collect();
    // A later directive replaces an earlier one, so the most specific comes last.
    directives.sort_by_key(|(target, _)| target.len());
    let mut filter = given.clone();
    for (old, new) in MOVED {
        let old = format!("weir_server::{old}");
        // A directive that uses the current name takes precedence.
        if directives.iter().any(|(target, _)| new.starts_with(target) && !old.starts_with(target)) {
            continue;
        }
        for (target, level) in &directives {
            if let Some(rest) = target.strip_prefix(&old).or_else(|| old.starts_with(target).then_some("")) {
                filter = filter.with_target(format!("{new}{rest}"), *level);
            }
        }
    }
    Ok(filter)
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
            ("debug", "h2::codec", false),
        ] {
            let filter = super::filter(setting).unwrap();
            assert_eq!(filter.would_enable(target, &tracing::Level::DEBUG), enabled, "{setting}: {target}");
        }
    }
}
