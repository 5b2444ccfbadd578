//! One connection to the Sentinel port.

use super::replies::Sentinel;
use crate::client::inbox::Delivery;
use crate::frontend::connection::subscriptions::{confirmation, pong};
use crate::handlers::{bulk, client};
use crate::node::Node;
use crate::session::Session;
use bytes::{Bytes, BytesMut};
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::Poll;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use weir_command::facts::REDIS_VERSION;
use weir_command::request::client::ClientCall;
use weir_command::request::pubsub::{Message, PubSubCall, Scope, SubscriptionKind};
use weir_command::{Control, Request, error, reply, table};
use weir_env::BoxStream;
use weir_env::time::{Duration, sleep};
use weir_resp::{Decoder, Limits};
use weir_standby::PlainPort;
use weir_stream::{Reply, glob};

const SUBSCRIPTIONS_MAX: usize = 64;
const CHANNEL_BYTES_MAX: usize = 1024;
/// The commands besides SENTINEL.
const COMMANDS: &str = "auth client|getname client|id client|setinfo client|setname client|tracking hello info \
                        ping psubscribe punsubscribe quit role subscribe unsubscribe";

pub(super) struct Connection {
    node: Arc<Node>,
    session: Session,
    primary: watch::Receiver<Option<PlainPort>>,
    /// The old address in the next `+switch-master`.
    previous: Option<PlainPort>,
}

impl Connection {
    pub(super) fn new(
        node: Arc<Node>,
        session: Session,
        primary: watch::Receiver<Option<PlainPort>>,
    ) -> Self {
        node.metrics.connections_open.inc();
        let previous = primary.borrow().clone();
        Connection { node, session, primary, previous }
    }

    pub(super) async fn serve(mut self, stream: BoxStream) {
        let client = self.session.client.clone();
        tokio::select! {
            biased;
            () = poll_fn(|cx| if client.poll_killed(cx) { Poll::Ready(()) } else { Poll::Pending }) => {}
            _ = self.converse(stream) => {}
        }
    }

    async fn converse(&mut self, mut stream: BoxStream) -> io::Result<()> {
        let limits = Limits { args_max: SUBSCRIPTIONS_MAX, ..Limits::before_login() };
        let (mut decoder, mut input) = (Decoder::new(limits), BytesMut::new());
        while !self.session.closing {
            let idle_max = Duration::from_secs(self.node.settings.timeout.size() as u64);
            let may_idle = idle_max.is_zero() || self.session.subscriptions.count(None) > 0;
            let reply = match decoder.next(&mut input) {
                Ok(Some(args)) => self.execute(&args),
                Ok(None) => tokio::select! {
                    biased;
                    Ok(()) = self.primary.changed() => self.switch(),
                    read = stream.read_buf(&mut input) => {
                        self.session.closing = read? == 0;
                        continue;
                    }
                    () = sleep(idle_max), if !may_idle => break,
                },
                Err(broken) => {
                    self.session.closing = true;
                    error(format!("ERR {broken}"))
                }
            };
            let mut output = Vec::new();
            reply::encode(&reply, self.session.proto, &mut output);
            stream.write_all(&output).await?;
            stream.flush().await?;
        }
        stream.shutdown().await
    }

    fn execute(&mut self, args: &[Bytes]) -> Reply {
        let (node, session) = (&self.node, &mut self.session);
        session.client.update(|state| (state.command, state.active) = ("sentinel", node.env.clock.mono()));
        let primary = self.primary.borrow().clone();
        let sentinel = Sentinel { name: &node.config.sentinel_name, view: &node.topology.view(), primary };
        if args[0].eq_ignore_ascii_case(b"sentinel") {
            return sentinel.command(&args[1..]);
        }
        let unknown = |name: &str| {
            error(format!(
                "ERR unknown command '{name}': this is the Sentinel port; use a Sentinel client, or the plain port"
            ))
        };
        let row = match table::resolve(args) {
            Ok(row) if COMMANDS.split(' ').any(|name| name == row.name) => row,
            Ok(row) => return unknown(row.name),
            Err(refused) => return refused.into(),
        };
        let call = match table::parse_as(row, args) {
            Ok(Request::Control(call)) => call,
            Ok(Request::Ready(reply)) => return reply,
            Ok(_) => return unknown(row.name),
            Err(refused) => return refused.into(),
        };
        match call {
            Control::Ping(text) => pong(session, text.as_ref())
                .unwrap_or_else(|| text.map_or(Reply::Simple("PONG"), Reply::Bulk)),
            // Credentials are not checked, so the port cannot be used to guess them.
            Control::Auth { .. } => Reply::Ok,
            Control::Hello { proto, name, .. } => {
                session.set_proto(proto.unwrap_or(session.proto));
                if let Some(name) = name {
                    client::execute(node, session, ClientCall::SetName(name));
                }
                Reply::Map(vec![
                    (bulk("server"), bulk("redis")),
                    (bulk("version"), bulk(REDIS_VERSION)),
                    (bulk("proto"), Reply::Int(session.proto.number())),
                    (bulk("id"), Reply::Int(session.client.id as i64)),
                    (bulk("mode"), bulk("sentinel")),
                    (bulk("modules"), Reply::Array(Vec::new())),
                ])
            }
            // rueidis sends this to every server. There are no keys here.
            Control::Client(ClientCall::Tracking(_)) => Reply::Ok,
            Control::Client(call) => client::execute(node, session, call),
            Control::Info(_) => sentinel.info(),
            Control::Role => Reply::Array(vec![bulk("sentinel"), Reply::Array(vec![bulk(sentinel.name)])]),
            Control::PubSub(PubSubCall::Subscribe(kind, names)) => subscribe(session, kind, names),
            Control::PubSub(PubSubCall::Unsubscribe(kind, names)) => unsubscribe(session, kind, names),
            Control::Quit => {
                session.closing = true;
                Reply::Ok
            }
            _ => unknown(row.name),
        }
    }

    /// One message for each matching subscription.
    fn switch(&mut self) -> Reply {
        let new = self.primary.borrow_and_update().clone().filter(|new| Some(new) != self.previous.as_ref());
        let Some(new) = new else { return Reply::Many(Vec::new()) };
        let old = self.previous.replace(new.clone()).unwrap_or_else(|| new.clone());
        let name = &self.node.config.sentinel_name;
        let payload = format!("{name} {} {} {} {}", old.host, old.port, new.host, new.port).into();
        let message = Message { scope: Scope::Cluster, channel: "+switch-master".into(), payload };
        let subscriptions = &self.session.subscriptions;
        let exact = subscriptions.of(SubscriptionKind::Channel).contains(&message.channel).then_some(None);
        let patterns = subscriptions.of(SubscriptionKind::Pattern).iter();
        let patterns =
            patterns.filter(|pattern| glob::fits_key(pattern, &message.channel)).cloned().map(Some);
        let deliver = |pattern| Delivery::Message { message: message.clone(), pattern }.reply();
        Reply::Many(exact.into_iter().chain(patterns).map(deliver).collect())
    }
}

/// These subscriptions stay out of the node's hub, so that they never receive an application's messages.
fn subscribe(session: &mut Session, kind: SubscriptionKind, names: Vec<Bytes>) -> Reply {
    if session.subscriptions.count(None) + names.len() > SUBSCRIPTIONS_MAX
        || names.iter().any(|name| name.len() > CHANNEL_BYTES_MAX)
    {
        return error(format!(
            "ERR the Sentinel port allows {SUBSCRIPTIONS_MAX} subscriptions of {CHANNEL_BYTES_MAX} bytes each"
        ));
    }
    let add = |name: Bytes| {
        session.subscriptions.add(kind, Bytes::copy_from_slice(&name));
        confirmation(session, "subscribe", kind, Reply::Bulk(name))
    };
    Reply::Many(names.into_iter().map(add).collect())
}

fn unsubscribe(session: &mut Session, kind: SubscriptionKind, mut names: Vec<Bytes>) -> Reply {
    if names.is_empty() {
        names.extend(session.subscriptions.of(kind).iter().cloned());
    }
    if names.is_empty() {
        return confirmation(session, "unsubscribe", kind, Reply::NilBulk);
    }
    let remove = |name: Bytes| {
        session.subscriptions.remove(kind, &name);
        confirmation(session, "unsubscribe", kind, Reply::Bulk(name))
    };
    Reply::Many(names.into_iter().map(remove).collect())
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.node.metrics.connections_open.dec();
        self.node.clients.remove(self.session.client.id);
    }
}
