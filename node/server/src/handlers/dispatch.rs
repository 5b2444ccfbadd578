//! Selects the handler for a control command, and handles the connection handshake.

use super::cluster::Caller;
use super::cluster::scope::Scope;
use super::flush::{LEADS_NOTHING, flush};
use super::plain_port::{self, NO_CLUSTER};
use super::wait::Wait;
use super::{acl, bulk, client, cluster, config, diagnostics, functions, info, scan, scripts, weir};
use crate::client::Kind;
use crate::client::binding::Binding;
use crate::node::Node;
use crate::session::{Session, Written};
use bytes::Bytes;
use std::sync::Arc;
use weir_cluster::acl::log::{Event, Reason};
use weir_cluster::level::Feature;
use weir_command::facts::REDIS_VERSION;
use weir_command::request::acl::DEFAULT;
use weir_command::request::client::ClientCall;
use weir_command::request::functions::FunctionCall;
use weir_command::{Control, error};
use weir_shard::Unblock;
use weir_stream::Reply;

/// Executes a command that does not have to wait. Returns any other as the error, to be passed to [`later`].
///
/// The connection itself handles MULTI, EXEC, DISCARD, HIMPORT SET and CLIENT REPLY.
pub(crate) fn now(node: &Arc<Node>, session: &mut Session, mut call: Control) -> Result<Reply, Control> {
    if let Control::Client(ClientCall::Unblock { id, .. }) = &mut call {
        *id = node.clients.local_id(*id);
    }
    let is_plain_port = session.client.kind == Kind::Whole;
    Ok(match call {
        Control::Cluster(_) | Control::ReadOnly(_) | Control::Asking if is_plain_port => error(NO_CLUSTER),
        Control::Role if is_plain_port && is_secondary(node) => info::secondary_role(node),
        Control::Role if is_plain_port => info::plain_role(node),
        Control::Ping(None) => Reply::Simple("PONG"),
        Control::Ping(Some(text)) | Control::Echo(text) => Reply::Bulk(text),
        Control::Quit => {
            session.closing = true;
            Reply::Ok
        }
        Control::Reset => {
            session.unsubscribe_all(&node.pubsub);
            node.observe.monitors.remove(session.client.id);
            while session.client.inbox.take().is_some() {}
            session.reset(&node.acl);
            Reply::Simple("RESET")
        }
        Control::Auth { user: None, .. } if node.acl.default_user().user.nopass => error(
            "ERR AUTH <password> called without any password configured for the default user. \
             Are you sure your configuration is correct?",
        ),
        Control::Auth { user, password } => {
            let user = user.unwrap_or(Bytes::from_static(DEFAULT));
            log_in(node, session, "AUTH", user, &password).err().unwrap_or(Reply::Ok)
        }
        Control::Acl(call) => match acl::now(node, &session.user.name, call) {
            Ok(reply) => reply,
            Err(call) => return Err(Control::Acl(call)),
        },
        Control::Fieldset(call) => {
            session.fieldsets.change(call, node.settings.client_query_buffer_limit.size())
        }
        Control::Scripting(call) => match scripts::now(node, call) {
            Ok(reply) => reply,
            Err(call) => return Err(Control::Scripting(call)),
        },
        Control::Function(call) => match functions::now(node, call) {
            Ok(reply) => reply,
            Err(call) => return Err(Control::Function(call)),
        },
        Control::Hello { proto, auth, name } => {
            if let Some((user, password)) = auth
                && let Err(refused) = log_in(node, session, "HELLO", user, &password)
            {
                return Ok(refused);
            }
            if session.must_log_in(&node.acl) {
                return Ok(error(
                    "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> \
                     AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol \
                     version at the same time",
                ));
            }
            if let Some(name) = name {
                if weir_admin::is_tool(&name) {
                    session.set_zero(None);
                    session.is_tool = true;
                }
                session.client.update(|state| state.name = name);
            }
            if let Some(proto) = proto {
                session.set_proto(proto);
            }
            hello(node, session)
        }
        Control::ReadOnly(readonly) => {
            session.set_readonly(readonly);
            Reply::Ok
        }
        Control::Select(database) => {
            session.select(database);
            Reply::Ok
        }
        Control::Unwatch => {
            session.unwatch();
            Reply::Ok
        }
        // Slots move atomically, so there is no ASK redirect to follow.
        Control::Asking => Reply::Ok,
        Control::Time => {
            // Clients compute deadlines from it, and a promoted cluster's time may be far from its wall clocks.
            let is_promoted = node.stamp_clock.start_epoch() > 0;
            let now = if is_promoted { node.stamp_clock.now_ms() } else { node.env.clock.wall_ms() };
            Reply::Array(vec![bulk((now / 1000).to_string()), bulk((now % 1000 * 1000).to_string())])
        }
        Control::ConfigGet(patterns) => config::get(node, &patterns, is_plain_port),
        Control::ConfigResetStat => config::reset_statistics(node),
        Control::Observe(call) => match diagnostics::now(node, session, call) {
            Ok(reply) => reply,
            Err(call) => return Err(Control::Observe(call)),
        },
        Control::Client(ClientCall::Unblock { id, error }) if node.clients.forwarded(id).is_some() => {
            return Err(Control::Client(ClientCall::Unblock { id, error }));
        }
        Control::Client(call) => client::execute(node, session, call),
        Control::Role => info::role_for(node, Caller::of(&node.config, &session.client)),
        Control::Multi => error("ERR MULTI calls can not be nested"),
        other => return Err(other),
    })
}

/// Executes a command that [`now`] has returned. Returns the reply, and the log positions of the command's own writes.
///
/// The connection calls this once all its earlier commands have their replies. `written` has the positions of the
/// connection's writes so far.
pub(crate) async fn later(
    node: Arc<Node>,
    call: Control,
    written: Written,
    kind: Kind,
    caller: Caller,
    session: Option<Arc<Binding>>,
) -> (Reply, Written) {
    let session = session.as_deref();
    let is_plain_port = kind == Kind::Whole;
    let scope = || Scope::of(&node, is_plain_port, caller);
    let reply = match call {
        Control::Info(sections) => Reply::text(info::info_for(&node, &sections, is_plain_port, caller)),
        Control::Cluster(args) => cluster::execute_for(&node, &args, caller).await,
        Control::Acl(call) => acl::later(&node, call, session).await,
        Control::Scripting(call) => scripts::later(&node, call).await,
        Control::Function(FunctionCall::Change(change)) => {
            functions::change(&node, change, is_plain_port, session).await
        }
        Control::ConfigSet(pairs) => config::set(&node, &pairs, is_plain_port, session).await,
        Control::ConfigRewrite => config::rewrite(&node).await,
        Control::Observe(call) => diagnostics::later(&node, call).await,
        Control::Weir(call) => Box::pin(weir::execute(&node, call)).await,
        Control::DbSize => plain_port::db_size(&node, &scope()).await,
        Control::Scan(call) => scan::scan(&node, &call, &scope()).await,
        Control::Keys(pattern) => scan::keys(&node, &pattern, &scope()).await,
        Control::RandomKey => scan::random_key(&node, &scope()).await,
        Control::Client(ClientCall::Unblock { id, error }) => {
            plain_port::unblock(&node, id, if error { Unblock::Error } else { Unblock::Timeout }).await
        }
        Control::Flush | Control::FlushDb if caller.replica_port => error(LEADS_NOTHING),
        Control::Flush | Control::FlushDb => {
            let all = matches!(call, Control::Flush) && node.topology.map().level().has(Feature::Databases);
            return if is_plain_port {
                plain_port::flush(&node, all, session).await
            } else {
                flush(&node, all, session).await
            };
        }
        Control::Wait { replicas, timeout } => {
            let wait = Wait::start(&node, written, is_plain_port, timeout, replicas > 0).await;
            return wait.replicated(replicas).await;
        }
        Control::WaitAof { local, replicas, timeout } => {
            let wait = Wait::start(&node, written, is_plain_port, timeout, local > 0 || replicas > 0).await;
            return wait.synced(local, replicas).await;
        }
        other => error(format!("ERR {other:?} cannot be answered here")),
    };
    (reply, Written::default())
}

/// Executes ACL, SCRIPT, FUNCTION or CONFIG for `user`, without the connection's other state.
pub(crate) async fn metadata(
    node: Arc<Node>,
    call: Control,
    user: Bytes,
    kind: Kind,
    session: Option<Arc<Binding>>,
) -> Reply {
    let now = match call {
        Control::Acl(call) => acl::now(&node, &user, call).map_err(Control::Acl),
        Control::Scripting(call) => scripts::now(&node, call).map_err(Control::Scripting),
        Control::Function(call) => functions::now(&node, call).map_err(Control::Function),
        Control::ConfigGet(patterns) => Ok(config::get(&node, &patterns, kind == Kind::Whole)),
        call => Err(call),
    };
    match now {
        Ok(reply) => reply,
        Err(call) => {
            Box::pin(later(node, call, Written::default(), kind, Caller::default(), session)).await.0
        }
    }
}

/// Authenticates the connection as `user`. A failure is recorded in ACL LOG, and returned as an error reply.
fn log_in(
    node: &Node,
    session: &mut Session,
    by: &'static str,
    user: Bytes,
    password: &[u8],
) -> Result<(), Reply> {
    match node.acl.log_in_from(session.client.addr.ip(), &user, password) {
        Ok(Some(user)) => {
            session.log_in(user);
            Ok(())
        }
        failure => {
            let event = Event {
                reason: Reason::Auth,
                in_transaction: session.transaction.is_some(),
                object: Bytes::from_static(by.as_bytes()),
                user,
                client: session.client.line(node.env.clock.mono()),
            };
            node.acl_log.note(event, node.env.clock.wall_ms());
            node.metrics.acl_denied_auth.inc();
            Err(match failure {
                Ok(_) => error("WRONGPASS invalid username-password pair or user is disabled."),
                Err(throttled) => error(format!("ERR {throttled}")),
            })
        }
    }
}

fn is_secondary(node: &Node) -> bool {
    node.topology.map().pairing.is_secondary()
}

fn hello(node: &Node, session: &Session) -> Reply {
    let field = |name: &str, value: Reply| (bulk(name), value);
    let is_plain_port = session.client.kind == Kind::Whole;
    let caller = Caller::of(&node.config, &session.client);
    let role = match is_plain_port {
        true if is_secondary(node) || super::primary::followed(node).is_some() => "replica",
        true => "master",
        false => info::role_name_for(node, caller),
    };
    Reply::Map(vec![
        field("server", bulk("redis")),
        field("version", bulk(REDIS_VERSION)),
        field("proto", Reply::Int(session.proto.number())),
        field("id", Reply::Int(session.client.shown_id() as i64)),
        field("mode", bulk(if is_plain_port { "standalone" } else { "cluster" })),
        field("role", bulk(role)),
        field("modules", Reply::Array(Vec::new())),
        field("weir_version", bulk(info::WEIR_VERSION)),
    ])
}
