//! The inputs of the checks.

use super::gap::{Fact, Gap};
use super::usage::{Size, Usage};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use weir_admin::dlq::Policy;
use weir_admin::repair::{Flow, KeyState};
use weir_admin::{DeadLetterStream, GroupRow, GroupWork, Name, Resources, Status, StreamRow, StreamTotals};
use weir_client::{ConsumerInfo, Entry, EntryId, GroupInfo, PendingEntry};
use weir_config::address::{is_loopback, parse_bind};
use weir_stream::delivery::{Filter, Rate};

pub(super) type Fields = BTreeMap<String, String>;

pub(super) fn parse_info(text: &str) -> Fields {
    let pairs = text.lines().filter_map(|line| line.split_once(':'));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

pub(super) struct Cluster {
    pub(super) status: Fact<Status>,
    /// All members, or without a status only the node in `--url`.
    pub(super) nodes: Vec<Node>,
    pub(super) keyspace: Fact<Keyspace>,
}

pub(super) struct Node {
    pub(super) name: String,
    pub(super) info: Fact<Fields>,
    pub(super) settings: Fact<Fields>,
    pub(super) slow_log: Fact<Vec<SlowCommand>>,
}

impl Node {
    pub(super) fn unknown(name: &str, why: &Gap) -> Node {
        Node {
            name: name.to_owned(),
            info: Err(why.into()),
            settings: Err(why.into()),
            slow_log: Err(why.into()),
        }
    }

    /// A field of INFO.
    pub(super) fn field<T: FromStr>(&self, name: &str) -> Fact<T> {
        lookup(&self.info, name)
    }

    pub(super) fn setting<T: FromStr>(&self, name: &str) -> Fact<T> {
        lookup(&self.settings, name)
    }

    /// A boolean setting. CONFIG GET has two spellings for them.
    pub(super) fn is_on(&self, name: &str) -> Fact<bool> {
        Ok(matches!(&*self.setting::<String>(name)?, "yes" | "true"))
    }

    /// Whether other machines can connect to it.
    pub(super) fn is_exposed(&self) -> Fact<bool> {
        let bound = parse_bind(&self.setting::<String>("bind")?).map_err(Gap::new)?;
        Ok(bound.iter().any(|address| !is_loopback(&address.host)))
    }

    /// The memory of the data that cannot be evicted. In an older release, that is all data.
    pub(super) fn pinned_bytes(&self) -> Fact<u64> {
        self.field("used_memory_pinned").or_else(|_| self.field("used_memory"))
    }

    /// The memory that counts toward `maxmemory`.
    pub(super) fn charged_bytes(&self) -> Fact<u64> {
        self.field("used_memory_charged").or_else(|_| self.pinned_bytes())
    }

    /// The memory of its container or machine.
    pub(super) fn system_memory(&self) -> Fact<u64> {
        let bytes = self.field("system_memory_limit_bytes").or_else(|_| self.field("total_system_memory"))?;
        if bytes == 0 { Err(Gap::new("the system does not report its memory")) } else { Ok(bytes) }
    }
}

pub(super) fn lookup<T: FromStr>(fields: &Fact<Fields>, name: &str) -> Fact<T> {
    let value = fields.as_ref()?.get(name).and_then(|value| value.parse().ok());
    value.ok_or_else(|| Gap::new("the node runs an older release, or its system does not report this"))
}

pub(super) struct SlowCommand {
    /// Unix seconds.
    pub(super) at_s: u64,
    pub(super) took: Duration,
    pub(super) args: Vec<Bytes>,
    pub(super) client: String,
}

/// All streams that the user may read.
#[derive(Clone)]
pub(super) struct Keyspace {
    pub(super) now_ms: u64,
    pub(super) totals: StreamTotals,
    pub(super) largest: Size,
    /// The hash tag of most listed streams in database 0, if there is one.
    pub(super) common_tag: Fact<Option<TagUse>>,
}

#[derive(Clone)]
pub(super) struct TagUse {
    pub(super) tag: Name,
    /// The streams in database 0 that have the tag.
    pub(super) tagged: u64,
    /// All streams in database 0.
    pub(super) streams: u64,
}

pub(super) struct Stream {
    pub(super) row: StreamRow,
    pub(super) details: Fact<StreamDetails>,
    /// The entries that RETAIN-UNACKED keeps although no group will deliver them.
    pub(super) skipped: Fact<u64>,
    /// Its earliest timers.
    pub(super) timers: Fact<Vec<Timer>>,
    /// Whether an inspected group has a FILTER.
    pub(super) has_filters: bool,
    /// Its newest entries. They are read only if the policy of an inspected group names a field.
    pub(super) recent: Fact<Vec<Entry>>,
    /// Its newest dead letters that were not replayed or deleted.
    pub(super) letters: Fact<Vec<Letter>>,
}

pub(super) struct Letter {
    pub(super) id: EntryId,
    pub(super) group: Name,
    /// The stream that holds it.
    pub(super) kept_in: DeadLetterStream,
}

/// A second reading of a group with a policy.
pub(super) struct Progress {
    pub(super) work: GroupWork,
    /// The jobs that have had their first delivery since the listing, which is at least a second ago if any are being retried.
    pub(super) started: u64,
    /// The jobs that have left its backlog since then.
    pub(super) ended: u64,
}

pub(super) struct Timer {
    pub(super) token: Name,
    pub(super) due_ms: u64,
    pub(super) rule: Rule,
    /// NOOVERLAP.
    pub(super) skips_overlap: bool,
    pub(super) hold: Option<Hold>,
    /// The fields of its entry whose names and values are short enough for an option, with their positions.
    pub(super) short_fields: Vec<(usize, String, Name)>,
}

/// The unfinished entry for which a series has skipped occurrences.
pub(super) struct Hold {
    pub(super) id: EntryId,
    pub(super) skipped: u64,
    pub(super) state: String,
    /// `None` if no group receives the entries of the series.
    pub(super) group: Option<Name>,
}

/// The sampled jobs of one task that workers have returned, because they do not know it.
pub(super) struct UnknownTask {
    pub(super) jobs: u64,
    pub(super) oldest: EntryId,
}

pub(super) enum Rule {
    Once,
    Every { ms: u64 },
    Cron { expression: String, zone: String },
}

/// From XINFO STREAM.
pub(super) struct StreamDetails {
    pub(super) first_id: Option<EntryId>,
    pub(super) last_id: EntryId,
    /// The number of entries that were ever trimmed or deleted.
    pub(super) removed: u64,
    /// The larger of the first and the last entry.
    pub(super) entry_bytes: u64,
    /// Whether it has a bound on its length, age or size.
    pub(super) has_retention: bool,
    /// RETAIN-DURATION, or 0.
    pub(super) retain_s: u64,
    /// RETAIN-BYTES, or 0.
    pub(super) retain_bytes: u64,
    /// RETAIN-UNACKED.
    pub(super) drops_acknowledged: bool,
}

impl StreamDetails {
    /// Whether the stream no longer reaches back to `id`.
    pub(super) fn has_trimmed(&self, id: EntryId) -> bool {
        self.first_id.map_or(id <= self.last_id, |first| id < first)
    }
}

pub(super) struct Group {
    pub(super) stream: Arc<Stream>,
    pub(super) row: GroupRow,
    /// At least a second newer than `row` if the group has a large lag.
    pub(super) info: Fact<GroupInfo>,
    pub(super) consumers: Fact<Vec<ConsumerInfo>>,
    /// The start of the pending list.
    pub(super) pending: Fact<Vec<PendingEntry>>,
    /// By name.
    pub(super) unknown_tasks: Fact<BTreeMap<Vec<u8>, UnknownTask>>,
    /// The first entry that the group has not received.
    pub(super) next_id: Fact<Option<EntryId>>,
    /// Its `exhausted` leaves out entries that are just being moved to the dead-letter stream.
    pub(super) policy: Fact<Option<Policy>>,
    /// The number of pending entries whose payload the group holds. They need not be in the stream.
    pub(super) replayed: u64,
    /// RATE and KEYRATE, as far as the policy has them.
    pub(super) rates: Vec<(&'static str, Rate)>,
    /// Whether the policy has an option that is useless without ordering keys.
    pub(super) expects_keys: bool,
    pub(super) flow: Fact<Flow>,
    /// The blocked keys, and then those with the longest wait. Empty without a KEYFIELD.
    pub(super) keys: Fact<Vec<KeyState>>,
    pub(super) fields: Fact<PolicyFields>,
    /// `None` without a policy.
    pub(super) progress: Fact<Option<Progress>>,
}

/// The options of a policy that name a field of the entries.
#[derive(Clone, Default, PartialEq)]
pub(super) struct PolicyFields {
    pub(super) key: Option<Bytes>,
    pub(super) priority: Option<Bytes>,
    pub(super) filter: Option<Filter>,
}

/// A group with a smaller lag is not behind.
pub(super) const LAG_MIN: u64 = 100;

/// Facts of the whole cluster that the checks of streams and groups use.
#[derive(Default)]
pub(super) struct Context {
    /// Cluster time when the streams were listed.
    pub(super) now_ms: u64,
    pub(super) stale_after: Duration,
    pub(super) blocked_clients: u64,
    pub(super) connected_clients: Option<u64>,
    /// False if every node reports that it has no timer.
    pub(super) may_have_timers: bool,
    /// By shard, those of the nodes of its replicas.
    resources: BTreeMap<u32, Vec<Resources>>,
    /// By shard, those of the node of its leader.
    leaders: BTreeMap<u32, Resources>,
}

impl Context {
    pub(super) fn new(cluster: &Cluster, stale_after: Duration) -> Context {
        let counts = |name| cluster.nodes.iter().map(move |node| node.field::<u64>(name).ok());
        let (mut resources, mut leaders) = (BTreeMap::new(), BTreeMap::new());
        if let Ok(status) = &cluster.status {
            for shard in &status.shards {
                let nodes = shard.voters().filter_map(|voter| status.node(&voter.node)?.resources);
                resources.extend(shard.shard.zip(Some(nodes.collect())));
                let leader = shard.leader.as_ref().and_then(|name| status.node(name)?.resources);
                leaders.extend(shard.shard.zip(leader));
            }
        }
        Context {
            now_ms: cluster.keyspace.as_ref().map_or(0, |keyspace| keyspace.now_ms),
            stale_after,
            blocked_clients: counts("blocked_clients").flatten().sum(),
            connected_clients: counts("connected_clients")
                .sum::<Option<u64>>()
                .filter(|_| !cluster.nodes.is_empty()),
            may_have_timers: cluster.status.is_err()
                || cluster.nodes.is_empty()
                || counts("timers_waiting").any(|count| count != Some(0)),
            resources,
            leaders,
        }
    }

    /// The resources of the node that leads `shard`.
    pub(super) fn leader(&self, shard: u32) -> Fact<&Resources> {
        self.leaders.get(&shard).ok_or_else(|| Gap::new("the memory of the shard's leader is unknown"))
    }

    /// The largest share that `size` takes of the memory or volume of a node with a replica of `shard`.
    pub(super) fn usage(&self, shard: u32, size: Size) -> Fact<Usage> {
        Usage::highest(size, self.resources.get(&shard).into_iter().flatten().copied())
    }

    /// The age of an entry. `None` if its ID is not a time, because the producer chose it.
    pub(super) fn age(&self, id: EntryId) -> Option<Duration> {
        const YEAR_2001_MS: u64 = 1_000_000_000_000;
        (id.ms >= YEAR_2001_MS).then(|| Duration::from_millis(self.now_ms.saturating_sub(id.ms)))
    }
}
