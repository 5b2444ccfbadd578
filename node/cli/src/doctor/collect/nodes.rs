//! Each node's INFO, settings and slow log.

use super::Inspector;
use super::link::Link;
use crate::connection::{Connection, Connector};
use crate::doctor::facts::{Fields, Node, SlowCommand, lookup};
use crate::doctor::gap::{Fact, Gap};
use crate::transfer::address_of;
use bytes::Bytes;
use futures_util::future::join_all;
use std::time::Duration;
use weir_admin::{NodeStatus, Status};
use weir_client::{FromValue, Value};
use weir_env::BoxStream;

const SECTIONS: &str = "server clients memory persistence commandstats errorstats weir";
/// The most plain ports that are tried. Each can cost a timeout.
const PLAIN_ATTEMPTS_MAX: usize = 3;

impl Inspector {
    /// Asks all members at once, or without a status only the node in `--url`.
    pub(in crate::doctor) async fn nodes(&mut self, status: &Fact<Status>) -> Vec<Node> {
        let Some(connector) = &self.connector.clone() else { return Vec::new() };
        let Ok(status) = status else {
            let name = self.entry_field("node_name").unwrap_or(&connector.endpoint.address).to_owned();
            let info = self.entry.info(SECTIONS).await;
            self.plain_addresses.push(connector.endpoint.address.clone());
            return vec![read(&mut self.entry, &name, info).await];
        };
        let results = join_all(status.nodes.iter().map(|member| Self::visit(connector, member))).await;
        let mut nodes = Vec::new();
        for (member, (mut node, mut link)) in status.nodes.iter().zip(results) {
            let address = address_of(connector, member).clone();
            // A tunnel or load balancer may be the only way to the node.
            if link.0.is_err() && self.entry_field("node_id") == Some(member.id.as_str()) {
                let info = self.entry.info(SECTIONS).await;
                node = read(&mut self.entry, &member.name, info).await;
                if !self.entry_is_plain() {
                    link = Link::open(connector, &connector.endpoint.address).await;
                }
            }
            let plain = Self::plain_address(connector, &node, &address);
            self.plain_addresses.extend(plain.filter(|_| self.plain_addresses.len() < PLAIN_ATTEMPTS_MAX));
            self.links.insert(address, link);
            nodes.push(node);
        }
        self.plain_addresses.push(connector.endpoint.address.clone());
        nodes
    }

    /// The status, and the members as one node sees them through `own`, a connection to its client port.
    pub(in crate::doctor) async fn own_node(own: BoxStream, with_nodes: bool) -> (Fact<Status>, Vec<Node>) {
        let mut link = Link(Ok(Connection::over(own, "this node")));
        let status: Fact<Status> = link.call::<Bytes>("WEIR STATUS", &[]).await.and_then(|json| {
            serde_json::from_slice(&json)
                .map_err(|error| Gap::new(format!("cannot read the status: {error}")))
        });
        if !with_nodes {
            return (status, Vec::new());
        }
        let info = link.info(SECTIONS).await;
        let name: String = lookup(&info, "node_name").unwrap_or_default();
        let mut nodes = vec![read(&mut link, &name, info).await];
        let why = Gap::new("a console checks only its own node: run `weir doctor` for all of them");
        let others = status.iter().flat_map(|status| &status.nodes).filter(|member| member.name != name);
        nodes.extend(others.map(|member| Node::unknown(&member.name, &why)));
        (status, nodes)
    }

    async fn visit(connector: &Connector, member: &NodeStatus) -> (Node, Link) {
        let failed = |why: Gap| (Node::unknown(&member.name, &why), Link(Err(why)));
        if !member.up {
            return failed(Gap::new("the node is down"));
        }
        let address = address_of(connector, member);
        let mut link = Link::open(connector, address).await;
        let info = link.info(SECTIONS).await;
        if info.as_ref().is_ok_and(|info| info.get("node_id") != Some(&member.id)) {
            return failed(Gap::new(format!("{address} leads to another node from here")));
        }
        (read(&mut link, &member.name, info).await, link)
    }

    /// The node's plain port, unless a port mapping hides its number, or it differs from `--url` in the use of TLS.
    fn plain_address(connector: &Connector, node: &Node, address: &str) -> Option<String> {
        let port = node.setting::<u16>("plain-port").ok().filter(|port| *port != 0)?;
        let is_unmapped = node.setting::<u16>("advertise-port") == node.setting("port");
        let usable = is_unmapped && node.is_on("plain-port-tls") == Ok(connector.endpoint.tls.is_some());
        address.rsplit_once(':').filter(|_| usable).map(|(host, _)| format!("{host}:{port}"))
    }
}

async fn read(link: &mut Link, name: &str, info: Fact<Fields>) -> Node {
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let settings = link.call::<Vec<Bytes>>("CONFIG GET *", &[]).await;
    let settings = settings
        .map(|list| list.as_chunks::<2>().0.iter().map(|pair| (text(&pair[0]), text(&pair[1]))).collect());
    let slow_log = link.call::<Vec<Vec<Value>>>("SLOWLOG GET 128", &[]).await;
    let slow_log = slow_log.map(|entries| entries.into_iter().filter_map(slow_command).collect());
    Node { name: name.to_owned(), info, settings, slow_log }
}

fn slow_command(fields: Vec<Value>) -> Option<SlowCommand> {
    let mut fields = fields.into_iter().skip(1);
    Some(SlowCommand {
        at_s: u64::from_value(fields.next()?).ok()?,
        took: Duration::from_micros(u64::from_value(fields.next()?).ok()?),
        args: Vec::from_value(fields.next()?).ok()?,
        client: String::from_value(fields.next()?).ok()?,
    })
}
