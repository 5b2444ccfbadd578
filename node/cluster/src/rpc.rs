//! The calls between nodes, apart from Raft.

/// A peer call. The numbers are part of the wire format and never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u16)]
pub enum Rpc {
    /// Returns a node's identity and settings during bootstrap. The only call that non-members may make.
    Hello = 1,
    /// Exchanges leadership, disk state and clock readings.
    Announce = 2,
    /// Asks the meta leader to propose a change of the cluster map.
    ChangeMap = 3,
    /// Returns once the peer has the map of an epoch (a little-endian `u64`).
    HasMap = 4,
    /// Executes commands at a shard's leader.
    Forward = 5,
    /// Delivers Pub/Sub messages.
    Publish = 6,
}

impl Rpc {
    /// The number on the wire.
    pub const fn number(self) -> u16 {
        self as u16
    }

    /// Returns `None` for a call that this version does not know.
    pub fn from_number(number: u16) -> Option<Rpc> {
        [Rpc::Hello, Rpc::Announce, Rpc::ChangeMap, Rpc::HasMap, Rpc::Forward, Rpc::Publish]
            .into_iter()
            .find(|rpc| rpc.number() == number)
    }
}

#[cfg(test)]
mod tests {
    use super::Rpc::{self, *};

    #[test]
    fn released_numbers_keep_their_meaning() {
        let known = [Hello, Announce, ChangeMap, HasMap, Forward, Publish];
        assert_eq!([1, 2, 3, 4, 5, 6].map(Rpc::from_number), known.map(Some));
        assert_eq!(Rpc::from_number(0), None);
    }
}
