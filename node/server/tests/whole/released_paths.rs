//! Every public path of release 0.1.0. This file stops compiling if one disappears.

macro_rules! exist {
    ($($import:item)*) => { $(#[allow(unused_imports, reason = "only has to resolve")] const _: () = { $import };)* };
}

exist! {
    use weir_server::config::{ADMIN_PORT_OFFSET, Config, ConfigError, DEFAULT_TOML, DebugCommand, Durability,
        Member, PEER_PORT_OFFSET, PORT_MAX, Secret, Setting, Sources, TlsAuthClients, env_name, manual,
        parse_members};
    use weir_server::error::{Error};
    use weir_server::events::{Chosen};
    use weir_server::run::{RunningNode, start_node};
    use weir_server::clients::{Client, ClientFilter, ClientType, Clients, State};
    use weir_server::command::{Block, ClientCall, Control, ReplyMode, Request, ScanCall, error, glob, parse,
        parse_as};
    use weir_server::command::acl::{AclCall};
    use weir_server::command::control::{self};
    use weir_server::command::functions::{Change, FunctionCall, Policy};
    use weir_server::command::import::{FieldsetCall, Fieldsets, Import};
    use weir_server::command::introspect::{all, count, docs, info};
    use weir_server::command::late::{Late};
    use weir_server::command::observe::{ObserveCall};
    use weir_server::command::parse::{Refused};
    use weir_server::command::pubsub::{PubSubCall, Question};
    use weir_server::command::reply::{encode, is_long};
    use weir_server::command::scan::{self};
    use weir_server::command::scripts::{ScriptCall, Scripting, Text};
    use weir_server::command::settings::{self};
    use weir_server::command::syntax::{Argument, Kind, arguments};
    use weir_server::command::table::{ADMIN, ALL, ALL_BUT_LAST, BLOCKING, DANGEROUS, DENYOOM, FAST,
        FLAG_NAMES, Flags, KeyPositions, KeyUse, Keys, LEADER_ONLY, LOADING, MOVABLEKEYS, NOSCRIPT, NO_AUTH,
        NO_MULTI, ONE, PAIRS, PUBSUB, Parse, READONLY, Row, SECOND, STALE, TWO, WRITE, find, find_full,
        find_sub, resolve, resolve_found, rows, sort_options, wrong_arity};
    use weir_server::connection::{OUTPUT_PAUSE_BYTES, READS_IN_FLIGHT_MAX, READ_AHEAD_BYTES};
    use weir_server::listener::{Kind, bind_all, serve};
    use weir_server::route::{Access, Held, HeldPlace, Redirect};
    use weir_server::script::{Call, Exec, Host, Job, Reach, Source, Step};
    use weir_server::script::functions::{Declared, FunctionLibrary, Functions, FunctionsChange, Libraries,
        check};
    use weir_server::script::host::{Host};
    use weir_server::script::job::{Call, Exec, Job, Reach, Step};
    use weir_server::script::library::{Library, LibraryChange, flush, load};
    use weir_server::script::source::{Source, library_name, sha1_hex};
    use weir_server::script::vm::{End, Progress, Ran, STEPS_PER_SECOND, Vm};
    use weir_server::session::{Origin, Queued, Session, Transaction, Written};
    use weir_server::shard::{Answer, Park, Pending, ReadMode, ShardHandle, ShardId, ShardOptions, Unanswered,
        Unblock, start};
    use weir_server::shard::applier::{self};
    use weir_server::shard::backlog::{Backlog, DEFER_BYTES};
    use weir_server::shard::batcher::{self};
    use weir_server::shard::duties::{self};
    use weir_server::shard::handle::{Answer, Limits, Park, Pending, ReadMode, ShardHandle, Unanswered,
        Unblock};
    use weir_server::shard::holds::{self};
    use weir_server::shard::in_flight::{self};
    use weir_server::shard::reader::{self};
    use weir_server::shard::scripts::{self};
    use weir_server::shard::snapshots::{self};
    use weir_server::shard::stamp_clock::{Reading, StampClock};
    use weir_server::shard::start::{ShardOptions, start};
    use weir_server::shard::trials::{self};
    use weir_server::shard::waiters::{self};
    use weir_server::topology::{Leadership, Topology, View};
    use weir_server::acl::{self};
    use weir_server::acl::change::{Edit, USERS_MAX, USER_BYTES_MAX, change};
    use weir_server::acl::check::{Checked, Denied, Need, named_keys_were_checked, need, refusal};
    use weir_server::acl::directory::{Directory, UserChange, Users};
    use weir_server::acl::facts::{CATEGORIES, Fact, all, has_subcommands, is_command, of, of_category};
    use weir_server::acl::log::{AclLog, Event, Reason};
    use weir_server::acl::user::{DEFAULT, KeyPattern, RuleError, Selector, User, has_spaces, hash, same_hash};
    use weir_server::admin::{Site, serve};
    use weir_server::announce::{Announcement, KIND_ANNOUNCE, answer, run};
    use weir_server::balance::{run};
    use weir_server::bootstrap::{Hello, Introduction, KIND_HELLO, found};
    use weir_server::cluster::{execute};
    use weir_server::cluster::lines::{config_epoch, is_master, led_ranges, line, master_of, nodes, shard_hex,
        shard_of};
    use weir_server::cluster::slots::{len, shards, slots};
    use weir_server::identity::{DIR_FORMAT, DataDir, Founder, Founding, Identity, Phase, draw_hex, list,
        same_members};
    use weir_server::info::{OUT_OF_MEMORY, REDIS_VERSION, WEIR_VERSION, data_bytes, info, memory_stats,
        memory_total, out_of_memory, resident_bytes, role, role_name, totals, whole_role};
    use weir_server::meta::{ClusterMap, ClusterSettings, MetaCommand, MetaMachine, NodeEntry, ShardEntry,
        decode_map, encode_map, initial_shards, split_slots};
    use weir_server::metrics::{CommandMetrics, Counter, Gauge, Histogram, Metrics, Progress, SIZE_BOUNDS,
        ShardMetrics, TIME_BOUNDS_US};
    use weir_server::node::{Node, Shards};
    use weir_server::observe::{Observe, without_secrets};
    use weir_server::observe::baseline::{Baseline, CommandCounts};
    use weir_server::observe::doctor::{memory};
    use weir_server::observe::latency::{Events};
    use weir_server::observe::monitor::{Monitors, line};
    use weir_server::observe::rates::{Rates, run};
    use weir_server::observe::saves::{Saves, save};
    use weir_server::observe::slowlog::{Slow, SlowLog};
    use weir_server::pause::{Pause};
    use weir_server::pubsub::{Message, Scope, forget, publish};
    use weir_server::pubsub::hub::{Hub, SubscriptionKind, Subscriptions};
    use weir_server::pubsub::inbox::{Delivery, Inbox};
    use weir_server::pubsub::outbox::{self};
    use weir_server::recent::{Recent};
    use weir_server::redis_conf::{translate};
    use weir_server::settings::{Checked, Setting, Settings, rewrite};
    use weir_server::tls::{Tls};
}
