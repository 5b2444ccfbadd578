//! SENTINEL and INFO, with the fields that client libraries read.

use super::state::{Instance, State};
use crate::handlers::bulk;
use crate::node::Node;
use bytes::Bytes;
use weir_command::error;
use weir_command::facts::REDIS_VERSION;
use weir_standby::PlainPort;
use weir_stream::Reply;

const NO_SUCH_MASTER: &str = "ERR No such master with that name";
const SUBCOMMANDS: &str =
    "MASTERS, MYID, and with a name GET-MASTER-ADDR-BY-NAME, MASTER, SENTINELS, REPLICAS and CKQUORUM";

/// Builds replies from one state of this node's sentinel.
pub(super) struct Sentinel<'a> {
    pub(super) node: &'a Node,
    pub(super) state: &'a State,
}

impl Sentinel<'_> {
    /// Executes a SENTINEL command. `args` are the arguments after the word SENTINEL. Returns `None` if the
    /// reply needs a master and there is none.
    pub(super) fn command(&self, args: &[Bytes]) -> Option<Reply> {
        let Some((subcommand, rest)) = args.split_first() else {
            return Some(error("ERR wrong number of arguments for 'sentinel' command"));
        };
        let (own_name, master) = (self.master_name(), self.state.live_master());
        Some(match (&subcommand.to_ascii_lowercase()[..], rest) {
            (b"masters", []) => Reply::Array(vec![self.master(master?)]),
            (b"myid", []) => {
                self.node.topology.map().node(self.node.number()).map_or(Reply::NilBulk, |me| bulk(&me.id))
            }
            (b"get-master-addr-by-name", [name]) if name != own_name => Reply::NilArray,
            (b"get-master-addr-by-name", [_]) => {
                Reply::Array(vec![bulk(&master?.host), bulk(master?.port.to_string())])
            }
            (b"master" | b"sentinels" | b"replicas" | b"slaves" | b"ckquorum", [name])
                if name != own_name =>
            {
                error(NO_SUCH_MASTER)
            }
            (b"master", [_]) => self.master(master?),
            (b"sentinels", [_]) => Reply::Array(self.state.sentinels.iter().map(sentinel).collect()),
            (b"replicas" | b"slaves", [_]) => {
                let master = master?;
                Reply::Array(self.replicas().iter().map(|replica| self.replica(replica, master)).collect())
            }
            (b"ckquorum", [_]) if master.is_some() => Reply::Ok,
            (b"ckquorum", [_]) => {
                error("NOQUORUM this node reaches no majority or no plain port; see `weir status`")
            }
            _ => error(format!(
                "ERR unknown subcommand or wrong number of arguments. Weir fails over by itself, and supports {SUBCOMMANDS}"
            )),
        })
    }

    pub(super) fn info(&self) -> Reply {
        let master = self.state.live_master();
        let mut text = format!(
            "# Server\r\nredis_version:{REDIS_VERSION}\r\nredis_mode:sentinel\r\n\r\n# Sentinel\r\nsentinel_masters:{}\r\nsentinel_tilt:0\r\n",
            master.iter().count()
        );
        if let Some(PlainPort { host, port, .. }) = master {
            let (name, replicas, sentinels) =
                (self.master_name(), self.replicas().len(), self.state.sentinels.len() + 1);
            text += &format!(
                "master0:name={name},status=ok,address={host}:{port},slaves={replicas},sentinels={sentinels}\r\n"
            );
        }
        Reply::text(text)
    }

    pub(super) fn master_name(&self) -> &str {
        &self.node.config.sentinel_name
    }

    /// Returns the replicas to report. Without `sentinel-replicas` there are none, because every plain port
    /// then reports the role of master, and clients would reject it as a replica.
    fn replicas(&self) -> &[Instance] {
        if self.node.config.sentinel_replicas { &self.state.replicas } else { &[] }
    }

    fn master(&self, master: &PlainPort) -> Reply {
        let mut fields = instance(self.master_name(), (&master.id, &master.host), master.port, "master");
        fields.extend([
            (bulk("role-reported"), bulk("master")),
            (bulk("config-epoch"), bulk(self.state.epoch.to_string())),
            (bulk("num-slaves"), bulk(self.replicas().len().to_string())),
            (bulk("num-other-sentinels"), bulk(self.state.sentinels.len().to_string())),
            (bulk("quorum"), bulk(self.state.quorum().to_string())),
        ]);
        Reply::Map(fields)
    }

    fn replica(&self, replica: &Instance, master: &PlainPort) -> Reply {
        let Instance { node, id, host, port, is_down } = replica;
        let flags = if *is_down { "s_down,slave,disconnected" } else { "slave" };
        let mut fields = instance(&replica_name(host, *port), (id, host), *port, flags);
        if *is_down {
            // The rueidis client detects a down replica by the field `s-down-time`, and ignores the flags.
            let millis =
                self.node.topology.unreachable_for(*node).unwrap_or_default().as_millis().to_string();
            fields.extend(["s-down-time", "last-ok-ping-reply"].map(|name| (bulk(name), bulk(&millis))));
        }
        fields.extend([
            (bulk("role-reported"), bulk("slave")),
            (bulk("master-link-down-time"), bulk("0")),
            (bulk("master-link-status"), bulk(if *is_down { "err" } else { "ok" })),
            (bulk("master-host"), bulk(&master.host)),
            (bulk("master-port"), bulk(master.port.to_string())),
            (bulk("slave-priority"), bulk("100")),
            (bulk("replica-announced"), bulk("1")),
        ]);
        Reply::Map(fields)
    }
}

/// Sentinel names a replica by its address.
pub(super) fn replica_name(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

fn sentinel(Instance { id, host, port, is_down, .. }: &Instance) -> Reply {
    let flags = if *is_down { "s_down,sentinel,disconnected" } else { "sentinel" };
    let mut fields = instance(id, (id, host), *port, flags);
    fields.push((bulk("voted-leader"), bulk("?")));
    Reply::Map(fields)
}

/// Returns the first fields of an instance. Their order is fixed, because Predis reads them by position.
/// Vert.x requires the complete reply to have an even number of fields.
fn instance(name: &str, (id, host): (&str, &str), port: u16, flags: &str) -> Vec<(Reply, Reply)> {
    let port = port.to_string();
    let fields = [("name", name), ("ip", host), ("port", &port), ("runid", id), ("flags", flags)];
    fields.into_iter().map(|(name, value)| (bulk(name), bulk(value))).collect()
}
