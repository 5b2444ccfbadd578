//! What a connection remembers between commands.

use crate::client::Client;
use crate::messaging::hub::{Hub, Subscriptions};
use crate::telemetry::metrics::{CommandMetrics, Metrics};
use crate::tracking::cache::Cache;
use bytes::Bytes;
use std::sync::Arc;
use weir_cluster::ShardId;
use weir_cluster::acl::check::Checked;
use weir_cluster::acl::directory::Directory;
use weir_cluster::map::ClusterMap;
use weir_cluster::map::migration::HISTORY_MAX;
use weir_command::late::Late;
use weir_command::request::client::ReplyMode;
use weir_command::request::import::Fieldsets;
use weir_command::request::pubsub::SubscriptionKind;
use weir_command::request::scripts::ScriptCall;
use weir_command::table::Row;
use weir_command::{Control, Refused};
use weir_resp::Proto;
use weir_stream::{Condition, Database, Op, Reply, Slot, key_slot};

/// See the module. Changed by the connection's own task alone.
#[derive(Debug)]
pub struct Session {
    /// What others see of the connection.
    pub client: Arc<Client>,
    /// Protocol version of the answers from here on.
    pub proto: Proto,
    /// READONLY: followers may answer reads.
    pub readonly: bool,
    /// SELECT.
    pub database: Database,
    /// The database that the number 0 stands for.
    pub(crate) zero: Database,
    /// Whether `zero` comes from `plain-database`.
    pub(crate) follows_plain_database: bool,
    /// HELLO gave the name of one of Weir's tools.
    pub(crate) is_tool: bool,
    /// Between MULTI and EXEC.
    pub transaction: Option<Transaction>,
    /// WATCH: keys of one slot, and the versions that they had.
    pub watched: Vec<(Bytes, u64)>,
    /// Likewise, outside database 0.
    pub watched_elsewhere: Vec<Condition>,
    /// HIMPORT PREPARE.
    pub fieldsets: Fieldsets,
    /// What it listens to.
    pub subscriptions: Subscriptions,
    /// CLIENT TRACKING.
    pub(crate) cache: Option<Box<Cache>>,
    /// What WAIT has to wait for.
    pub written: Written,
    /// What the connection may do.
    pub user: Arc<Checked>,
    /// It said a password, or there was none to say when it was opened.
    logged_in: bool,
    /// Of the directory, when `user` was last looked up.
    generation: u64,
    /// Close once all answers before are sent.
    pub closing: bool,
    reply_mode: ReplyMode,
    skip_next: bool,
    commands: Vec<(&'static str, Arc<CommandMetrics>)>,
}

impl Session {
    /// Of a new connection.
    pub fn new(client: Arc<Client>, users: &Directory) -> Self {
        let generation = users.generation();
        let user = users.default_user();
        client.update(|state| state.user = user.name.clone());
        Session {
            client,
            logged_in: user.user.nopass && user.user.enabled,
            user,
            generation,
            proto: Proto::default(),
            readonly: false,
            transaction: None,
            watched: Vec::new(),
            watched_elsewhere: Vec::new(),
            database: Database::ZERO,
            zero: Database::ZERO,
            follows_plain_database: false,
            is_tool: false,
            fieldsets: Fieldsets::default(),
            subscriptions: Subscriptions::default(),
            written: Written::default(),
            cache: None,
            closing: false,
            reply_mode: ReplyMode::On,
            skip_next: false,
            commands: Vec::new(),
        }
    }

    /// AUTH.
    pub fn log_in(&mut self, user: Arc<Checked>) {
        self.client.update(|state| state.user = user.name.clone());
        self.user = user;
        self.logged_in = true;
    }

    /// Whether nothing may be done before AUTH.
    pub fn must_log_in(&self, users: &Directory) -> bool {
        !self.logged_in && users.wants_login()
    }

    /// Of the directory, when the user was last looked up.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Looks the user up again if users were changed; false if it is gone.
    pub fn refresh(&mut self, users: &Directory) -> bool {
        let generation = users.generation();
        if generation == self.generation {
            return true;
        }
        self.generation = generation;
        match users.get(&self.user.name) {
            Some(user) => {
                self.user = user;
                true
            }
            None => false,
        }
    }

    /// RESET: as it was when the connection was opened. What was written stays written.
    pub fn reset(&mut self, users: &Directory) {
        let user = users.default_user();
        self.logged_in = user.user.nopass && user.user.enabled;
        self.client.update(|state| state.user = user.name.clone());
        self.user = user;
        self.set_proto(Proto::default());
        self.set_readonly(false);
        self.transaction = None;
        self.fieldsets = Fieldsets::default();
        self.unwatch();
        self.cache = None;
        self.select(self.zero);
        self.reply_mode = ReplyMode::On;
        self.skip_next = false;
        self.client.update(|state| {
            state.name = Bytes::new();
            state.queued = None;
            state.monitors = false;
        });
    }

    /// HELLO.
    pub fn set_proto(&mut self, proto: Proto) {
        self.proto = proto;
        self.client.update(|state| state.proto = proto.number());
    }

    /// SELECT.
    pub fn select(&mut self, database: Database) {
        self.database = database;
        self.client.update(|state| state.database = self.shown_database());
    }

    /// The number of the selected database in CLIENT LIST and MONITOR.
    pub(crate) fn shown_database(&self) -> Database {
        self.shown(self.database)
    }

    /// The number by which this connection knows `database`.
    pub(crate) fn shown(&self, database: Database) -> Database {
        if database == self.zero { Database::ZERO } else { database }
    }

    /// Sets the database that the number 0 stands for. `None` shows the real numbers from now on.
    pub(crate) fn set_zero(&mut self, zero: Option<Database>) {
        let at_zero = self.database == self.zero;
        (self.zero, self.follows_plain_database) = (zero.unwrap_or_default(), zero.is_some());
        self.client.update(|state| state.zero = self.zero);
        if at_zero {
            self.select(self.zero);
        }
    }

    /// UNWATCH.
    pub fn unwatch(&mut self) {
        self.watched.clear();
        self.watched_elsewhere.clear();
    }

    /// The slot of the watched keys. With one shard, they may have others too.
    pub fn watched_slot(&self) -> Option<Slot> {
        match (self.watched.first(), self.watched_elsewhere.first()) {
            (Some((key, _)), _) => Some(key_slot(key)),
            (None, Some(Condition::Version(database, ..))) => database.home_slot(),
            _ => None,
        }
    }

    /// READONLY and READWRITE.
    pub fn set_readonly(&mut self, readonly: bool) {
        self.readonly = readonly;
        self.client.update(|state| state.readonly = readonly);
    }

    /// Ends all subscriptions of the connection.
    pub fn unsubscribe_all(&mut self, hub: &Hub) {
        for (kind, channel) in self.subscriptions.take_all() {
            hub.unsubscribe(kind, &channel, self.client.id);
        }
        self.show_subscriptions();
    }

    /// Lets others see how much it listens to.
    pub fn show_subscriptions(&self) {
        let count = |topic| self.subscriptions.count(Some(topic));
        let counts =
            [SubscriptionKind::Channel, SubscriptionKind::Pattern, SubscriptionKind::ShardChannel].map(count);
        self.client.update(|state| state.subscriptions = counts);
    }

    /// Remembers the versions that WATCH was answered; the answer of anything else stays as it is.
    pub fn watch(&mut self, keys: Vec<Bytes>, answer: Reply) -> Reply {
        let Reply::Array(versions) = answer else { return answer };
        if keys.is_empty() || keys.len() != versions.len() {
            return Reply::Array(versions);
        }
        let version = |reply: &Reply| match reply {
            Reply::Int(version) => version.unsigned_abs(),
            // Nothing has this version, so that EXEC would do nothing.
            _ => u64::MAX,
        };
        let watched = keys.into_iter().zip(versions.iter().map(version));
        match self.database {
            Database::ZERO => self.watched.extend(watched),
            database => self
                .watched_elsewhere
                .extend(watched.map(|(key, was)| Condition::Version(database, key, was))),
        }
        Reply::Ok
    }

    /// CLIENT REPLY. Its own answer is sent only for `On`.
    pub fn set_reply_mode(&mut self, mode: ReplyMode) {
        match mode {
            ReplyMode::Skip if self.reply_mode == ReplyMode::On => self.skip_next = true,
            ReplyMode::Skip => {}
            mode => self.reply_mode = mode,
        }
    }

    /// Whether the answer to the command now starting is kept back; to be asked once a command, before it runs.
    pub fn takes_silence(&mut self) -> bool {
        std::mem::take(&mut self.skip_next) || self.reply_mode == ReplyMode::Off
    }

    /// The numbers of a command; remembered, since a connection uses few.
    pub fn metrics(&mut self, all: &Metrics, name: &'static str) -> Arc<CommandMetrics> {
        match self.commands.iter().find(|(known, _)| std::ptr::eq(*known, name)) {
            Some((_, metrics)) => metrics.clone(),
            None => {
                let metrics = all.command(name);
                self.commands.push((name, metrics.clone()));
                metrics
            }
        }
    }
}

/// What this connection wrote, a shard: the highest log index, or `None` while the last write's index is not known.
#[derive(Debug, Clone, Default)]
pub struct Written {
    shards: Vec<(ShardId, Option<u64>)>,
    /// The last migration that is accounted for.
    migration: u64,
}

/// Stands for a shard's whole log, because a migration brought writes there or a write has no known index.
const WHOLE_LOG: u64 = u64::MAX;

fn last_migration(map: &ClusterMap) -> u64 {
    map.resharding.history.iter().rfind(|(_, end)| end.moved).map_or(0, |(migration, _)| migration.id)
}

impl Written {
    /// For a connection that opens now.
    pub(crate) fn since(map: &ClusterMap) -> Written {
        Written { migration: last_migration(map), ..Written::default() }
    }

    /// Adds the shards to which migrations may have taken the writes, and drops those that no longer exist.
    pub(crate) fn follow_migrations(&mut self, map: &ClusterMap) {
        let (history, seen) = (&map.resharding.history, self.migration);
        self.migration = seen.max(last_migration(map));
        let mut targets = Vec::new();
        if history.len() == HISTORY_MAX && history.iter().all(|(migration, _)| migration.id > seen) {
            // The history no longer reaches back far enough.
            self.migration = map.migration().map_or(map.resharding.last_id, |running| running.id - 1);
            targets.extend(map.shards.iter().filter(|_| !self.is_empty()).map(|shard| shard.id));
        }
        for (migration, _) in history.iter().filter(|(migration, end)| end.moved && migration.id > seen) {
            if targets.contains(&migration.from) || self.iter().any(|(shard, _)| shard == migration.from) {
                targets.push(migration.to);
            }
        }
        for target in targets {
            *self.entry(target) = Some(WHOLE_LOG);
        }
        self.shards.retain(|(shard, _)| map.shard(*shard).is_some());
    }

    /// The shards whose index has to be looked up.
    pub(crate) fn unresolved(&self) -> Vec<ShardId> {
        self.iter().filter(|(_, index)| *index == Some(WHOLE_LOG)).map(|(shard, _)| shard).collect()
    }

    /// Records an acknowledged write. From now on, the end of its shard's log stands for each earlier write with an unknown
    /// outcome: the connection may never write to that shard again.
    pub(crate) fn acknowledge(&mut self, shard: ShardId, index: u64) {
        for (_, known) in &mut self.shards {
            known.get_or_insert(WHOLE_LOG);
        }
        self.note(shard, index);
    }

    /// Remembers a write that was answered. It stands above all that this connection sent before, so it covers a
    /// write of unknown fate too.
    pub fn note(&mut self, shard: ShardId, index: u64) {
        let entry = self.entry(shard);
        *entry = Some(index.max(entry.filter(|known| *known != WHOLE_LOG).unwrap_or(0)));
    }

    /// Remembers a write that may or may not be in the log: nobody can be said to hold it until a later one is
    /// answered.
    pub fn note_unknown(&mut self, shard: ShardId) {
        *self.entry(shard) = None;
    }

    /// Remembers all of `later`.
    pub fn append(&mut self, later: &Written) {
        for (shard, index) in later.iter() {
            match index {
                Some(index) => self.note(shard, index),
                None => self.note_unknown(shard),
            }
        }
    }

    fn entry(&mut self, shard: ShardId) -> &mut Option<u64> {
        let at = self.shards.iter().position(|(known, _)| *known == shard).unwrap_or_else(|| {
            self.shards.push((shard, Some(0)));
            self.shards.len() - 1
        });
        &mut self.shards[at].1
    }

    /// All shards written to; `None` for an index that is not known.
    pub fn iter(&self) -> impl Iterator<Item = (ShardId, Option<u64>)> + '_ {
        self.shards.iter().copied()
    }

    /// Whether nothing was written.
    pub fn is_empty(&self) -> bool {
        self.shards.is_empty()
    }
}

/// Commands queued since MULTI.
#[derive(Debug, Default)]
pub struct Transaction {
    /// A command was refused when it was queued: EXEC does nothing.
    pub broken: bool,
    /// Two commands have keys of different slots: EXEC does nothing.
    pub crosses_slots: bool,
    /// The database of the last queued SELECT.
    pub database: Option<Database>,
    /// Slot of all keys so far.
    pub slot: Option<Slot>,
    /// In order, each with the call that it came from, since rights may change before EXEC.
    pub queued: Vec<(Queued, Origin)>,
    /// Bytes of arguments queued.
    pub bytes: usize,
}

/// The call behind a queued command.
#[derive(Debug)]
pub struct Origin {
    /// Its row.
    pub row: &'static Row,
    /// All arguments.
    pub args: Vec<Bytes>,
}

/// One queued command.
#[derive(Debug)]
pub enum Queued {
    /// Runs in the log entry.
    Op(Op),
    /// A script.
    Script(Box<ScriptCall>),
    /// Runs here, when EXEC comes.
    Control(Control),
    /// Known already: a syntax error, a help text.
    Ready(Reply),
    /// A refusal that has to look at the state first, in the log entry.
    Late(Box<Late>),
}

impl Queued {
    /// A command that makes no sense, which may have to look at the state before it says so.
    pub fn refused(row: &Row, args: &[Bytes], refused: Refused) -> Queued {
        match Late::of(row.name, args, &refused) {
            Some(late) => Queued::Late(Box::new(late)),
            None => Queued::Ready(refused.into()),
        }
    }
}

impl Transaction {
    /// Adds a command with keys in `slot`.
    pub fn push(&mut self, queued: Queued, origin: Origin, slot: Option<Slot>, bytes: usize) {
        if let Some(slot) = slot {
            self.crosses_slots |= self.slot.is_some_and(|known| known != slot);
            self.slot = Some(slot);
        }
        if let Queued::Control(Control::Select(database)) = queued {
            self.database = Some(database);
        }
        self.bytes += bytes;
        self.queued.push((queued, origin));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::Clients;
    use crate::client::Kind;
    use std::net::SocketAddr;
    use std::time::Duration;
    use weir_shard::backlog::Backlog;

    fn session() -> Session {
        let addr = SocketAddr::from(([127, 0, 0, 1], 1));
        let clients = Clients::default();
        let client = clients.register(1, addr, addr, Kind::Plain, Duration::ZERO, Backlog::new(9)).unwrap();
        Session::new(client, &Directory::new(""))
    }

    #[test]
    fn skip_silences_one_answer_and_off_all() {
        let mut session = session();
        session.set_reply_mode(ReplyMode::Skip);
        assert_eq!([session.takes_silence(), session.takes_silence()], [true, false]);
        session.set_reply_mode(ReplyMode::Off);
        session.set_reply_mode(ReplyMode::Skip);
        assert_eq!([session.takes_silence(), session.takes_silence()], [true, true]);
        session.set_reply_mode(ReplyMode::On);
        assert!(!session.takes_silence());
    }

    #[test]
    fn a_transaction_notices_a_second_slot() {
        let mut transaction = Transaction::default();
        let mut push = |slot| {
            let row = weir_command::table::find(b"ping").unwrap();
            transaction.push(Queued::Ready(Reply::Ok), Origin { row, args: Vec::new() }, slot, 0);
            transaction.crosses_slots
        };
        assert!(!push(Some(Slot(1))) && !push(None) && !push(Some(Slot(1))));
        push(Some(Slot(2)));
        assert!(transaction.crosses_slots);
    }

    #[test]
    fn the_highest_index_of_each_shard_is_kept() {
        let mut written = Written::default();
        written.note(ShardId(1), 5);
        written.note(ShardId(2), 1);
        written.note(ShardId(1), 3);
        assert_eq!(written.iter().collect::<Vec<_>>(), [(ShardId(1), Some(5)), (ShardId(2), Some(1))]);
    }

    #[test]
    fn a_write_of_unknown_fate_is_covered_by_the_next_one_alone() {
        let mut written = Written::default();
        assert!(written.is_empty());
        written.note_unknown(ShardId(1));
        assert!(!written.is_empty());
        written.note(ShardId(2), 4);
        assert_eq!(written.iter().collect::<Vec<_>>(), [(ShardId(1), None), (ShardId(2), Some(4))]);
        let mut later = Written::default();
        later.note(ShardId(1), 9);
        later.note_unknown(ShardId(2));
        written.append(&later);
        assert_eq!(written.iter().collect::<Vec<_>>(), [(ShardId(1), Some(9)), (ShardId(2), None)]);
    }

    #[test]
    fn a_write_to_another_shard_lets_wait_resolve_an_unknown_write() {
        let mut written = Written::default();
        written.note_unknown(ShardId(1));
        assert_eq!(written.unresolved(), []);
        written.acknowledge(ShardId(2), 4);
        assert_eq!(written.unresolved(), [ShardId(1)]);
    }
}
