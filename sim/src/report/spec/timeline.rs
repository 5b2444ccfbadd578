//! The faults and the operator's events of a specification.

use std::time::Duration;

use toml::Spanned;

use super::{
    SECONDS_MAX, SHARDS_MAX,
    diagnostics::{Source, SpecError},
    file::{self, EventKind, FaultKind, File, Node},
    topology::{find_node, nodes_in_zone},
};

/// How long an event may take unless it has a `timeout-s`.
const EVENT_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Fault {
    /// Time since the start of the load.
    pub(crate) at: Duration,
    /// `None` if the fault is permanent.
    pub(crate) lasts: Option<Duration>,
    pub(crate) kind: FaultKind,
    pub(crate) target: Target,
    /// The label in reports.
    pub(crate) name: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Target {
    Nodes(Vec<usize>),
    LeaderOf(u32),
}

/// A change that an operator makes.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Event {
    /// Time since the start of the load.
    pub(crate) at: Duration,
    /// Time from `at` after which it counts as unfinished.
    pub(crate) timeout: Duration,
    pub(crate) change: Change,
    /// The label in reports.
    pub(crate) name: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    /// A [`FaultKind::LoseDisk`] fault stops the node at the same time, and starts it again after `down`.
    Replace {
        node: usize,
        down: Duration,
    },
    Add(usize),
    Remove(usize),
    Reshard(u32),
    /// Each member in turn shuts down, starts again after this time, and catches up.
    RollingRestart(Duration),
}

/// What faults and events can refer to.
pub(super) struct Context<'a> {
    pub(super) source: &'a Source<'a>,
    pub(super) nodes: &'a [Node],
    pub(super) shards: u32,
    pub(super) seconds: u64,
}

impl Context<'_> {
    /// The faults and the events of `file`, each in order of time.
    pub(super) fn timeline(&self, file: &File) -> Result<(Vec<Fault>, Vec<Event>), SpecError> {
        let mut events = Vec::new();
        for event in &file.events {
            events.push((self.event(event)?, event));
        }
        events.sort_by_key(|(event, _)| event.at);
        self.check_order(&events)?;
        let events: Vec<Event> = events.into_iter().map(|(event, _)| event).collect();

        let mut shards = self.shards;
        let mut faults = Vec::new();
        for event in &events {
            match event.change {
                Change::Reshard(count) => shards = shards.max(count),
                Change::Replace { node, down } => faults.push(Fault {
                    at: event.at,
                    lasts: Some(down),
                    kind: FaultKind::LoseDisk,
                    target: Target::Nodes(vec![node]),
                    name: format!("{}: disk lost", self.nodes[node].name),
                }),
                Change::Add(_) | Change::Remove(_) | Change::RollingRestart(_) => {}
            }
        }
        for fault in &file.faults {
            faults.push(self.fault(fault, shards)?);
        }
        faults.sort_by_key(|fault| fault.at);
        Ok((faults, events))
    }

    fn start(&self, at_s: &Spanned<f64>) -> Result<Duration, SpecError> {
        let (at, seconds) = (*at_s.get_ref(), self.seconds);
        if at > seconds as f64 {
            let message =
                format!("at-s = {at} is after the load ends; lower it, or raise seconds = {seconds}");
            return Err(self.source.error(&at_s.span(), &message));
        }
        self.source.within(at_s, "at-s", 0.0, seconds as f64).map(|at| Duration::from_secs_f64(at.abs()))
    }

    fn duration(&self, value: &Option<Spanned<f64>>, name: &str) -> Result<Option<Duration>, SpecError> {
        let seconds = self.source.optional(value, name, 0.0, SECONDS_MAX as f64)?;
        Ok(seconds.map(|seconds| Duration::from_secs_f64(seconds.abs())))
    }

    fn fault(&self, fault: &file::Fault, shards: u32) -> Result<Fault, SpecError> {
        let (at, lasts) = (self.start(&fault.at_s)?, self.duration(&fault.for_s, "for-s")?);
        let (target, subject) = match (&fault.node, &fault.zone, &fault.leader_of, fault.all) {
            (Some(node), None, None, false) => {
                (Target::Nodes(vec![find_node(self.nodes, node, self.source)?]), node.get_ref().clone())
            }
            (None, Some(zone), None, false) => {
                let nodes = nodes_in_zone(self.nodes, zone.get_ref(), &zone.span(), self.source)?;
                (Target::Nodes(nodes), format!("zone {}", zone.get_ref()))
            }
            (None, None, Some(shard), false) => {
                let shard = self.source.within(shard, "leader-of", 0, shards - 1)?;
                (Target::LeaderOf(shard), format!("leader of shard {shard}"))
            }
            (None, None, None, true) => {
                (Target::Nodes((0..self.nodes.len()).collect()), "all nodes".to_owned())
            }
            _ => {
                let message = "a fault needs exactly one of `node`, `zone`, `leader-of` and `all = true`";
                return Err(self.source.error(&fault.at_s.span(), message));
            }
        };
        let effect = match fault.kind {
            FaultKind::Kill => "process killed",
            FaultKind::PowerOff | FaultKind::LoseDisk => "power off",
            FaultKind::Pause => "process paused",
            FaultKind::Isolate => "cut off",
        };
        let length =
            fault.for_s.as_ref().map_or_else(|| "permanent".to_owned(), |s| format!("{} s", s.get_ref()));
        Ok(Fault { at, lasts, kind: fault.kind, target, name: format!("{subject}: {effect}, {length}") })
    }

    fn event(&self, event: &file::Event) -> Result<Event, SpecError> {
        let kind = *event.kind.get_ref();
        let down = self.duration(&event.down_s, "down-s")?;
        let find = |node| find_node(self.nodes, node, self.source);
        let (change, name) = match (kind, &event.node, &event.zone, &event.shards, down) {
            (EventKind::ReplaceNode, Some(node), None, None, down) => (
                Change::Replace { node: find(node)?, down: down.unwrap_or_default() },
                format!("replace {}", node.get_ref()),
            ),
            (EventKind::AddNode, Some(node), Some(_), None, None) => {
                (Change::Add(find(node)?), format!("add {}", node.get_ref()))
            }
            (EventKind::RemoveNode, Some(node), None, None, None) => {
                (Change::Remove(find(node)?), format!("remove {}", node.get_ref()))
            }
            (EventKind::Reshard, None, None, Some(shards), None) => {
                let shards = self.source.within(shards, "shards", 1, SHARDS_MAX)?;
                (Change::Reshard(shards), format!("reshard to {shards}"))
            }
            (EventKind::RollingRestart, None, None, None, down) => {
                (Change::RollingRestart(down.unwrap_or_default()), "rolling restart".to_owned())
            }
            _ => {
                let keys = match kind {
                    EventKind::ReplaceNode => "replace-node takes `node` and, optionally, `down-s`",
                    EventKind::AddNode => "add-node takes `node` and `zone`",
                    EventKind::RemoveNode => "remove-node takes `node`",
                    EventKind::Reshard => "reshard takes `shards`",
                    EventKind::RollingRestart => "rolling-restart takes only `down-s`, which is optional",
                };
                let message = format!("besides `at-s` and `timeout-s`, {keys}");
                return Err(self.source.error(&event.kind.span(), &message));
            }
        };
        let timeout = self.duration(&event.timeout_s, "timeout-s")?;
        let stops = if kind == EventKind::RollingRestart { self.nodes.len() as u32 } else { 1 };
        let timeout = down.unwrap_or_default() * stops + timeout.unwrap_or(EVENT_TIMEOUT);
        Ok(Event { at: self.start(&event.at_s)?, timeout, change, name })
    }

    /// Checks that each event names a node that is a member at its time.
    fn check_order(&self, events: &[(Event, &file::Event)]) -> Result<(), SpecError> {
        for (index, (event, written)) in events.iter().enumerate() {
            let (Change::Replace { node, .. } | Change::Remove(node)) = event.change else { continue };
            let has =
                |events: &[(Event, &file::Event)], change| events.iter().any(|(e, _)| e.change == change);
            let problem = if has(&events[index..], Change::Add(node)) {
                "is added only later"
            } else if has(&events[..index], Change::Remove(node)) {
                "is already removed by then"
            } else {
                continue;
            };
            let message = format!("{} {problem}; change `at-s` or `node`", self.nodes[node].name);
            return Err(self.source.error(&written.at_s.span(), &message));
        }
        Ok(())
    }
}
