//! SENTINEL and INFO, with the fields that client libraries read.

use crate::handlers::bulk;
use bytes::Bytes;
use weir_cluster::map::NodeEntry;
use weir_cluster::topology::View;
use weir_command::error;
use weir_command::facts::REDIS_VERSION;
use weir_standby::PlainPort;
use weir_stream::Reply;

const NO_SUCH_MASTER: &str = "ERR No such master with that name";
const SUBCOMMANDS: &str =
    "MASTERS, MYID, and with a name GET-MASTER-ADDR-BY-NAME, MASTER, SENTINELS, REPLICAS and CKQUORUM";

/// What this node's sentinel knows at one moment.
pub(super) struct Sentinel<'a> {
    pub(super) name: &'a str,
    pub(super) view: &'a View,
    pub(super) primary: Option<PlainPort>,
}

impl Sentinel<'_> {
    /// `args` follow the word SENTINEL.
    pub(super) fn command(&self, args: &[Bytes]) -> Reply {
        let Some((subcommand, rest)) = args.split_first() else {
            return error("ERR wrong number of arguments for 'sentinel' command");
        };
        match (&subcommand.to_ascii_lowercase()[..], rest) {
            (b"masters", []) => Reply::Array(Vec::from_iter(self.master())),
            (b"myid", []) => self.view.map.node(self.view.me).map_or(Reply::NilBulk, |me| bulk(&me.id)),
            (b"get-master-addr-by-name", [name]) => match self.primary.as_ref().filter(|_| name == self.name)
            {
                Some(primary) => Reply::Array(vec![bulk(&primary.host), bulk(primary.port.to_string())]),
                None => Reply::NilArray,
            },
            (b"master" | b"sentinels" | b"replicas" | b"slaves" | b"ckquorum", [name])
                if name != self.name =>
            {
                error(NO_SUCH_MASTER)
            }
            (b"master", [_]) => self.master().unwrap_or_else(|| error(NO_SUCH_MASTER)),
            (b"sentinels", [_]) => {
                Reply::Array(self.others().map(|(node, port)| self.sentinel(node, port)).collect())
            }
            // The other plain ports report the role of master, and would forward reads to the same leader.
            (b"replicas" | b"slaves", [_]) => Reply::Array(Vec::new()),
            (b"ckquorum", [_]) if self.primary.is_some() => Reply::Ok,
            (b"ckquorum", [_]) => {
                error("NOQUORUM this node reaches no majority or no plain port; see `weir status`")
            }
            _ => error(format!(
                "ERR unknown subcommand or wrong number of arguments. Weir fails over by itself, and supports {SUBCOMMANDS}"
            )),
        }
    }

    pub(super) fn info(&self) -> Reply {
        let mut text = format!(
            "# Server\r\nredis_version:{REDIS_VERSION}\r\nredis_mode:sentinel\r\n\r\n# Sentinel\r\nsentinel_masters:{}\r\nsentinel_tilt:0\r\n",
            self.primary.iter().count()
        );
        if let Some(PlainPort { host, port, .. }) = &self.primary {
            let (name, sentinels) = (self.name, self.others().count() + 1);
            text += &format!(
                "master0:name={name},status=ok,address={host}:{port},slaves=0,sentinels={sentinels}\r\n"
            );
        }
        Reply::text(text)
    }

    /// The other nodes that have a Sentinel port of the same kind.
    fn others(&self) -> impl Iterator<Item = (&NodeEntry, u16)> {
        let view = self.view;
        view.map.nodes.iter().filter_map(|node| {
            let ports = view.plain_ports(node.number);
            let is_listed =
                node.number != view.me && ports.sentinel != 0 && ports.tls == view.plain_ports(view.me).tls;
            is_listed.then_some((node, ports.sentinel))
        })
    }

    fn master(&self) -> Option<Reply> {
        let primary = self.primary.as_ref()?;
        let mut fields = instance(self.name, (&primary.id, &primary.host), primary.port, "master");
        let others = self.others().count();
        let epoch: u64 = self.view.map.shards.iter().map(|shard| self.view.leadership(shard.id).term).sum();
        fields.extend([
            (bulk("role-reported"), bulk("master")),
            (bulk("config-epoch"), bulk(epoch.to_string())),
            (bulk("num-slaves"), bulk("0")),
            (bulk("num-other-sentinels"), bulk(others.to_string())),
            (bulk("quorum"), bulk((others.div_ceil(2) + 1).to_string())),
        ]);
        Some(Reply::Map(fields))
    }

    fn sentinel(&self, node: &NodeEntry, port: u16) -> Reply {
        let flags =
            if self.view.reachable(node.number) { "sentinel" } else { "s_down,sentinel,disconnected" };
        let mut fields = instance(&node.id, (&node.id, &node.host), port, flags);
        // Vert.x needs an even number of fields.
        fields.push((bulk("voted-leader"), bulk("?")));
        Reply::Map(fields)
    }
}

fn instance(name: &str, (id, host): (&str, &str), port: u16, flags: &str) -> Vec<(Reply, Reply)> {
    let port = port.to_string();
    let fields = [("name", name), ("ip", host), ("port", &port), ("runid", id), ("flags", flags)];
    fields.into_iter().map(|(name, value)| (bulk(name), bulk(value))).collect()
}
