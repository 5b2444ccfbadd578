//! How the peer and admin ports derive from the client port.

/// Added to the client port: peers (gRPC).
pub const PEER_PORT_OFFSET: u16 = 10_000;
/// Added to the client port: admin (HTTP).
pub const ADMIN_PORT_OFFSET: u16 = 20_000;
/// The highest client port that leaves room for the other two.
pub const PORT_MAX: u16 = u16::MAX - ADMIN_PORT_OFFSET;
