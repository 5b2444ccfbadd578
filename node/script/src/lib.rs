//! Lua scripts (EVAL) and functions (FCALL).
//!
//! A script runs speculatively on a copy of a shard's state (`weir_stream::Trial`) and touches nothing else. This crate
//! knows nothing of replication: `weir-shard` schedules scripts and logs their effects as one entry (ADR 0019).
//!
//! * [`Host`]: the node's pool of VMs and its script cache. It runs a [`Runnable`].
//! * [`vm`]: one sandboxed Lua state, set up by `prelude.lua`.
//! * `api`: the globals that scripts see. `calls` executes `redis.call` through the command table.
//! * `budget`: time and memory limits. `native` and `pattern` enforce them inside Lua's standard library.
//! * [`Recorder`]: collects the calls of a script for MONITOR.
//! * `convert`, `values`: conversion between replies and Lua values.
//!
//! This crate is an internal part of Weir. The Rust API for applications is `weir-client`.

mod api;
mod budget;
mod calls;
mod convert;
mod error;
mod function_index;
mod host;
mod job;
mod native;
mod pattern;
pub mod progress;
mod recording;
mod services;
pub mod source;
mod tape;
mod values;
pub mod vm;

pub use budget::Usage;
pub use host::{Host, Services};
pub use job::{Exec, Invocation, Reach, Runnable, Step};
pub use recording::{RecordedCall, Recorder, Recording};
pub use source::Source;

// Released names.
pub use job::{Invocation as Job, Runnable as Call};
