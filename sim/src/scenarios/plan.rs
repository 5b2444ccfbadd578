//! A plan describes a whole run as data: the cluster, its clients, and the faults with their times. A scenario
//! generates one from a seed. It can be saved in a file, so that a run can be shrunk and replayed.

use rand::{SeedableRng, rngs::StdRng};
use serde::{Deserialize, Serialize};

use crate::{
    cluster::{ClusterConfig, Limits},
    faults::{Fault, Planned, planted::Bug},
    operator::script::{Action, Script, ScriptError},
    scenarios::Scenario,
    workload::Crowd,
    world::{conditions::Conditions, sickness::Sickness},
};

/// The version of the plan file format. Raise it when an older file would give a different run, or become invalid.
pub(crate) const FORMAT: u32 = 1;

/// The server's smallest such size then has a few bytes.
pub(crate) const HALVINGS_MAX: u32 = 12;

/// No generated plan has more clients.
const CLIENTS_MAX: u64 = 200;

/// Everything that determines a run. The same plan always gives the same timeline, byte for byte.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Plan {
    /// The version of the file format, which must be [`FORMAT`].
    pub(crate) format: u32,
    pub(crate) scenario: Scenario,
    /// Seeds every random source of the world.
    pub(crate) seed: u64,
    pub(crate) nodes: usize,
    pub(crate) shards: u32,
    pub(crate) keys_per_shard: usize,
    /// How long the clients work before the faults are over.
    pub(crate) work_ms: u64,
    /// The skew with which all wall clocks start. Without it, a run starts at a full minute.
    #[serde(default)]
    pub(crate) clock_offset_ms: u32,
    pub(crate) crowd: Crowd,
    /// Settings of the nodes that differ from the simulator's usual ones.
    pub(crate) settings: Vec<(String, String)>,
    /// How often the server's [fixed sizes](weir_env::thresholds) are halved.
    #[serde(default)]
    pub(crate) halvings: u32,
    /// The longest that a job on another thread takes, such as a read of a block or the encoding of a snapshot.
    #[serde(default)]
    pub(crate) job_delay_ms_max: u64,
    /// The environment of the whole run. Without it: a LAN, large fast disks, and settings for small files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) conditions: Option<Conditions>,
    /// Small limits on memory and disk, for the whole run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) limits: Option<Limits>,
    /// Membership changes. The clients work until the last one is done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) operator: Option<Script>,
    /// The faults, in the order in which they are injected.
    pub(crate) faults: Vec<Planned>,
    /// The most calls that all clients make together, after which they only wait. Shrinking sets it.
    pub(crate) calls_max: Option<u64>,
    /// The planted bug.
    pub(crate) bug: Option<Bug>,
}

/// Why a plan file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PlanError {
    #[error(transparent)]
    Read(#[from] std::io::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("line 1: no \"format\"; this build reads plans of format {FORMAT}")]
    NoFormat,
    #[error("line {line}: unsupported plan format {format}; this build reads format {FORMAT}")]
    UnsupportedFormat { line: usize, format: u32 },
    #[error("line {line}: {field} is {value}, but must be between {least} and {most}")]
    OutOfRange { line: usize, field: &'static str, value: u64, least: u64, most: u64 },
    #[error("line {line}: {error}")]
    Script { line: usize, error: ScriptError },
    #[error("line {line}: {error}")]
    Settings { line: usize, error: weir_config::ConfigError },
}

impl Plan {
    /// The random source for generating a seed's plan. It is separate from the world's.
    pub(crate) fn rng(seed: u64) -> StdRng {
        StdRng::seed_from_u64(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x706c_616e)
    }

    /// Three nodes, with no clients and no faults.
    pub(super) fn empty(scenario: Scenario, seed: u64) -> Self {
        Self {
            format: FORMAT,
            scenario,
            seed,
            nodes: 3,
            shards: 1,
            keys_per_shard: 1,
            work_ms: 0,
            clock_offset_ms: 0,
            crowd: Crowd::default(),
            settings: Vec::new(),
            halvings: 0,
            job_delay_ms_max: 0,
            conditions: None,
            limits: None,
            operator: None,
            faults: Vec::new(),
            calls_max: None,
            bug: None,
        }
    }

    /// Sets the conditions and their clients. Such runs are long, so the clients are few and slow.
    pub(crate) fn impose(&mut self, conditions: Conditions) {
        self.conditions = Some(conditions);
        self.keys_per_shard = 1;
        // Checking a WAIT searches whole disks, which a load fills.
        let waiters = usize::from(conditions.load.is_none());
        self.crowd = Crowd {
            producers: 1,
            repeaters: 1,
            consumers: 2,
            takers: 1,
            quitters: 1,
            readers: 2,
            waiters,
            scratchers: 2,
            pause_ms_max: 800,
            ..Crowd::default()
        };
    }

    /// The conditions, with the slowest syncs that a fault brings.
    pub(crate) fn worst_conditions(&self) -> Option<Conditions> {
        let mut worst = self.conditions?;
        for planned in &self.faults {
            if let Fault::SlowSyncs { sync_ms, .. } = planned.fault {
                worst.sync_ms = worst.sync_ms.max(sync_ms);
            }
        }
        Some(worst)
    }

    /// The codes of the error replies that the plan may cause, besides those of outages.
    pub(crate) fn expected_errors(&self) -> Vec<String> {
        let fills_disk = self.faults.iter().any(|planned| matches!(planned.fault, Fault::DiskFull { .. }));
        let limits_blocking = self.settings.iter().any(|(name, value)| {
            name == "blocked-clients-max" && value.parse().is_ok_and(|most: u64| most < CLIENTS_MAX)
        });
        let hoards = self.crowd.hoarders_exceed_limits;
        let runs_out = fills_disk || hoards || self.crowd.fills_shards;
        let codes = [runs_out.then_some("OOM"), (limits_blocking || hoards).then_some("ERR")];
        codes.into_iter().flatten().map(str::to_owned).collect()
    }

    /// Whether every replica runs, can be reached and syncs its writes once the faults have ended.
    pub(crate) fn do_all_replicas_return(&self) -> bool {
        let is_lasting = |planned: &Planned| {
            matches!(
                planned.fault,
                Fault::Damage { .. } | Fault::Wipe { .. } | Fault::Sick { sickness: Sickness::LostFiles, .. }
            )
        };
        self.operator.is_none() && self.conditions.is_none() && !self.faults.iter().any(is_lasting)
    }

    pub(crate) fn has_clock_jumps(&self) -> bool {
        self.has_fault(|fault| matches!(fault, Fault::ClockJump { .. } | Fault::MonotonicJump { .. }))
    }

    /// Whether such a fault is planned for a time, or in the operator's script.
    pub(crate) fn has_fault(&self, is_wanted: impl Fn(&Fault) -> bool) -> bool {
        let mut actions = self.operator.iter().flat_map(|script| &script.actions);
        self.faults.iter().any(|planned| is_wanted(&planned.fault))
            || actions.any(|action| matches!(action, Action::Inject(fault) if is_wanted(fault)))
    }

    /// The cluster that this plan runs on.
    pub(crate) fn cluster(&self) -> ClusterConfig {
        ClusterConfig {
            nodes: self.nodes,
            shards: self.shards,
            plain_port: self.crowd.needs_plain_port()
                || self.conditions.is_some_and(|world| world.load.is_some()),
            settings: self.settings.clone(),
            conditions: self.conditions,
            limits: self.limits,
            layout: self.operator.as_ref().map(|script| script.layout.clone()).unwrap_or_default(),
            cache_seed: Some(self.seed),
        }
    }

    /// Adds a fault, and extends the workload so that it continues for a while after that fault.
    pub(crate) fn inject(&mut self, at_ms: u64, fault: Fault) {
        self.work_ms = self.work_ms.max(at_ms + fault.lasts_ms() + 500);
        self.faults.push(Planned { at_ms, fault });
        self.faults.sort_by_key(|planned| planned.at_ms);
    }

    /// Adds or replaces a setting of the nodes.
    pub(crate) fn set(&mut self, name: &str, value: impl ToString) {
        self.settings.retain(|(known, _)| known != name);
        self.settings.push((name.to_owned(), value.to_string()));
    }

    /// Parses and validates the text of a plan file. An error names the line.
    pub(crate) fn from_json(text: &str) -> Result<Self, PlanError> {
        #[derive(Deserialize)]
        struct Head {
            format: Option<u32>,
        }
        let line_of = |field: &str| {
            let name = format!("\"{field}\"");
            text.lines().position(|line| line.contains(&name)).map_or(1, |line| line + 1)
        };
        let head: Head = serde_json::from_str(text)?;
        match head.format {
            Some(FORMAT) => {}
            Some(other) => {
                return Err(PlanError::UnsupportedFormat { line: line_of("format"), format: other });
            }
            None => return Err(PlanError::NoFormat),
        }
        let plan: Self = serde_json::from_str(text)?;
        let sizes = [
            ("nodes", plan.nodes as u64, 1, 9),
            ("queue_database", u64::from(plan.crowd.queue_database), 0, 15),
            ("shards", u64::from(plan.shards), 1, 64),
            ("keys_per_shard", plan.keys_per_shard as u64, 1, 1000),
            ("job_delay_ms_max", plan.job_delay_ms_max, 0, 1000),
            ("halvings", u64::from(plan.halvings), 0, u64::from(HALVINGS_MAX)),
        ];
        let conditions = plan.conditions.iter().flat_map(Conditions::ranges);
        let limits = plan.limits.iter().flat_map(Limits::ranges);
        for (field, value, least, most) in sizes.into_iter().chain(conditions).chain(limits) {
            if !(least..=most).contains(&value) {
                return Err(PlanError::OutOfRange { line: line_of(field), field, value, least, most });
            }
        }
        plan.cluster()
            .check_settings()
            .map_err(|error| PlanError::Settings { line: line_of("settings"), error })?;
        if let Some(script) = &plan.operator {
            script
                .validate(plan.nodes)
                .map_err(|error| PlanError::Script { line: line_of("operator"), error })?;
        }
        Ok(plan)
    }

    /// The cluster, its settings and the clients that take part, on one line.
    pub(crate) fn summary(&self) -> String {
        let crowd = serde_json::to_value(self.crowd).unwrap_or_default();
        let present =
            crowd.as_object().into_iter().flatten().filter(|(_, value)| **value != 0 && **value != false);
        let clients: Vec<String> = present.map(|(name, value)| format!("{name}={value}")).collect();
        let mut settings: Vec<String> =
            self.settings.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let others = [("halvings", self.halvings.into()), ("job_delay_ms_max", self.job_delay_ms_max)];
        settings.extend(
            others.iter().filter(|(_, value)| *value > 0).map(|(name, value)| format!("{name}={value}")),
        );
        format!("{} nodes, {} shards; {}; {}", self.nodes, self.shards, clients.join(" "), settings.join(" "))
    }

    pub(crate) fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn impossible_conditions_are_refused() {
        let mut plan = Plan::empty(Scenario::LargeValues, 1);
        plan.impose(Conditions { link_bytes_per_s: Some(0), ..Conditions::default() });
        let error = Plan::from_json(&plan.to_json()).unwrap_err().to_string();
        assert!(error.contains("link_bytes_per_s is 0, but must be between 1024 and"), "{error}");
    }

    #[test]
    fn a_plan_of_another_format_or_with_impossible_values_is_refused_with_its_line() {
        let text = Plan::empty(Scenario::Smoke, 1).to_json();
        assert!(Plan::from_json(&text).is_ok());
        for (from, to, wanted) in [
            (
                "\"format\": 1",
                "\"format\": 7",
                "line 2: unsupported plan format 7; this build reads format 1",
            ),
            ("\"format\": 1,", "", "line 1: no \"format\""),
            ("\"nodes\": 3", "\"nodes\": 0", "line 5: nodes is 0"),
            ("\"nodes\": 3", "\"nodes\": -3", "at line 5"),
            ("\"nodes\"", "\"knots\"", "unknown field `knots`"),
        ] {
            let told = Plan::from_json(&text.replacen(from, to, 1)).unwrap_err().to_string();
            assert!(told.contains(wanted), "{to}: {told}");
        }
    }
}
