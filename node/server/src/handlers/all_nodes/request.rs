//! The messages of `Rpc::Broadcast`. The order of variants and fields is part of format level 4.

use crate::client::IDS_PER_NODE;
use crate::handlers::diagnostics::SAVE_MAX;
use crate::handlers::statistics::{CountedSlots, Statistics};
use crate::routing::forward::wire::Value;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use weir_command::Control;
use weir_command::request::acl::AclCall;
use weir_command::request::client::{ClientCall, ClientFilter, ClientType};
use weir_command::request::diagnostics::ObserveCall;
use weir_command::request::functions::FunctionCall;
use weir_command::request::pubsub::{PubSubCall, Question, SubscriptionKind};
use weir_command::request::scripts::Scripting;
use weir_stream::Reply;

/// What each node is asked to do. The client's node has checked the user's permissions.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Request {
    Statistics,
    ResetStatistics,
    Channels(#[serde(with = "SubscriptionKindDef")] SubscriptionKind, Option<Bytes>),
    Subscribers(#[serde(with = "SubscriptionKindDef")] SubscriptionKind, Vec<Bytes>),
    Patterns,
    ListClients(Filter),
    KillClients(Filter),
    Unblock {
        id: u64,
        error: bool,
    },
    Pause {
        limit: Duration,
        writes_only: bool,
    },
    Unpause,
    KillScripts,
    /// `flushed` is the caller's count of SCRIPT FLUSH. A node with another count finds nothing.
    FindScripts {
        digests: Vec<Bytes>,
        flushed: u64,
    },
    FunctionStats,
    SlowLog(usize),
    SlowLogLen,
    SlowLogReset,
    LatencyLatest,
    LatencyHistory(Bytes),
    LatencyReset(Vec<Bytes>),
    LatencyHistogram(Vec<Bytes>),
    AclLog(usize),
    AclLogReset,
    Save,
    BackgroundSave,
    /// Takes the MONITOR lines for this client of the caller, and keeps collecting them for a while. The reply is nil
    /// after an overflow.
    Monitor(u64),
    PlainPort,
    /// From format level 9.
    StatisticsWithSlots,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Response {
    Reply(Value),
    Statistics(Box<Statistics>),
    StatisticsWithSlots(Box<Statistics>, CountedSlots),
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "SubscriptionKind")]
enum SubscriptionKindDef {
    Channel,
    Pattern,
    ShardChannel,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "ClientType")]
enum ClientTypeDef {
    Normal,
    PubSub,
    Other,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Type(#[serde(with = "ClientTypeDef")] ClientType);

/// A [`ClientFilter`] without the caller.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Filter {
    ids: Option<Vec<u64>>,
    kind: Option<Type>,
    addr: Option<String>,
    local_addr: Option<String>,
    user: Option<Bytes>,
    age_s_min: u64,
}

impl Filter {
    fn of(filter: &ClientFilter) -> Filter {
        let ClientFilter { ids, kind, addr, local_addr, user, skip_me: _, age_s_min } = filter.clone();
        Filter { ids, kind: kind.map(Type), addr, local_addr, user, age_s_min }
    }

    /// An id without a node number means a client of the caller's node.
    pub(super) fn resolve(self, on_callers_node: bool) -> ClientFilter {
        let Filter { mut ids, kind, addr, local_addr, user, age_s_min } = self;
        if let Some(ids) = &mut ids {
            ids.retain(|id| on_callers_node || *id >= IDS_PER_NODE);
        }
        ClientFilter { ids, kind: kind.map(|kind| kind.0), addr, local_addr, user, skip_me: false, age_s_min }
    }
}

impl Request {
    /// `None` if one node is enough for `call`.
    pub(super) fn of(call: &Control) -> Option<Request> {
        Some(match call {
            Control::ConfigResetStat => Request::ResetStatistics,
            Control::PubSub(PubSubCall::Tell(question)) => match question {
                Question::Names(kind, pattern) => Request::Channels(*kind, pattern.clone()),
                Question::Listeners(kind, names) => Request::Subscribers(*kind, names.clone()),
                Question::Patterns => Request::Patterns,
            },
            Control::Client(call) => match call {
                ClientCall::List(filter) => Request::ListClients(Filter::of(filter)),
                ClientCall::Kill(filter) | ClientCall::KillAddress(filter) => {
                    Request::KillClients(Filter::of(filter))
                }
                &ClientCall::Unblock { id, error } if id >= IDS_PER_NODE => Request::Unblock { id, error },
                &ClientCall::Pause { limit, writes_only } => Request::Pause { limit, writes_only },
                ClientCall::Unpause => Request::Unpause,
                _ => return None,
            },
            Control::Scripting(Scripting::Kill) | Control::Function(FunctionCall::Kill) => {
                Request::KillScripts
            }
            Control::Function(FunctionCall::Stats) => Request::FunctionStats,
            Control::Observe(call) => match call {
                ObserveCall::SlowLog(count) => Request::SlowLog(*count),
                ObserveCall::SlowLogLen => Request::SlowLogLen,
                ObserveCall::SlowLogReset => Request::SlowLogReset,
                ObserveCall::Latest => Request::LatencyLatest,
                ObserveCall::History(event) => Request::LatencyHistory(event.clone()),
                ObserveCall::LatencyReset(events) => Request::LatencyReset(events.clone()),
                ObserveCall::Histogram(names) => Request::LatencyHistogram(names.clone()),
                ObserveCall::Save => Request::Save,
                ObserveCall::BgSave => Request::BackgroundSave,
                _ => return None,
            },
            Control::Acl(AclCall::Log { count }) => Request::AclLog(*count),
            Control::Acl(AclCall::LogReset) => Request::AclLogReset,
            _ => return None,
        })
    }

    /// How long the work itself may take.
    pub(super) fn duration_max(&self) -> Duration {
        match self {
            Request::Save => SAVE_MAX,
            // A page can have megabytes, and is lost if it comes too late. The other peers' leases must outlast this wait.
            Request::Monitor(_) => Duration::from_secs(3),
            _ => Duration::ZERO,
        }
    }
}

impl Response {
    pub(super) fn into_reply(self) -> Option<Reply> {
        match self {
            Response::Reply(value) => Some(value.into()),
            Response::Statistics(_) | Response::StatisticsWithSlots(..) => None,
        }
    }
}
