//! The client against scripted nodes, on simulated time.

mod calls;
mod membership;
mod producer;
mod sockets;
