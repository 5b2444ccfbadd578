//! Parsed commands, grouped by where they execute.

pub mod acl;
pub mod client;
pub mod diagnostics;
pub mod functions;
pub mod import;
pub mod pubsub;
pub mod scripts;
pub mod transfer;
pub mod weir;

use acl::AclCall;
use bytes::Bytes;
use client::ClientCall;
use diagnostics::ObserveCall;
use functions::FunctionCall;
use scripts::{ScriptCall, Scripting};
use std::time::Duration;
use weir_resp::Proto;
use weir_stream::{Command, Query, Reply};

/// A parsed call.
#[derive(Debug)]
pub enum Request {
    /// A write, which is proposed to the shard of its keys.
    Write(Command, Option<Block>),
    /// A read, which is served from a shard's state.
    Read(Query, Option<Block>),
    /// Runs a script.
    Script(Box<ScriptCall>),
    /// A command that the node handles itself.
    Control(Control),
    /// A command whose reply is already known after parsing.
    Ready(Reply),
}

/// How long a blocking command waits for data. `None` means no timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Block(pub Option<Duration>);

impl Request {
    /// The newest addition to the log format that it uses. A script's commands are checked as it runs them.
    pub fn format(&self) -> weir_stream::Format {
        match self {
            Request::Write(command, _) => command.format(),
            Request::Read(query, _) => query.format(),
            Request::Script(_) | Request::Control(_) | Request::Ready(_) => weir_stream::Format::First,
        }
    }

    pub(crate) fn write(command: Command) -> Request {
        Request::Write(command, None)
    }

    pub(crate) fn read(query: Query) -> Request {
        Request::Read(query, None)
    }
}

/// A command that the node handles itself.
#[derive(Debug)]
pub enum Control {
    /// PING, with or without a message.
    Ping(Option<Bytes>),
    /// ECHO.
    Echo(Bytes),
    /// QUIT.
    Quit,
    /// RESET.
    Reset,
    /// HELLO.
    Hello {
        /// The protocol version to switch to.
        proto: Option<Proto>,
        /// AUTH: user and password.
        auth: Option<(Bytes, Bytes)>,
        /// SETNAME.
        name: Option<Bytes>,
    },
    /// AUTH.
    Auth {
        /// The user name. `None` means the default user.
        user: Option<Bytes>,
        /// The password.
        password: Bytes,
    },
    /// ACL.
    Acl(AclCall),
    /// SCRIPT.
    Scripting(Scripting),
    /// FUNCTION.
    Function(FunctionCall),
    /// PUBLISH, SUBSCRIBE and similar commands.
    PubSub(pubsub::PubSubCall),
    /// HIMPORT PREPARE, DISCARD and DISCARDALL.
    Fieldset(import::FieldsetCall),
    /// HIMPORT SET. It becomes a write once its fieldset has been looked up.
    Import(import::Import),
    /// CLIENT.
    Client(ClientCall),
    /// READONLY and READWRITE.
    ReadOnly(bool),
    /// ASKING.
    Asking,
    /// MULTI.
    Multi,
    /// EXEC.
    Exec,
    /// DISCARD.
    Discard,
    /// UNWATCH.
    Unwatch,
    /// INFO with its sections.
    Info(Vec<Bytes>),
    /// ROLE.
    Role,
    /// CONFIG GET with its patterns.
    ConfigGet(Vec<Bytes>),
    /// CONFIG SET.
    ConfigSet(Vec<(Bytes, Bytes)>),
    /// CONFIG REWRITE.
    ConfigRewrite,
    /// CONFIG RESETSTAT.
    ConfigResetStat,
    /// SLOWLOG, LATENCY, MONITOR, SAVE and similar commands.
    Observe(ObserveCall),
    /// CLUSTER, with all arguments.
    Cluster(Vec<Bytes>),
    /// DBSIZE.
    DbSize,
    /// SCAN.
    Scan(ScanCall),
    /// KEYS.
    Keys(Bytes),
    /// RANDOMKEY.
    RandomKey,
    /// FLUSHALL.
    Flush,
    /// FLUSHDB in database 0.
    FlushDb,
    /// SELECT on the plain port.
    Select(weir_stream::Database),
    /// TIME.
    Time,
    /// WAIT.
    Wait {
        /// The number of other voters that must have the writes.
        replicas: usize,
        /// `None` means no timeout.
        timeout: Option<Duration>,
    },
    /// WAITAOF.
    WaitAof {
        /// 1 when this node must have it synced.
        local: usize,
        /// The number of other voters that must have the writes.
        replicas: usize,
        /// `None` means no timeout.
        timeout: Option<Duration>,
    },
    /// The operator commands.
    Weir(weir::WeirCall),
}

impl Control {
    /// Whether it changes users, scripts, functions or settings. Inside a transaction, it runs after the log entry.
    pub fn changes_metadata(&self) -> bool {
        match self {
            Control::Acl(call) => call.changes(),
            Control::Scripting(call) => call.changes(),
            Control::Function(call) => matches!(call, FunctionCall::Change(_)),
            _ => matches!(self, Control::ConfigSet(_) | Control::ConfigRewrite),
        }
    }

    /// Whether the command is allowed in a transaction, where it can neither wait nor ask other shards.
    pub fn fits_transaction(&self) -> bool {
        if let Control::Observe(call) = self {
            return !call.waits() && !matches!(call, ObserveCall::Monitor);
        }
        !matches!(
            self,
            Control::Cluster(_)
                | Control::Weir(_)
                | Control::DbSize
                | Control::Scan(_)
                | Control::Keys(_)
                | Control::RandomKey
                | Control::Flush
                | Control::FlushDb
                | Control::Wait { .. }
                | Control::WaitAof { .. }
        )
    }

    /// Whether the reply depends on the connection's earlier commands, so that those must complete first.
    pub fn looks_at_state(&self) -> bool {
        if let Control::Acl(call) = self {
            return call.changes();
        }
        if let Control::Scripting(call) = self {
            return call.changes();
        }
        if let Control::Function(call) = self {
            return matches!(call, FunctionCall::Change(_));
        }
        matches!(
            self,
            Control::Info(_)
                | Control::ConfigSet(_)
                | Control::ConfigRewrite
                | Control::Observe(_)
                | Control::PubSub(_)
                | Control::Cluster(_)
                | Control::Weir(_)
                | Control::DbSize
                | Control::Scan(_)
                | Control::Keys(_)
                | Control::RandomKey
                | Control::Flush
                | Control::FlushDb
                | Control::Wait { .. }
                | Control::WaitAof { .. }
                | Control::Client(
                    ClientCall::Unblock { .. }
                        | ClientCall::Kill(_)
                        | ClientCall::KillAddress(_)
                        | ClientCall::Tracking(client::TrackingCall::On(_) | client::TrackingCall::Off)
                )
        )
    }
}

/// SCAN.
#[derive(Debug)]
pub struct ScanCall {
    /// The cursor to continue from, or 0 to start.
    pub cursor: u64,
    /// MATCH.
    pub pattern: Option<Bytes>,
    /// COUNT.
    pub count: u64,
    /// TYPE.
    pub type_name: Option<Bytes>,
}
