//! The Sentinel port, which directs clients to a live plain port.
//!
//! Clients often connect to sentinels without credentials. The port therefore has its own small command set,
//! which reveals addresses and nothing else.

mod connection;
mod events;
mod monitor;
mod replies;
mod state;

use super::listener::accept;
use crate::client::Kind;
use crate::node::Node;
use connection::Connection;
use std::sync::Arc;
use tokio::sync::watch;
use weir_env::{BoxFuture, Listener};

/// Accepts connections for as long as it is polled.
pub(crate) async fn serve(node: Arc<Node>, listener: Box<dyn Listener>) {
    let (state, cut_off) = (watch::Sender::default(), watch::Sender::new(()));
    let start = |stream, session| -> BoxFuture<'static, ()> {
        Box::pin(Connection::new(node.clone(), session, state.subscribe()).serve(stream, cut_off.subscribe()))
    };
    let kind = if node.config.plain_port_tls { Kind::Tls } else { Kind::Plain };
    futures_util::join!(
        monitor::follow_topology(&node, &state),
        monitor::disconnect_when_cut_off(&node, state.subscribe(), &cut_off),
        accept(&node, listener, kind, &start)
    );
}
