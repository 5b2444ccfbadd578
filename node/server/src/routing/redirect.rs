//! Error replies that send a client elsewhere or ask it to retry.

use weir_command::errors::SHARDED_REMEDIES;
use weir_raft::NodeId;
use weir_stream::Slot;

/// Why this node did not execute a command. The command had no effect, so it is safe to retry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Redirect {
    /// Another node leads the slot's shard.
    Moved {
        /// The leader.
        node: NodeId,
        /// The slot of the command's keys.
        slot: Slot,
        /// Host of the leader.
        host: String,
        /// The leader's client port.
        port: u16,
        /// The leader's client port for TLS.
        tls_port: u16,
    },
    /// The command's keys lie in different slots.
    CrossSlot,
    /// Leadership was changing on this node, and the client should send the command here again.
    TryAgain,
    /// No node serves the slot at the moment. The value is the text after `CLUSTERDOWN `.
    ClusterDown(&'static str),
}

impl Redirect {
    /// The error line for a client of the plain port.
    pub fn plain_line(&self) -> String {
        match self {
            Redirect::CrossSlot => format!("{self}. {SHARDED_REMEDIES}"),
            other => other.to_string(),
        }
    }

    /// The error line for a cluster client, including the error code. With `tls`, MOVED names the TLS port.
    pub fn line(&self, tls: bool) -> String {
        match self {
            Redirect::Moved { slot, host, tls_port, .. } if tls => {
                format!("MOVED {} {host}:{tls_port}", slot.0)
            }
            other => other.to_string(),
        }
    }
}

impl std::fmt::Display for Redirect {
    /// Writes the error line for a cluster client without TLS, including the error code.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Redirect::Moved { slot, host, port, .. } => write!(f, "MOVED {} {host}:{port}", slot.0),
            Redirect::CrossSlot => f.write_str("CROSSSLOT Keys in request don't hash to the same slot"),
            Redirect::TryAgain => f.write_str("TRYAGAIN Leadership of the slot is changing, try again"),
            Redirect::ClusterDown(why) => write!(f, "CLUSTERDOWN {why}"),
        }
    }
}

/// The shard had no leader for as long as a command may be held.
pub(crate) const NO_LEADER: Redirect = Redirect::ClusterDown("The cluster is down");
/// Too many commands are already waiting for a leader.
pub(crate) const TOO_MANY_HELD: Redirect =
    Redirect::ClusterDown("The cluster is down: too many commands wait for a leader");
/// The map has no owner for the slot.
pub(crate) const NOT_SERVED: Redirect = Redirect::ClusterDown("Hash slot not served");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirects_have_the_text_that_clients_expect() {
        let moved = Redirect::Moved {
            node: 2,
            slot: Slot(866),
            host: "127.0.0.1".into(),
            port: 7002,
            tls_port: 7102,
        };
        assert_eq!(moved.to_string(), "MOVED 866 127.0.0.1:7002");
        assert_eq!(moved.line(true), "MOVED 866 127.0.0.1:7102");
        assert_eq!(Redirect::CrossSlot.to_string(), "CROSSSLOT Keys in request don't hash to the same slot");
        assert_eq!(NO_LEADER.to_string(), "CLUSTERDOWN The cluster is down");
    }
}
