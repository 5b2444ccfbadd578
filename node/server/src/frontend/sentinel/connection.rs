//! One connection to the Sentinel port.

use super::events;
use super::replies::Sentinel;
use super::state::State;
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
use weir_stream::{Reply, glob};

const SUBSCRIPTIONS_MAX: usize = 64;
const CHANNEL_BYTES_MAX: usize = 1024;
/// How long to wait before closing a connection that gets no reply. If phpredis finds the connection closed
/// before it starts to read, it reconnects without resending the command, and then waits for a minute.
const CLOSE_DELAY: Duration = Duration::from_millis(100);
/// The commands that this port accepts in addition to SENTINEL.
const COMMANDS: &str = "auth client|getname client|id client|setinfo client|setname client|tracking hello info \
                        ping psubscribe punsubscribe quit role subscribe unsubscribe";

pub(super) struct Connection {
    node: Arc<Node>,
    session: Session,
    state: watch::Receiver<Arc<State>>,
    /// The state up to which this connection has been sent its events.
    published: Arc<State>,
}

impl Connection {
    pub(super) fn new(node: Arc<Node>, session: Session, state: watch::Receiver<Arc<State>>) -> Self {
        node.metrics.connections_open.inc();
        let published = state.borrow().clone();
        Connection { node, session, state, published }
    }

    /// Serves the connection until the client disconnects or is killed, or until `cut_off` signals that the
    /// node has lost the cluster.
    pub(super) async fn serve(mut self, stream: BoxStream, mut cut_off: watch::Receiver<()>) {
        let client = self.session.client.clone();
        tokio::select! {
            biased;
            () = poll_fn(|cx| if client.poll_killed(cx) { Poll::Ready(()) } else { Poll::Pending }) => {}
            Ok(()) = cut_off.changed() => {}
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
                Ok(Some(args)) => match self.execute(&args) {
                    Some(reply) => reply,
                    None => {
                        sleep(CLOSE_DELAY).await;
                        break;
                    }
                },
                Ok(None) => tokio::select! {
                    biased;
                    Ok(()) = self.state.changed() => self.publish(),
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

    /// Executes one command. Returns `None` to close the connection, which happens when a handshake, health
    /// check or lookup arrives while there is no live master.
    ///
    /// A connection error is the only outcome that makes every client try its next sentinel. A nil reply
    /// means that the name is unknown, several clients give up on an error reply, and Lettuce stays with the
    /// first sentinel that completes a handshake.
    fn execute(&mut self, args: &[Bytes]) -> Option<Reply> {
        let (node, session) = (&self.node, &mut self.session);
        session.client.update(|state| (state.command, state.active) = ("sentinel", node.env.clock.mono()));
        let state = self.state.borrow().clone();
        let sentinel = Sentinel { node, state: &state };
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
            Ok(row) => return Some(unknown(row.name)),
            Err(refused) => return Some(refused.into()),
        };
        let call = match table::parse_as(row, args) {
            Ok(Request::Control(call)) => call,
            Ok(Request::Ready(reply)) => return Some(reply),
            Ok(_) => return Some(unknown(row.name)),
            Err(refused) => return Some(refused.into()),
        };
        Some(match call {
            Control::Ping(_) | Control::Hello { .. } if state.live_master().is_none() => return None,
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
            // The rueidis client sends this to every server. This port has no keys to track.
            Control::Client(ClientCall::Tracking(_)) => Reply::Ok,
            Control::Client(call) => client::execute(node, session, call),
            Control::Info(_) => sentinel.info(),
            Control::Role => {
                Reply::Array(vec![bulk("sentinel"), Reply::Array(vec![bulk(sentinel.master_name())])])
            }
            Control::PubSub(PubSubCall::Subscribe(kind, names)) => subscribe(session, kind, names),
            Control::PubSub(PubSubCall::Unsubscribe(kind, names)) => unsubscribe(session, kind, names),
            Control::Quit => {
                session.closing = true;
                Reply::Ok
            }
            _ => unknown(row.name),
        })
    }

    /// Returns the events since the last call, with one message for each matching subscription.
    fn publish(&mut self) -> Reply {
        let new = self.state.borrow_and_update().clone();
        let old = std::mem::replace(&mut self.published, new.clone());
        let subscriptions = &self.session.subscriptions;
        let mut messages = Vec::new();
        for (channel, payload) in events::between(&self.node.config.sentinel_name, &old, &new) {
            let message = Message { scope: Scope::Cluster, channel: channel.into(), payload: payload.into() };
            let exact =
                subscriptions.of(SubscriptionKind::Channel).contains(&message.channel).then_some(None);
            let patterns = subscriptions.of(SubscriptionKind::Pattern).iter();
            let patterns =
                patterns.filter(|pattern| glob::fits_key(pattern, &message.channel)).cloned().map(Some);
            let deliver = |pattern| Delivery::Message { message: message.clone(), pattern }.reply();
            messages.extend(exact.into_iter().chain(patterns).map(deliver));
        }
        Reply::Many(messages)
    }
}

/// Subscribes to Sentinel events. The subscriptions are not registered with the node's Pub/Sub hub, so they
/// never receive an application's messages.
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
