//! Shrinks some of the nodes' limits, so that a short run reaches them.
//!
//! The settings come from the server's own table, so a new numeric one varies unless it is listed here.

use rand::{RngExt, rngs::StdRng};

use super::{hazard::Hazard::Membership, part::Terms, plan::Plan, scale::logarithmic};

/// A setting goes down to this fraction of its default, unless it has a floor.
const SHRINK_MAX: u64 = 4096;

/// The settings that keep their value.
const FIXED: &[&str] = &[
    "port",
    // These must agree with each other, so an environment varies them.
    "heartbeat-ms",
    "election-timeout-ms-min",
    "election-timeout-ms-max",
    "write-timeout-ms",
    // The checkers' bounds assume these.
    "clock-skew-ms-max",
    "clock-step-ms-max",
    "stream-idmp-duration",
    "stream-idmp-maxsize",
    // The final audit reads the WAL with the simulator's own size.
    "wal-segment-bytes",
    // A workload changes it.
    "slowlog-max-len",
];

/// The least values with which the workloads' requests are still valid.
const FLOORS: &[(&str, u64)] = &[
    ("stream-node-max-entries", 2),
    ("stream-node-max-bytes", 256),
    ("maxclients", 2000),
    ("blocked-clients-max", 200),
    ("held-commands-max", 200),
    ("held-bytes-max", 1 << 20),
    ("proto-max-bulk-len", 1 << 20),
    ("proto-max-args", 4096),
    ("multi-commands-max", 1024),
    ("client-query-buffer-limit", 1 << 20),
    ("client-output-buffer-limit", 1 << 20),
    ("queue-commands-max", 2000),
    ("queue-bytes-max", 1 << 20),
    ("command-part-max", 100),
    ("follower-read-staleness-ms-max", 1000),
    ("checksum-interval-ms", 500),
];

/// Shrinks up to 40% of the numeric settings.
pub(super) fn shrink_limits(plan: &mut Plan, terms: &Terms, rng: &mut StdRng) {
    let share = rng.random_range(0..=4u32);
    for setting in weir_config::manual().iter().filter(|setting| !FIXED.contains(&setting.key)) {
        let Ok(default @ 1..) = setting.default.replace('_', "").parse::<u64>() else { continue };
        if rng.random_ratio(share, 10) {
            let floor = FLOORS.iter().find(|(name, _)| *name == setting.key).map(|(_, floor)| *floor);
            plan.set(
                setting.key,
                logarithmic(rng, floor.unwrap_or_else(|| default.div_ceil(SHRINK_MAX))..=default),
            );
        }
    }
    if plan.nodes >= 5 && !terms.has(Membership) && rng.random_bool(0.3) {
        plan.set("replicas", 5);
    }
}

/// Makes snapshots and blocks so small that a short run with this many `workloads` has some.
pub(super) fn draw_usual(workloads: u64, plan: &mut Plan, rng: &mut StdRng) {
    if rng.random_bool(0.8) {
        plan.set("snapshot-log-bytes", logarithmic(rng, 1024 * (1 + workloads)..=32_767));
    }
    if rng.random_bool(0.5) {
        plan.set("checksum-interval-ms", 1000);
    }
    if rng.random_bool(0.5) {
        plan.set("stream-node-max-entries", logarithmic(rng, 2..=15));
    }
    if rng.random_bool(0.15) {
        plan.set("cluster-secret", "secret of the simulated cluster");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lists_name_only_settings_that_exist() {
        for name in FIXED.iter().chain(FLOORS.iter().map(|(name, _)| name)) {
            assert!(weir_config::manual().iter().any(|setting| setting.key == *name), "{name}");
        }
    }
}
