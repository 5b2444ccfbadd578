//! The Sentinel port, which directs clients to a live plain port.
//!
//! Clients often send sentinels no credentials. The port therefore has its own small command set, which reveals addresses
//! and nothing else.

mod connection;
mod primary;
mod replies;

pub(crate) use primary::choose;

use super::listener::accept;
use crate::client::Kind;
use crate::node::Node;
use connection::Connection;
use std::sync::Arc;
use tokio::sync::watch;
use weir_env::{BoxFuture, Listener};
use weir_standby::PlainPort;

/// Accepts connections for as long as it is polled.
pub(crate) async fn serve(node: Arc<Node>, listener: Box<dyn Listener>) {
    let primary = watch::Sender::new(None);
    let start = |stream, session| -> BoxFuture<'static, ()> {
        Box::pin(Connection::new(node.clone(), session, primary.subscribe()).serve(stream))
    };
    let kind = if node.config.plain_port_tls { Kind::Tls } else { Kind::Plain };
    futures_util::join!(follow_topology(&node, &primary), accept(&node, listener, kind, &start));
}

async fn follow_topology(node: &Node, primary: &watch::Sender<Option<PlainPort>>) {
    let mut changed = node.topology.changed();
    loop {
        let current = primary.borrow().clone();
        let view = node.topology.view();
        let is_secondary = view.map.pairing.is_secondary();
        let next = match is_secondary {
            true => node.standby.primary_plain_port(),
            false => choose(&view, node.plain_database(), current.as_ref()),
        };
        if next != current {
            match &next {
                Some(_) if is_secondary => {
                    tracing::info!("directing Sentinel clients to the primary cluster")
                }
                Some(PlainPort { host, port, .. }) => {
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
