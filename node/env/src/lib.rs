//! Interfaces to the operating system: clock, network, disk, randomness and tasks.
//!
//! A node does all its IO through an [`Env`], a cheap handle to five trait objects. [`Env::system`] is the real
//! implementation, and the simulator provides its own. Other code must not use the system clock, sockets, files, random
//! sources or threads directly. The root `clippy.toml` names the replacement for each.
//!
//! This crate is an internal part of Weir. The Rust API for applications is `weir-client`.

#![forbid(unsafe_code)]

mod addressed;
mod clock;
pub mod console;
mod direct;
mod disk;
mod env;
#[cfg(target_os = "linux")]
mod forgetful;
pub mod hooks;
pub mod marks;
mod net;
pub mod planted;
mod resolver;
mod rng;
mod spawn;
mod system;
pub mod thresholds;
pub mod time;

pub use addressed::Addressed;
pub use clock::Clock;
pub use direct::DirectLog;
pub use disk::{Disk, File, OpenMode};
pub use env::Env;
pub use net::{BoxStream, Certificate, Listener, Net, Stream};
pub use rng::Rng;
pub use spawn::{
    BoxFuture, Job, LARGE_BYTES, Next, Spawn, TaskHandle, Wake, WriterLoop, in_place, in_place_if_large,
};
