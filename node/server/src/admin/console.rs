//! Connects the console to this node.

use crate::client::Kind;
use crate::frontend::listener::connect_in_process;
use crate::node::Node;
use bytes::Bytes;
use std::sync::Arc;
use tokio::io::DuplexStream;
use weir_admin::{ChartPoint, Name};
use weir_cluster::acl::check::{Checked, Denied};
use weir_cluster::acl::directory::Directory;
use weir_command::table::Row;
use weir_console::{Backend, Peer};
use weir_env::{Addressed, BoxFuture, BoxStream};

const CLIENT_NAME: &str = "weir-console";

/// Records the history of the console's charts for as long as it is polled. Returns at once if the console is off.
pub fn record_history(node: &Node) -> BoxFuture<'_, ()> {
    Box::pin(async {
        if node.config.console {
            node.lister.record_history().await;
        }
    })
}

pub(super) struct NodeBackend(pub(super) Arc<Node>);

impl Backend for NodeBackend {
    fn connect(&self, peer: &Peer, user: Option<Arc<Checked>>) -> DuplexStream {
        connect_in_process(&self.0, CLIENT_NAME, Kind::Whole, peer.addr, peer.local_addr, user)
    }

    fn users(&self) -> &Directory {
        &self.0.acl
    }

    fn log_denial(&self, peer: &Peer, user: &Checked, denial: (Denied, &'static Row, &[Bytes])) {
        let client = format!("addr={} laddr={} name={CLIENT_NAME}", peer.addr, peer.local_addr);
        self.0.log_denial(user, denial, client, false);
    }

    fn is_protected(&self) -> bool {
        self.0.is_protected()
    }

    fn has_host_name(&self, host: &str) -> bool {
        let config = &self.0.config;
        let mut names = config.me().map(|me| &me.host).into_iter().chain([&config.advertise]);
        names.any(|name| !name.is_empty() && name.eq_ignore_ascii_case(host))
    }

    fn name(&self) -> &str {
        &self.0.config.name
    }

    fn diagnose(
        &self,
        peer: &Peer,
        user: &Arc<Checked>,
        sees_cluster: bool,
        only: Option<(u8, Name)>,
        streams: usize,
    ) -> Option<BoxFuture<'static, String>> {
        let Peer { addr: peer_addr, local_addr, .. } = *peer;
        let connect = |kind: Kind| -> BoxStream {
            let inner =
                connect_in_process(&self.0, CLIENT_NAME, kind, peer_addr, local_addr, Some(user.clone()));
            Box::new(Addressed { inner, peer_addr, local_addr })
        };
        let own = sees_cluster.then(|| connect(Kind::Plain));
        Some(Box::pin(weir_cli::diagnose(connect(Kind::Whole), own, only, streams)))
    }

    fn chart(&self, user: &Checked, series: Option<(u8, Name, Option<Name>)>) -> Vec<ChartPoint> {
        self.0.lister.history(user, &series)
    }
}
