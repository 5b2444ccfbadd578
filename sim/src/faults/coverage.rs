//! A table of the faults that were injected at each point, over many runs, and the cells that must not stay empty.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{cluster::membership::Step, world::disk::DiskStep};

/// The row of power losses that are aimed at a step of a checkpoint or a compaction.
pub(crate) const CUT_AT_STEP: &str = "power off at a step";

/// What one or more runs exercised.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Coverage {
    /// How often each fault was injected at each point.
    faults: BTreeMap<String, BTreeMap<String, u64>>,
    /// How often events such as redeliveries occurred.
    events: BTreeMap<String, u64>,
}

impl Coverage {
    pub(crate) fn count(&mut self, fault: &str, point: &str) {
        *self.faults.entry(fault.to_owned()).or_default().entry(point.to_owned()).or_default() += 1;
    }

    pub(crate) fn count_events(&mut self, name: &str, count: u64) {
        *self.events.entry(name.to_owned()).or_default() += count;
    }

    /// The event counts on one line, if there are any.
    pub(crate) fn events(&self) -> Option<String> {
        let counts: Vec<String> = self.events.iter().map(|(name, count)| format!("{count} {name}")).collect();
        (!counts.is_empty()).then(|| format!("exercised: {}", counts.join(", ")))
    }

    pub(crate) fn add(&mut self, other: &Self) {
        for (name, count) in &other.events {
            self.count_events(name, *count);
        }
        for (fault, points) in &other.faults {
            for (point, count) in points {
                *self.faults.entry(fault.clone()).or_default().entry(point.clone()).or_default() += count;
            }
        }
    }

    fn at(&self, fault: &str, point: &str) -> u64 {
        self.faults.get(fault).and_then(|points| points.get(point)).copied().unwrap_or(0)
    }

    /// The table: one row a fault, one column a point.
    pub(crate) fn table(&self) -> String {
        let mut points: Vec<&String> = self.faults.values().flat_map(BTreeMap::keys).collect();
        points.sort_unstable();
        points.dedup();
        let mut rows = vec![vec!["fault".to_owned()]];
        rows[0].extend(points.iter().copied().cloned());
        for fault in self.faults.keys() {
            let counts = points.iter().map(|point| self.at(fault, point));
            let cells = counts.map(|count| if count == 0 { "-".to_owned() } else { count.to_string() });
            rows.push([fault.clone()].into_iter().chain(cells).collect());
        }
        weir_admin::format_table(&rows, |column| column > 0)
    }

    /// Cells that can be reached and were not.
    pub(crate) fn missing(&self) -> Vec<String> {
        reachable()
            .filter(|(fault, point)| self.at(fault, point) == 0)
            .map(|(fault, point)| format!("{fault} at {point}"))
            .collect()
    }
}

/// The faults that are injected between two ticks.
const BETWEEN: [&str; 38] = [
    "bridge (held)",
    "bridge (lost)",
    "clients cut",
    "clock back",
    "clock forward",
    "cut from clients (held)",
    "cut from clients (lost)",
    "cut from nodes (held)",
    "cut from nodes (lost)",
    "damaged block file",
    "deaf (lost)",
    "delay",
    "disk full",
    "file cut short",
    "flipped bit",
    "hold",
    "hold and pause",
    "install cut",
    "isolated (held)",
    "isolated (lost)",
    "kill all",
    "kill follower",
    "kill leader",
    "kill node",
    "lost links",
    "lost node",
    "mute (lost)",
    "pause follower",
    "pause leader",
    "pause node",
    "power loss of all",
    "power off follower",
    "power off leader",
    "power off node",
    "slow disk",
    "slow syncs",
    "transfer",
    "wiped disk",
];

/// Points inside a node's disk work at which a process or a machine dies.
const INSIDE: [&str; 11] = [
    "log create",
    "log rename",
    "log resize",
    "log sync",
    "log sync directory",
    "log write",
    "snapshot create",
    "snapshot rename",
    "snapshot sync",
    "snapshot sync directory",
    "snapshot write",
];

/// Faults that die at such a point.
const DYING: [&str; 4] = ["kill follower", "kill leader", "power off follower", "power off leader"];

fn reachable() -> impl Iterator<Item = (&'static str, String)> {
    let between = BETWEEN.iter().map(|fault| (*fault, "between steps"));
    let inside = DYING.iter().flat_map(|fault| INSIDE.iter().map(|point| (*fault, *point)));
    let triggered = ["triggered crash", "triggered partition"]
        .into_iter()
        .flat_map(|fault| Step::ALL.map(|step| (fault, step.name())));
    let syncs = [("failed sync", "log sync"), ("failed sync", "block sync")];
    let fixed = between.chain(inside).chain(triggered).chain(syncs);
    let steps = DiskStep::ALL.map(|step| (CUT_AT_STEP, step.name()));
    fixed.map(|(fault, point)| (fault, point.to_owned())).chain(steps)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_cell_that_can_be_reached_is_named() {
        let mut coverage = Coverage::default();
        for (fault, point) in reachable() {
            coverage.count(fault, &point);
        }
        assert_eq!(coverage.missing(), Vec::<String>::new());
        let mut rest = Coverage::default();
        for (fault, point) in
            reachable().filter(|(fault, point)| (*fault, point.as_str()) != ("kill leader", "log sync"))
        {
            rest.count(fault, &point);
        }
        assert_eq!(rest.missing(), ["kill leader at log sync"]);
        rest.add(&coverage);
        assert_eq!(rest.missing(), Vec::<String>::new());
        assert_eq!(rest.table().lines().count(), 43);
    }
}
