//! Settings that CONFIG SET changes while the node runs. A change applies to this node until it restarts, unless CONFIG
//! REWRITE puts it into the settings file. On the plain port, [`Scope::Cluster`] settings change on all nodes instead.

pub mod file;

pub use file::rewrite;

use crate::descriptors::Budget;
use crate::error::SetError;
use crate::events::Chosen;
use crate::schema::Config;
use crate::units::Unit;
use crate::value::parse_bool;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64};
use weir_stream::{Database, StreamSettings};

/// The current value of one setting. Users read it each time they need it, and so see changes at once.
#[derive(Debug, Clone)]
pub struct Setting {
    value: Arc<AtomicI64>,
    /// Whether CONFIG SET has changed the value.
    changed: Arc<AtomicBool>,
    /// From the flags, the environment or the file.
    initial: i64,
}

impl Setting {
    fn new(value: i64) -> Setting {
        Setting { value: Arc::new(value.into()), changed: Arc::default(), initial: value }
    }
    /// The value.
    pub fn get(&self) -> i64 {
        self.value.load(Relaxed)
    }
    /// The value as a size. A negative value becomes 0.
    pub fn size(&self) -> usize {
        usize::try_from(self.get()).unwrap_or(0)
    }
    /// The value of a yes/no setting.
    pub fn on(&self) -> bool {
        self.get() != 0
    }
    fn set(&self, value: i64) {
        self.value.store(value, Relaxed);
        self.changed.store(true, Relaxed);
    }
}

/// Which nodes CONFIG SET on the plain port changes. On the client port it always changes one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// The node that receives the command: resource limits, which depend on the machine, and access to its ports.
    Node,
    /// All nodes, permanently: behaviour that a client expects on each of its connections.
    Cluster,
}

/// How a value is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    Number,
    /// With `kb`, `mb`, `gb`.
    Memory,
    YesNo,
    /// Classes of events.
    Events,
}

impl Form {
    fn text(self, value: i64) -> String {
        match self {
            Form::YesNo => if value != 0 { "yes" } else { "no" }.to_owned(),
            Form::Number | Form::Memory => value.to_string(),
            Form::Events => Chosen(value as u32).to_string(),
        }
    }

    fn toml(self, value: i64) -> String {
        match self {
            Form::YesNo => (value != 0).to_string(),
            Form::Number | Form::Memory => value.to_string(),
            Form::Events => format!("\"{}\"", Chosen(value as u32)),
        }
    }
}

macro_rules! settings {
    ($($(#[$doc:meta])* $field:ident = $key:literal, $form:ident, $range:expr, $scope:ident;)*) => {
        /// The settings that can change at run time. Clones share their values.
        #[derive(Debug, Clone)]
        pub struct Settings {
            $($(#[$doc])* pub $field: Setting,)*
            /// The highest `maxclients` that the open file limit allows.
            clients_max: i64,
            memory_reserve_bytes: Option<u64>,
        }

        impl Settings {
            /// The name and scope of each setting.
            pub const SCOPES: &[(&str, Scope)] = &[$(($key, Scope::$scope),)*];

            /// As they were given at start.
            pub fn new(config: &Config) -> Settings {
                let clients_max = Budget::of(config).clients.as_setting();
                let settings = Settings {
                    $($field: Setting::new(config.$field.as_setting()),)*
                    clients_max,
                    memory_reserve_bytes: config.memory_reserve_bytes,
                };
                settings.maxclients.value.fetch_min(clients_max, Relaxed);
                settings
            }

            /// The reserve beyond `maxmemory`, if a simulation has replaced the usual one.
            #[doc(hidden)]
            pub fn memory_reserve_bytes(&self) -> Option<u64> {
                self.memory_reserve_bytes
            }

            /// What CONFIG SET changed since the node was started, as TOML spells it.
            pub fn changed(&self) -> Vec<(&'static str, String)> {
                let all = [$(($key, &self.$field, Form::$form),)*];
                let changed = all.into_iter().filter(|(_, setting, _)| setting.changed.load(Relaxed));
                changed.map(|(key, setting, form)| (key, form.toml(setting.get()))).collect()
            }

            fn find(&self, key: &str) -> Option<(&Setting, Form, RangeInclusive<i64>)> {
                match key {
                    $($key => Some((&self.$field, Form::$form, $range)),)*
                    _ => None,
                }
            }
        }
    };
}

settings! {
    /// Bytes of data above which writes that add are refused; 0 = none.
    maxmemory = "maxmemory", Memory, 0..=i64::MAX, Node;
    /// Client connections.
    maxclients = "maxclients", Number, 1..=4_294_967_295, Node;
    /// Idle seconds after which a connection is closed; 0 = never.
    timeout = "timeout", Number, 0..=2_147_483_647, Cluster;
    /// Idle seconds before TCP keepalive probes, for new connections; 0 = never.
    tcp_keepalive = "tcp-keepalive", Number, 0..=2_147_483_647, Cluster;
    /// The most bytes of unsent replies per connection.
    client_output_buffer_limit = "client-output-buffer-limit", Memory, 1..=i64::MAX, Node;
    /// The most bytes of unprocessed input per connection.
    client_query_buffer_limit = "client-query-buffer-limit", Memory, 1..=i64::MAX, Node;
    /// Bytes of messages that wait for a subscriber.
    pubsub_output_buffer_limit = "pubsub-output-buffer-limit", Memory, 1..=i64::MAX, Node;
    /// Bytes of messages that wait for another node.
    pubsub_peer_buffer_limit = "pubsub-peer-buffer-limit", Memory, 1..=i64::MAX, Node;
    /// Subscriptions of a connection.
    subscriptions_max = "subscriptions-max", Number, 1..=i64::MAX, Node;
    /// Keys and prefixes that are tracked for client-side caching; 0 = no limit.
    tracking_table_max_keys = "tracking-table-max-keys", Number, 0..=i64::MAX, Node;
    /// The keyspace events that are published.
    notify_keyspace_events = "notify-keyspace-events", Events, 0..=i64::MAX, Cluster;
    /// The database that number 0 stands for on the plain port.
    plain_database = "plain-database", Number, 0..=15, Cluster;
    /// Whether commands that can wake a consumer wait for the earlier writes of their connection on the plain port.
    plain_ordered_writes = "plain-ordered-writes", YesNo, 0..=1, Cluster;
    /// Commands of a connection in flight.
    pipeline_commands_max = "pipeline-commands-max", Number, 1..=1_000_000, Node;
    /// Commands of a transaction.
    multi_commands_max = "multi-commands-max", Number, 1..=i64::MAX, Node;
    /// Milliseconds after which scripts that would wait for a running one get BUSY; 0 = never.
    busy_reply_threshold = "busy-reply-threshold", Number, 0..=i64::MAX, Cluster;
    /// Entries per block of a stream; 0 = no limit.
    stream_node_max_entries = "stream-node-max-entries", Number, 0..=4_294_967_295, Cluster;
    /// Bytes per block of a stream; 0 = no limit.
    stream_node_max_bytes = "stream-node-max-bytes", Memory, 0..=4_294_967_295, Cluster;
    /// `IDMP-DURATION` of new streams.
    stream_idmp_duration = "stream-idmp-duration", Number, 1..=86_400, Cluster;
    /// `IDMP-MAXSIZE` of new streams.
    stream_idmp_maxsize = "stream-idmp-maxsize", Number, 1..=10_000, Cluster;
    /// Bytes of an argument, of connections made from now on.
    proto_max_bulk_len = "proto-max-bulk-len", Memory, 1..=536_870_912, Node;
    /// Arguments of a command, of connections made from now on.
    proto_max_args = "proto-max-args", Number, 1..=1_048_576, Node;
    /// Microseconds from which a call goes into the slow log; 0 = all, -1 = none.
    slowlog_log_slower_than = "slowlog-log-slower-than", Number, -1..=i64::MAX, Cluster;
    /// Entries of the slow log.
    slowlog_max_len = "slowlog-max-len", Number, 0..=1_000_000, Cluster;
    /// Milliseconds from which LATENCY notes an event; 0 = none.
    latency_monitor_threshold = "latency-monitor-threshold", Number, 0..=i64::MAX, Cluster;
    /// Streams of a shard on the page of metrics.
    metrics_streams_max = "metrics-streams-max", Number, 0..=i64::MAX, Node;
    /// Largest forward clock step, in milliseconds, that cluster time follows at once.
    clock_step_ms_max = "clock-step-ms-max", Number, 0..=i64::MAX, Cluster;
    /// Milliseconds after which a dead node's replicas are rebuilt on other nodes; 0 = never.
    auto_repair_delay_ms = "auto-repair-delay-ms", Number, 0..=i64::MAX, Cluster;
    /// Bytes per second at which a new replica gets its shard's existing data; 0 = no limit.
    replica_move_rate = "replica-move-rate", Memory, 0..=i64::MAX, Cluster;
    /// Whether clients on other machines are refused while no password is set.
    protected_mode = "protected-mode", YesNo, 0..=1, Node;
}

trait AsSetting {
    fn as_setting(&self) -> i64;
}

macro_rules! as_setting {
    ($($kind:ty),*) => {
        $(impl AsSetting for $kind {
            fn as_setting(&self) -> i64 {
                // A limit that exceeds `i64` can never be reached, so saturating does not change its effect.
                #[allow(clippy::unnecessary_fallible_conversions, reason = "one text for all kinds")]
                i64::try_from(*self).unwrap_or(i64::MAX)
            }
        })*
    };
}

as_setting!(u32, u64, usize, i64, bool);

impl AsSetting for Chosen {
    fn as_setting(&self) -> i64 {
        i64::from(self.0)
    }
}

/// A validated value that has not been applied yet.
#[derive(Debug)]
pub struct Checked<'a>(&'a Setting, i64, Form);

impl Checked<'_> {
    /// Makes this the setting's current value.
    pub fn apply(&self) {
        self.0.set(self.1);
    }

    /// The value as CONFIG GET shows it.
    pub fn text(&self) -> String {
        self.2.text(self.1)
    }
}

impl Settings {
    /// Parses and validates a new value for `key`. Returns `None` if the key cannot be changed at run time.
    ///
    /// # Errors
    /// The message with which Redis rejects such a value.
    pub fn check(&self, key: &str, text: &str) -> Option<Result<Checked<'_>, String>> {
        let (setting, form, range) = self.find(key)?;
        let value = self.parse_value(key, text, form, range);
        Some(value.map(|value| Checked(setting, value, form)).map_err(|error| error.to_string()))
    }

    fn parse_value(
        &self,
        key: &str,
        text: &str,
        form: Form,
        range: RangeInclusive<i64>,
    ) -> Result<i64, SetError> {
        let value = match form {
            Form::YesNo => i64::from(parse_bool(text).ok_or(SetError::NotYesOrNo)?),
            Form::Memory => Unit::Bytes.parse(text).filter(|bytes| *bytes >= 0).ok_or(SetError::NotMemory)?,
            Form::Events => Chosen::parse(text)?.as_setting(),
            Form::Number => Unit::of(key).parse(text).ok_or(SetError::NotInteger)?,
        };
        if !range.contains(&value) {
            return Err(SetError::OutOfRange { min: *range.start(), max: *range.end() });
        }
        if key == "maxclients" && value > self.clients_max {
            return Err(SetError::TooManyClients { max: self.clients_max });
        }
        Ok(value)
    }

    /// What stream commands have to carry through the log. The initial block limits must be those of the shards.
    pub fn for_streams(&self) -> StreamSettings {
        let blocks = |value: fn(&Setting) -> i64| weir_stream::Settings {
            stream_node_max_entries: value(&self.stream_node_max_entries) as u32,
            stream_node_max_bytes: value(&self.stream_node_max_bytes) as u32,
        };
        let idmp = (self.stream_idmp_duration.get() as u32, self.stream_idmp_maxsize.get() as u32);
        StreamSettings::new(blocks(Setting::get), blocks(|setting| setting.initial), idmp)
    }

    /// `plain-database`.
    pub fn database_zero(&self) -> Database {
        Database::new(self.plain_database.get() as u8).unwrap_or_default()
    }

    /// The value in force, if the key is one of these.
    pub fn show(&self, key: &str) -> Option<String> {
        let (setting, form, _) = self.find(key)?;
        Some(form.text(setting.get()))
    }

    /// The value that the node was started with, if the key is one of these.
    pub fn initial(&self, key: &str) -> Option<Checked<'_>> {
        let (setting, form, _) = self.find(key)?;
        Some(Checked(setting, setting.initial, form))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_gives_the_scope_of_every_setting() {
        let manual = include_str!("../../../../docs/reference/plain-port.md");
        for (name, scope) in Settings::SCOPES {
            let row = if *scope == Scope::Cluster { "| All nodes |" } else { "| One node |" };
            let listed =
                manual.lines().any(|line| line.starts_with(row) && line.contains(&format!("`{name}`")));
            assert!(listed, "add {name} to the row {row} in docs/reference/plain-port.md");
        }
    }

    #[test]
    fn values_are_checked_before_they_are_applied() {
        let settings = Settings::new(&Config::default());
        let wrong = |key, text| settings.check(key, text).unwrap().unwrap_err();
        assert_eq!(wrong("maxmemory", "abc"), "argument must be a memory value");
        assert_eq!(wrong("maxclients", "0"), "argument must be between 1 and 4294967295 inclusive");
        assert_eq!(wrong("timeout", "x"), "argument couldn't be parsed into an integer");
        assert_eq!(wrong("protected-mode", "maybe"), "argument must be 'yes' or 'no'");
        assert!(settings.check("port", "1").is_none());
        let checked = settings.check("maxmemory", "2mb").unwrap().unwrap();
        assert_eq!(settings.maxmemory.get(), 0);
        checked.apply();
        assert_eq!(settings.show("maxmemory").as_deref(), Some("2097152"));
    }
}
