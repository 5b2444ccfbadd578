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
    /// Goes into the log of the shard of its keys.
    Write(Command, Option<Block>),
    /// Is answered from a shard's state.
    Read(Query, Option<Block>),
    /// Runs a script.
    Script(Box<ScriptCall>),
    /// Is answered by the node.
    Control(Control),
    /// The answer is known already.
    Ready(Reply),
}

/// `BLOCK`: how long to wait when there is nothing; `None` is for ever.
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

/// What the node answers itself.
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
        /// Version to change to.
        proto: Option<Proto>,
        /// AUTH: user and password.
        auth: Option<(Bytes, Bytes)>,
        /// SETNAME.
        name: Option<Bytes>,
    },
    /// AUTH.
    Auth {
        /// Without one, the default user.
        user: Option<Bytes>,
        /// What the user knows.
        password: Bytes,
    },
    /// ACL.
    Acl(AclCall),
    /// SCRIPT.
    Scripting(Scripting),
    /// FUNCTION.
    Function(FunctionCall),
    /// PUBLISH, SUBSCRIBE and their like.
    PubSub(pubsub::PubSubCall),
    /// HIMPORT PREPARE and its like.
    Fieldset(import::FieldsetCall),
    /// HIMPORT SET: a write, once it is known what was prepared.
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
    /// SLOWLOG, LATENCY, MONITOR, SAVE and their like.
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
        /// Other voters wanted.
        replicas: usize,
        /// `None` waits for ever.
        timeout: Option<Duration>,
    },
    /// WAITAOF.
    WaitAof {
        /// 1 when this node must have it synced.
        local: usize,
        /// Other voters wanted.
        replicas: usize,
        /// `None` waits for ever.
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

    /// Whether it can be part of a transaction: nothing waits there, and no other shard is asked.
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

    /// Whether the answer depends on what this connection sent before, so that those answers must come first.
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
    /// Where to go on; 0 is the beginning.
    pub cursor: u64,
    /// MATCH.
    pub pattern: Option<Bytes>,
    /// COUNT.
    pub count: u64,
    /// TYPE.
    pub type_name: Option<Bytes>,
}
