//! The configuration checks of `weir doctor`, for a node that has just started.

use super::checks::CONFIGURATION;
use super::facts::{Context, Node, parse_info};
use super::report::{Case, Severity};
use weir_config::Config;

/// The risks that a node sees in its own settings and `INFO` text, as codes of `weir doctor` with a message each.
/// `replication` is the cluster's number of replicas per shard.
pub fn startup_warnings(config: &Config, info: &str, replication: usize) -> Vec<(&'static str, String)> {
    let settings = config.pairs().into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    let (name, info) = (config.name.clone(), Ok(parse_info(info)));
    let node = Node { name, info, settings: Ok(settings), slow_log: Ok(Vec::new()) };
    let mut warnings = Vec::new();
    for check in CONFIGURATION {
        if let Ok(Some(case)) = (check.run)(&node, &Context::default())
            && !is_logged_elsewhere(check.code, &case, config)
        {
            warnings.push((check.code, format!("{}: {}", case.evidence, case.remedy)));
        }
    }
    if replication == 1 {
        let message =
            "each shard has one replica, so a lost disk loses data: see `weir status` for the steps to three";
        warnings.push(("single-replica", message.to_owned()));
    }
    warnings
}

/// Whether the node has its own warning for this case.
fn is_logged_elsewhere(code: &str, case: &Case, config: &Config) -> bool {
    match code {
        // It has no peer credential either.
        "no-password" => {
            config.requirepass.get().is_empty()
                && config.cluster_secret.get().is_empty()
                && !config.tls_cluster
        }
        // Only the plain port is unencrypted.
        "no-tls" => config.tls_port == config.port && config.replica_port == 0,
        // The certificate has expired.
        "certificate-expiring" => case.severity == Severity::Critical,
        _ => false,
    }
}
