//! The ways in which a command can reach a shard: a wrapper around it, and a route.

use crate::wire::{Command, command, execute, is_error, large_entry, pipeline, plain, write};
use std::fmt;
use weir_harness::connection::Connection;
use weir_harness::process::Cluster;
use weir_harness::testing::{TestCluster, ask_until, connect, leader_of, prepare};
use weir_resp::Value;

/// The hash tag of all keys. Its slot is the home slot of database 1, so both have the same leader.
pub(crate) const TAG: &str = "{bdpc}";

/// Runs the commands in ARGV, each after its number of words, and returns their replies.
const RUNNER: &str = "local replies, at = {}, 1
while ARGV[at] do
    replies[#replies + 1] = redis.pcall(unpack(ARGV, at + 1, at + ARGV[at]))
    at = at + ARGV[at] + 1
end
return replies";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wrapper {
    Bare,
    Multi,
    Watch,
    Script,
    ScriptInMulti,
    /// Between writes, reads and scripts of the same slot, which share the script queue (ADR 0038).
    Pipeline,
}

impl Wrapper {
    const ALL: [Wrapper; 6] =
        [Self::Bare, Self::Multi, Self::Watch, Self::Script, Self::ScriptInMulti, Self::Pipeline];

    pub(crate) fn is_script(self) -> bool {
        matches!(self, Self::Script | Self::ScriptInMulti)
    }

    pub(crate) fn is_transaction(self) -> bool {
        matches!(self, Self::Multi | Self::Watch | Self::ScriptInMulti)
    }

    /// What a client sends to run `inner`, which uses `keys`.
    pub(crate) fn wrap(self, inner: &[Command], keys: &[String]) -> Vec<Command> {
        let (count, names) = (keys.len() + 1, format!("{TAG}unused {}", keys.join(" ")));
        match self {
            Self::Bare => inner.to_vec(),
            Self::Multi => [&[command("MULTI")], inner, &[command("EXEC")]].concat(),
            Self::Watch => [vec![command(&format!("WATCH {names}"))], Self::Multi.wrap(inner, keys)].concat(),
            Self::Script => {
                let mut eval = vec![b"EVAL".to_vec(), RUNNER.into()];
                eval.extend(command(&format!("{count} {names}")));
                for words in inner {
                    eval.push(words.len().to_string().into());
                    eval.extend_from_slice(words);
                }
                vec![eval]
            }
            Self::ScriptInMulti => Self::Multi.wrap(&Self::Script.wrap(inner, keys), keys),
            Self::Pipeline => {
                let [write, read, script] =
                    ["DEL", "GET", "EVAL return 1"].map(|name| command(&format!("{name} {TAG}unused")));
                [&[write, read], inner, &[script]].concat()
            }
        }
    }

    /// The replies of the inner commands, or the one reply with which the wrapper failed.
    fn inner_replies(self, replies: &[Value]) -> Vec<Value> {
        let last = &replies[replies.len() - 1];
        match self {
            Self::Bare => replies.to_vec(),
            Self::Pipeline => replies[2..replies.len() - 1].to_vec(),
            Self::ScriptInMulti => Self::Script.inner_replies(&Self::Multi.inner_replies(replies)),
            Self::Multi | Self::Watch | Self::Script => match last.items() {
                [] => vec![cause(replies.iter().find(|reply| is_error(reply)).unwrap_or(last))],
                inner => inner.to_vec(),
            },
        }
    }

    pub(crate) async fn run(
        self,
        connection: &mut Connection,
        inner: &[Command],
        keys: &[String],
    ) -> Vec<Value> {
        let (wrapped, mut replies) = (self.wrap(inner, keys), Vec::new());
        for batch in wrapped.chunks(if self == Self::Bare { 1 } else { wrapped.len() }) {
            replies.extend(pipeline(connection, batch).await);
        }
        self.inner_replies(&replies)
    }
}

/// A transaction that is refused at EXEC, rather than while it is queued, quotes the error.
fn cause(reply: &Value) -> Value {
    const PREFIX: &[u8] = b"EXECABORT Transaction discarded because of: ";
    match reply {
        Value::Error(text) if text.starts_with(PREFIX) => Value::Error(text.slice(PREFIX.len()..)),
        other => other.clone(),
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Route {
    /// The leader's client port.
    Direct,
    /// The leader's plain port, with a database.
    Plain(u8),
    /// Another node's plain port, with a database.
    Forwarded(u8),
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Context {
    pub(crate) wrapper: Wrapper,
    pub(crate) route: Route,
}

impl Context {
    /// Every wrapper on every route. The first is a bare command on the client port.
    ///
    /// `CONTEXTS="Multi Direct,Forwarded(1)"` keeps only the first and those whose names contain one of these texts.
    pub(crate) fn all() -> impl Iterator<Item = Context> {
        let routes = [Route::Direct, Route::Plain(1), Route::Forwarded(0), Route::Forwarded(1)];
        let mut all =
            routes.into_iter().flat_map(|route| Wrapper::ALL.map(|wrapper| Context { wrapper, route }));
        let (first, wanted) = (all.next(), std::env::var("CONTEXTS").unwrap_or_default());
        first.into_iter().chain(
            all.filter(move |context| wanted.split(',').any(|part| context.to_string().contains(part))),
        )
    }

    pub(crate) fn database(self) -> u8 {
        match self.route {
            Route::Direct => 0,
            Route::Plain(database) | Route::Forwarded(database) => database,
        }
    }
}

impl fmt::Display for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?}", self.wrapper, self.route)
    }
}

/// Two nodes. Each shard has one replica, so its leader never changes.
pub(crate) struct Nodes {
    cluster: TestCluster,
    pub(crate) leader: usize,
}

impl Nodes {
    pub(crate) async fn start(arguments: &str) -> Nodes {
        let mut cluster =
            prepare(2, &format!("--replicas 1 --durability os --plain-port {{plain-port}} {arguments}"));
        cluster.start_all().await.unwrap();
        Nodes { leader: leader_of(&cluster, TAG).await, cluster }
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    pub(crate) async fn connect(&self, route: Route) -> Connection {
        match route {
            Route::Direct => connect(&self.cluster, self.leader).await,
            Route::Plain(database) => plain(&self.cluster, self.leader, database).await,
            Route::Forwarded(database) => plain(&self.cluster, 1 - self.leader, database).await,
        }
    }

    /// Moves all sealed stream blocks to disk, and displaces them from the cache.
    pub(crate) async fn make_cold(&self) {
        let leader = &mut self.connect(Route::Direct).await;
        write_block_files(leader).await;
        write_block_files(leader).await;
        write(leader, "CONFIG SET maxmemory 1").await;
        ask_until(leader, "INFO memory", |info| info_field(info, "used_memory_stream_cache") < 1_000_000)
            .await;
        write(leader, "CONFIG SET maxmemory 0").await;
    }
}

/// Takes a snapshot, after adding to the stream `filler` the 1 MiB without which sealed blocks would stay in memory.
pub(crate) async fn write_block_files(connection: &mut Connection) {
    execute(connection, &vec![large_entry(&format!("{TAG}filler"), 100_000); 12]).await;
    write(connection, "SAVE").await;
}

pub(crate) fn info_field(info: &str, name: &str) -> usize {
    let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok());
    value.unwrap_or_else(|| panic!("no {name} in {info}"))
}
