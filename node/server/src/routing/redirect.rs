//! Error replies that send a client elsewhere or ask it to retry.

use weir_command::errors::SHARDED_REMEDIES;
use weir_raft::NodeId;
use weir_stream::Slot;

/// Where else to go, or why not now. None of these did anything; all are safe to retry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Redirect {
    /// The leader is there.
    Moved {
        /// The leader.
        node: NodeId,
        /// Of the command's keys.
        slot: Slot,
        /// Host of the leader.
        host: String,
        /// Its client port.
        port: u16,
        /// Its port for clients that speak TLS.
        tls_port: u16,
    },
    /// The command's keys lie in different slots.
    CrossSlot,
    /// Leadership is changing hands here; ask again.
    TryAgain,
    /// Nobody serves the slot now. With the text after `CLUSTERDOWN `.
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

    /// The error line that a client sees, with its prefix.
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
    /// The error line that a client sees which does not speak TLS, with its prefix.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Redirect::Moved { slot, host, port, .. } => write!(f, "MOVED {} {host}:{port}", slot.0),
            Redirect::CrossSlot => f.write_str("CROSSSLOT Keys in request don't hash to the same slot"),
            Redirect::TryAgain => f.write_str("TRYAGAIN Leadership of the slot is changing, try again"),
            Redirect::ClusterDown(why) => write!(f, "CLUSTERDOWN {why}"),
        }
    }
}

/// No leader within the time that a command is held.
pub(crate) const NO_LEADER: Redirect = Redirect::ClusterDown("The cluster is down");
/// Too many commands wait for a leader already.
pub(crate) const TOO_MANY_HELD: Redirect =
    Redirect::ClusterDown("The cluster is down: too many commands wait for a leader");
/// The map has no owner for the slot.
pub(crate) const NOT_SERVED: Redirect = Redirect::ClusterDown("Hash slot not served");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirects_spell_what_clients_expect() {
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
