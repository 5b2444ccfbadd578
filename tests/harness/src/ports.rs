//! Reserves loopback ports for tests that run in parallel threads and processes.

use std::collections::VecDeque;
use std::net::{TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;

/// Distance from a node's client port to its TLS port, if it has one.
pub const TLS_OFFSET: u16 = 4_500;
/// Distance to its plain port, if it has one.
pub const PLAIN_OFFSET: u16 = 9_000;
/// Distances to its client, TLS, plain, peer and admin ports.
pub const OFFSETS: [u16; 5] = [0, TLS_OFFSET, PLAIN_OFFSET, 10_000, 20_000];

/// Narrow enough that no two offsets overlap, and low enough that all stay below the ephemeral ports.
const CLIENT_PORTS: Range<u16> = 10_000..11_000;
/// How many reservations [`free_ports`] keeps.
const RECENT_MAX: usize = 32;

/// Consecutive client ports that no other reservation gets, even while their nodes are down.
///
/// The lock on a TCP port is a UDP socket with the same number: it is visible to all processes and ends with this one.
#[derive(Debug)]
pub(crate) struct Reservation {
    pub(crate) first: u16,
    _locks: Vec<UdpSocket>,
}

impl Reservation {
    pub(crate) fn new(nodes: u16) -> Self {
        (0..2000)
            .find_map(|_| {
                Self::at(rand::random_range(CLIENT_PORTS.start + 1..CLIENT_PORTS.end - nodes), nodes)
            })
            .unwrap_or_else(|| panic!("no {nodes} consecutive free ports in {CLIENT_PORTS:?}"))
    }

    fn at(first: u16, nodes: u16) -> Option<Self> {
        let lock = |port: u16| {
            let lock = UdpSocket::bind(("127.0.0.1", port)).ok()?;
            OFFSETS
                .iter()
                .all(|offset| TcpListener::bind(("127.0.0.1", port + offset)).is_ok())
                .then_some(lock)
        };
        // `weir dev` opens its plain port just below the first client port.
        let locks = (first - 1..first + nodes).map(lock).collect::<Option<_>>()?;
        Some(Self { first, _locks: locks })
    }
}

/// Returns the first of `nodes` consecutive client ports that are free at all [`OFFSETS`].
///
/// They stay reserved during the next 31 calls.
///
/// # Panics
/// No such ports are free.
pub fn free_ports(nodes: u16) -> u16 {
    static RECENT: Mutex<VecDeque<Reservation>> = Mutex::new(VecDeque::new());
    let reservation = Reservation::new(nodes);
    let first = reservation.first;
    let mut recent = RECENT.lock().expect("no panic while locked");
    recent.push_front(reservation);
    recent.truncate(RECENT_MAX);
    first
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_ports_can_be_bound_but_not_reserved_again() {
        let first = free_ports(3);
        for port in first - 1..first + 3 {
            assert!(Reservation::at(port, 1).is_none());
            TcpListener::bind(("127.0.0.1", port)).expect("a free port");
        }
    }
}
