//! The Sentinel port, which directs clients to a live plain port.
//!
//! Clients often send sentinels no credentials. The port therefore has its own small command set, which reveals addresses
//! and nothing else.

mod connection;
mod primary;
mod replies;

use super::listener::accept;
use crate::client::Kind;
use crate::node::Node;
use connection::Connection;
use primary::Primary;
use std::sync::Arc;
use tokio::sync::watch;
use weir_env::{BoxFuture, Listener};

/// Accepts connections for as long as it is polled.
pub(crate) async fn serve(node: Arc<Node>, listener: Box<dyn Listener>) {
    let primary = watch::Sender::new(None);
    let start = |stream, session| -> BoxFuture<'static, ()> {
        Box::pin(Connection::new(node.clone(), session, primary.subscribe()).serve(stream))
    };
    let kind = if node.config.plain_port_tls { Kind::Tls } else { Kind::Plain };
    futures_util::join!(follow_topology(&node, &primary), accept(&node, listener, kind, &start));
}

async fn follow_topology(node: &Node, primary: &watch::Sender<Option<Primary>>) {
    let mut changed = node.topology.changed();
    loop {
        let current = primary.borrow().clone();
        let next =
            primary::choose(&node.topology.view(), node.plain_database(), current.as_ref().map(|p| p.node));
        if next != current {
            match &next {
                Some(Primary { host, port, .. }) => {
                    tracing::info!(?host, port, "directing Sentinel clients to a plain port")
                }
                None => tracing::warn!("no usable plain port for Sentinel clients"),
            }
            primary.send_replace(next);
        }
        if changed.changed().await.is_err() {
            return;
        }
    }
}
