//! The layout of a specification file. Values keep their position so that errors can name a line.

use std::collections::BTreeMap;

use serde::Deserialize;
use toml::Spanned;

/// Node settings by name.
pub(super) type Settings = BTreeMap<String, Spanned<toml::Value>>;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct File {
    pub(super) title: Option<String>,
    pub(super) runs: Option<Spanned<u64>>,
    pub(super) seconds: Option<Spanned<u64>>,
    pub(super) cluster: Cluster,
    pub(super) network: Network,
    pub(super) disk: Disk,
    pub(super) load: Load,
    #[serde(default, rename = "fault")]
    pub(super) faults: Vec<Fault>,
    #[serde(default, rename = "event")]
    pub(super) events: Vec<Event>,
    #[serde(default, rename = "variant")]
    pub(super) variants: Vec<Variant>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Cluster {
    pub(super) nodes: Spanned<Vec<Spanned<Node>>>,
    pub(super) shards: Option<Spanned<u32>>,
    #[serde(default)]
    pub(super) settings: Settings,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a node such as { name = \"n1\", zone = \"a\" }")]
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) zone: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Network {
    pub(super) rtt_ms: Spanned<f64>,
    pub(super) jitter_ms: Option<Spanned<f64>>,
    #[serde(default)]
    pub(super) between: Vec<Between>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Between {
    pub(super) zones: Spanned<Vec<String>>,
    pub(super) rtt_ms: Spanned<f64>,
    pub(super) jitter_ms: Option<Spanned<f64>>,
}

/// Percentiles of the sync time, as `weir-sim probe` prints them.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Disk {
    pub(super) min_ms: Option<Spanned<f64>>,
    pub(super) p50_ms: Spanned<f64>,
    pub(super) p90_ms: Option<Spanned<f64>>,
    pub(super) p99_ms: Option<Spanned<f64>>,
    pub(super) p999_ms: Option<Spanned<f64>>,
    pub(super) max_ms: Option<Spanned<f64>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Load {
    pub(super) producers: Spanned<usize>,
    pub(super) rate: Spanned<f64>,
    pub(super) client: Option<ClientKind>,
    pub(super) port: Option<Port>,
    pub(super) confirm: Option<Spanned<String>>,
    pub(super) consumers: Spanned<usize>,
    pub(super) work_ms: Option<Spanned<f64>>,
    pub(super) lease_ms: Option<Spanned<u64>>,
    pub(super) streams: Option<Spanned<usize>>,
    pub(super) entry_bytes: Option<Spanned<usize>>,
    pub(super) answer_ms: Option<Spanned<u64>>,
    #[serde(default)]
    pub(super) wait_ms: Vec<u64>,
    #[serde(default)]
    pub(super) writers_at_once: Vec<Spanned<usize>>,
    #[serde(default)]
    pub(super) zones: Vec<Spanned<String>>,
}

/// The port that the clients connect to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Port {
    /// They follow redirects to each shard's leader.
    #[default]
    Client,
    /// Each stays with one node, which forwards its commands.
    Plain,
}

/// What a producer does with an append whose outcome is unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[expect(clippy::enum_variant_names, reason = "the standard names of delivery guarantees")]
pub(crate) enum ClientKind {
    /// The producer of the client library, which resends with `IDMP`.
    #[default]
    ExactlyOnce,
    /// A Redis client that resends a plain `XADD`.
    AtLeastOnce,
    /// A Redis client that gives up.
    AtMostOnce,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Fault {
    pub(super) at_s: Spanned<f64>,
    pub(super) kind: FaultKind,
    pub(super) for_s: Option<Spanned<f64>>,
    pub(super) node: Option<Spanned<String>>,
    pub(super) zone: Option<Spanned<String>>,
    pub(super) leader_of: Option<Spanned<u32>>,
    #[serde(default)]
    pub(super) all: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum FaultKind {
    /// The process dies, and its machine refuses connections.
    Kill,
    /// The machine stops responding and loses unsynced data.
    PowerOff,
    /// The process stalls.
    Pause,
    /// The network drops all messages between the target and the rest.
    Isolate,
    /// The machine fails and returns with an empty disk. Only a `replace-node` event causes this.
    #[serde(skip)]
    LoseDisk,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Event {
    pub(super) at_s: Spanned<f64>,
    pub(super) kind: Spanned<EventKind>,
    pub(super) timeout_s: Option<Spanned<f64>>,
    pub(super) node: Option<Spanned<String>>,
    pub(super) zone: Option<Spanned<String>>,
    pub(super) shards: Option<Spanned<u32>>,
    pub(super) down_s: Option<Spanned<f64>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum EventKind {
    ReplaceNode,
    AddNode,
    RemoveNode,
    Reshard,
    RollingRestart,
}

/// Overrides of `[cluster]` and `[load]`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Variant {
    pub(super) name: Spanned<String>,
    #[serde(default)]
    pub(super) settings: Settings,
    pub(super) client: Option<ClientKind>,
    pub(super) port: Option<Port>,
    pub(super) confirm: Option<Spanned<String>>,
    /// The cluster's members, if they are not all nodes outside `standby`.
    pub(super) nodes: Option<Vec<Spanned<String>>>,
    /// The members of a standby cluster.
    pub(super) standby: Option<Vec<Spanned<String>>>,
    pub(super) promote_after_s: Option<Spanned<f64>>,
}
