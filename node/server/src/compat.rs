//! The public paths and signatures of release 0.1.0, so that programs written against it keep compiling.
//!
//! Nothing may be removed from this file, and no code in this workspace should use it.

#![allow(missing_docs, reason = "the items are documented at their current paths")]

use crate::node::Node;
use std::sync::Arc;
use weir_env::time::{Duration, Instant};
use weir_stream::Slot;

pub mod acl {
    pub mod change {
        pub use crate::control::users::{Edit, USER_BYTES_MAX, USERS_MAX};
        use crate::node::Node;
        use std::collections::BTreeMap;
        use std::sync::Arc;

        pub async fn change<T>(
            node: &Arc<Node>,
            edit: impl Fn(&BTreeMap<Vec<u8>, super::user::User>) -> Result<(Edit, T), String> + Send,
        ) -> Result<T, String> {
            crate::control::users::change(&node.metadata, &node.acl, None, edit).await
        }
    }
    pub mod check {
        pub use weir_cluster::acl::check::{Checked, Denied, Need, named_keys_were_checked, need, refusal};
    }
    pub mod directory {
        pub use weir_cluster::acl::directory::{Directory, UserChange, Users};
    }
    pub mod facts {
        pub use weir_command::facts::{CATEGORIES, Fact, all, has_subcommands, of, of_category};
        pub use weir_command::table::is_command;
    }
    pub mod log {
        pub use weir_cluster::acl::log::{AclLog, Event, Reason};
    }
    pub mod user {
        pub use weir_cluster::acl::user::{KeyPattern, RuleError, Selector, User, hash, same_hash};
        pub use weir_command::request::acl::{DEFAULT, has_spaces};
    }
}

pub mod announce {
    pub use crate::control::announce::{Announcement, answer};
    use crate::node::Node;
    use std::sync::Arc;

    pub const KIND_ANNOUNCE: u16 = weir_cluster::rpc::Rpc::Announce.number();

    pub async fn run(node: Arc<Node>) {
        crate::runtime::wiring::announcer(&node).run().await;
    }
}

pub mod balance {
    use crate::control::balance::Balancer;
    use crate::node::Node;
    use std::sync::Arc;

    pub async fn run(node: Arc<Node>) {
        Balancer::new(node.meta.clone(), node.shards.clone(), node.topology.clone()).run().await;
    }
}

pub mod bootstrap {
    pub use weir_cluster::bootstrap::{Hello, Introduction, found};

    pub const KIND_HELLO: u16 = weir_cluster::rpc::Rpc::Hello.number();
}

pub mod clients {
    pub use crate::client::{Client, Clients, State};
    pub use weir_command::request::client::{ClientFilter, ClientType};
}

pub mod cluster {
    pub use crate::handlers::cluster::execute;
    pub mod lines {
        pub use crate::handlers::cluster::lines::{
            config_epoch, is_master, led_ranges, line, master_of, nodes, shard_hex, shard_of,
        };
    }
    pub mod slots {
        pub use crate::handlers::cluster::slots::{len, shards, slots};
    }
}

pub mod command {
    pub use weir_command::request::client::{ClientCall, ReplyMode};
    pub use weir_command::{Block, Control, Request, ScanCall, error, parse, parse_as};
    pub use weir_stream::glob;
    pub mod acl {
        pub use weir_command::request::acl::AclCall;
    }
    pub mod control {}
    pub mod functions {
        pub use weir_command::request::functions::{Change, FunctionCall, Policy};
    }
    pub mod import {
        pub use weir_command::request::import::{FieldsetCall, Fieldsets, Import};
    }
    pub mod introspect {
        pub use weir_command::table::introspect::{all, count, docs, info};
    }
    pub mod late {
        pub use weir_command::late::Late;
    }
    pub mod observe {
        pub use weir_command::request::diagnostics::ObserveCall;
    }
    pub mod parse {
        pub use weir_command::Refused;
    }
    pub mod pubsub {
        pub use weir_command::request::pubsub::{PubSubCall, Question};
    }
    pub mod reply {
        pub use weir_command::reply::{encode, is_long};
    }
    pub mod scan {}
    pub mod scripts {
        pub use weir_command::request::scripts::{ScriptCall, Scripting, Text};
    }
    pub mod settings {}
    pub mod syntax {
        pub use weir_command::syntax::{Argument, Kind, arguments};
    }
    pub mod table {
        pub use weir_command::errors::wrong_arity;
        pub use weir_command::table::{
            ADMIN, ALL, ALL_BUT_LAST, BLOCKING, DANGEROUS, DENYOOM, FAST, FLAG_NAMES, Flags, KeyPositions,
            KeyUse, Keys, LEADER_ONLY, LOADING, MOVABLEKEYS, NO_AUTH, NO_MULTI, NOSCRIPT, ONE, PAIRS, PUBSUB,
            Parse, READONLY, Row, SECOND, STALE, TWO, WRITE, find, find_full, find_sub, resolve,
            resolve_found, rows, sort_options,
        };
    }
}

pub mod config {
    pub use weir_config::{
        ADMIN_PORT_OFFSET, Config, ConfigError, DEFAULT_TOML, DebugCommand, Durability, Member,
        PEER_PORT_OFFSET, PORT_MAX, Secret, Setting, Sources, TlsAuthClients, env_name, manual,
        parse_members,
    };
    pub mod address {
        pub use weir_config::address::{authority, local_host};
    }
    pub mod environment {
        pub use weir_config::env_name;
        pub use weir_config::environment::{is_service_link, key_of};
    }
}

pub mod connection {
    pub use crate::frontend::connection::{OUTPUT_PAUSE_BYTES, READ_AHEAD_BYTES, READS_IN_FLIGHT_MAX};
}

pub mod error {
    pub use weir_cluster::Error;
}

pub mod events {
    pub use weir_config::events::Chosen;
}

pub mod identity {
    pub use weir_cluster::identity::{
        DIR_FORMAT, DataDir, Founder, Founding, Identity, Phase, draw_hex, list, same_members,
    };
}

pub mod info {
    pub use crate::handlers::info::{
        WEIR_VERSION, info, memory_stats, memory_total, resident_bytes, role, role_name, totals, whole_role,
    };
    use crate::node::Node;
    pub use weir_command::errors::OUT_OF_MEMORY;
    pub use weir_command::facts::REDIS_VERSION;

    pub fn data_bytes(node: &Node) -> u64 {
        node.shards.data_bytes()
    }

    pub fn out_of_memory(node: &Node) -> bool {
        node.shards.out_of_memory(&node.settings)
    }
}

pub mod listener {
    pub use crate::client::Kind;
    pub use crate::frontend::listener::serve;
    pub use crate::net::bind_all;
}

pub mod meta {
    pub use weir_cluster::map::{
        ClusterMap, ClusterSettings, MetaCommand, MetaMachine, NodeEntry, ShardEntry, decode_map, encode_map,
        initial_shards, split_slots,
    };
}

pub mod metrics {
    pub use crate::telemetry::metrics::{CommandMetrics, Metrics};
    pub use weir_metrics::{Counter, Gauge, Histogram, SIZE_BOUNDS, TIME_BOUNDS_US};
    pub use weir_shard::ShardMetrics;
    pub use weir_shard::metrics::Progress;
}

pub mod observe {
    pub use crate::telemetry::{Observe, without_secrets};
    pub mod baseline {
        pub use crate::telemetry::baseline::{Baseline, CommandCounts};
    }
    pub mod doctor {
        pub use crate::handlers::doctor::memory;
    }
    pub mod latency {
        pub use crate::telemetry::latency::Events;
    }
    pub mod monitor {
        pub use crate::telemetry::monitor::{Monitors, line};
    }
    pub mod rates {
        use crate::node::Node;
        pub use crate::telemetry::rates::Rates;
        use std::sync::Arc;

        pub async fn run(node: Arc<Node>) {
            crate::telemetry::rates::run(node.env.clone(), node.metrics.clone(), node.observe.rates.clone())
                .await;
        }
    }
    pub mod saves {
        pub use crate::handlers::diagnostics::save;
        pub use crate::telemetry::saves::Saves;
    }
    pub mod slowlog {
        pub use crate::telemetry::slowlog::{Slow, SlowLog};
    }
}

pub mod pause {
    pub use crate::client::pause::Pause;
}

pub mod pubsub {
    use crate::node::Node;
    use std::sync::Arc;
    pub use weir_command::request::pubsub::{Message, Scope};

    pub fn publish(node: &Arc<Node>, message: &Message) -> usize {
        node.publisher.publish(message)
    }

    pub fn forget(node: &Node, session: &mut crate::session::Session) {
        session.unsubscribe_all(&node.pubsub);
    }

    pub mod hub {
        pub use crate::messaging::hub::{Hub, Subscriptions};
        pub use weir_command::request::pubsub::SubscriptionKind;
    }
    pub mod inbox {
        pub use crate::client::inbox::{Delivery, Inbox};
    }
    pub mod outbox {}
}

pub mod recent {
    pub use weir_cluster::recent::Recent;
}

pub mod redis_conf {
    pub use weir_config::redis_conf::{Translation, translate, translate_with_warnings};
}

pub mod route {
    pub use crate::routing::redirect::Redirect;
    pub use crate::routing::router::{Access, Held, HeldPlace};
}

pub mod run {
    pub use crate::runtime::{RunningNode, start_node};
}

pub mod script {
    pub use weir_script::{Call, Exec, Host, Job, Reach, Source, Step};
    pub mod functions {
        pub use weir_cluster::functions::{
            Declared, FunctionLibrary, Functions, FunctionsChange, Libraries, check,
        };
    }
    pub mod host {
        pub use weir_script::Host;
    }
    pub mod job {
        pub use weir_script::{Call, Exec, Job, Reach, Step};
    }
    pub mod library {
        use crate::node::Node;
        use std::sync::Arc;
        pub use weir_cluster::scripts::{Library, LibraryChange};

        pub async fn load(node: &Arc<Node>, source: &super::Source) -> Result<(), String> {
            Ok(crate::control::scripts::load(&node.metadata, source).await?)
        }

        pub async fn flush(node: &Arc<Node>) -> Result<(), String> {
            Ok(crate::control::scripts::flush(&node.metadata).await?)
        }
    }
    pub mod source {
        pub use weir_script::Source;
        pub use weir_script::source::{library_name, sha1_hex};
    }
    pub mod vm {
        pub use weir_script::progress::{End, Progress, STEPS_PER_SECOND};
        pub use weir_script::vm::{Ran, Vm};
    }
}

pub mod settings {
    pub use weir_config::settings::file::rewrite;
    pub use weir_config::settings::{Checked, Setting, Settings};
}

pub mod shard {
    pub use weir_cluster::ShardId;
    pub use weir_shard::{
        Answer, Park, Pending, ReadMode, ShardHandle, ShardOptions, Unanswered, Unblock, start,
    };
    pub mod applier {}
    pub mod backlog {
        pub use weir_shard::backlog::{Backlog, DEFER_BYTES};
    }
    pub mod batcher {}
    pub mod duties {}
    pub mod handle {
        pub use weir_shard::{Answer, Limits, Park, Pending, ReadMode, ShardHandle, Unanswered, Unblock};
    }
    pub mod holds {}
    pub mod in_flight {}
    pub mod reader {}
    pub mod scripts {}
    pub mod snapshots {}
    pub mod stamp_clock {
        pub use weir_cluster::clock::{Reading, StampClock};
    }
    pub mod start {
        pub use weir_shard::{ShardOptions, start};
    }
    pub mod trials {}
    pub mod waiters {}
}

pub mod tls {
    pub use crate::net::tls::Tls;
}

pub mod topology {
    pub use weir_cluster::topology::{Leadership, Topology, View};
}

#[doc(hidden)]
impl Node {
    pub fn hold_max(&self) -> Duration {
        self.router.hold_max()
    }

    pub async fn route(
        &self,
        slot: Slot,
        access: route::Access,
        bytes: usize,
        until: Instant,
    ) -> Result<shard::ShardHandle, route::Redirect> {
        self.router.route(slot, access, bytes, until).await
    }

    pub async fn redirect(&self, slot: Slot, until: Instant) -> route::Redirect {
        self.router.redirect(slot, until).await
    }

    pub fn route_now(
        &self,
        slot: Slot,
        access: route::Access,
    ) -> Option<Result<shard::ShardHandle, route::Redirect>> {
        self.router.route_now(slot, access)
    }
}

/// For `Host::attach(&node)`.
#[doc(hidden)]
impl weir_script::Services for Node {
    fn clock(&self) -> Arc<dyn weir_env::Clock> {
        self.env.clock.clone()
    }

    fn publish_message(self: Arc<Self>, message: &pubsub::Message) {
        self.publisher.publish(message);
    }
}
