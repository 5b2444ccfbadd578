//! An asynchronous client for Weir, a replicated Redis Streams cluster.
//!
//! It also works with Redis Cluster and standalone Redis servers. [`Producer`] requires Redis 8.6 or later.
//!
//! # Quick start
//!
//! Start a local cluster with `weir dev`, and add the dependencies:
//!
//! ```toml
//! [dependencies]
//! weir-client = { path = "../weir/client" } # your checkout of Weir
//! tokio = { version = "1", features = ["macros", "rt-multi-thread", "time"] }
//! ```
//!
//! This program appends 1,000 entries and processes them in a consumer group. It keeps running through
//! a failover: each entry is appended exactly once and handled at least once.
//!
//! ```no_run
//! use std::time::Duration;
//! use weir_client::{Client, EntryId, Error, GroupInfo};
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Error> {
//!     let client = Client::connect(["127.0.0.1:7001", "127.0.0.1:7002"]).await?;
//!     let worker = client
//!         .worker("orders", "billing", "billing-1")
//!         .run(|delivery| async move {
//!             println!("{} {:?}", delivery.entry.id, delivery.entry.get_str("number"));
//!             Ok::<(), Error>(())
//!         })
//!         .await?;
//!     let producer = client.producer("orders").open().await?;
//!     let mut last = EntryId::MIN;
//!     for number in 0..1000 {
//!         last = producer.append([("number", number.to_string())]).await?;
//!     }
//!     // Wait until the group has received and acknowledged every entry.
//!     let done = |g: &GroupInfo| g.name == "billing" && g.last_delivered_id >= last && g.pending == 0;
//!     while !client.xinfo_groups("orders").await?.iter().any(done) {
//!         tokio::time::sleep(Duration::from_millis(50)).await;
//!     }
//!     println!("{:?}", worker.stop().await?);
//!     Ok(())
//! }
//! ```
//!
//! # Overview
//!
//! - [`Client`] discovers the cluster, keeps a pipelined connection to each node and follows redirects.
//!   It has typed methods for streams and basic key commands, and [`Client::raw`] for other commands.
//! - [`Producer`] appends entries exactly once and in order.
//! - [`Worker`] runs a handler for each entry of a consumer group. It retries failures and claims the
//!   entries of crashed consumers. With [`Delivery::attach`], a handler's writes commit exactly once.
//! - With the `serde` feature, `Client::queue` submits jobs that have a status and a result, and that can be cancelled,
//!   made unique, debounced, or run after other jobs.
//! - [`Client::xtake`] and [`Client::xsettle`] take and settle jobs by receipt, for your own consumer loop.
//! - [`Topic`] partitions entries by key across several streams, and divides the partitions among the
//!   members of a group.
//! - [`Client::read_many`] and [`Client::consume_many`] merge streams from different shards.
//! - [`Policy`] makes the server retry and dead-letter a group's entries, keep their order per key, limit their rate,
//!   deliver urgent ones first, and filter them.
//! - [`Client::xschedule`] appends an entry later, and [`Client::xschedule_series`] does so repeatedly.
//! - [`Client::eval`], [`Client::optimistic_transaction`] and [`Client::scan`] cover scripts, `WATCH` and `SCAN`.
//! - With the `serde` feature, `Add::from_serde` and `Entry::to_serde` convert between entries and your own types.
//! - [`Options`] configures timeouts, authentication, [`Tls`] and an [`Observer`] for metrics.
//!
//! # Errors and retries
//!
//! A write is applied, rejected, or has an unknown outcome. [`Error::fate`] distinguishes these cases.
//! The outcome is [unknown](Error::Unknown) if the reply is lost or the server loses its quorum during
//! the write.
//!
//! The client retries such a command only if the server deduplicates it, as for a [`Producer`], or if
//! repeating it is harmless, as for reads and a [`Worker`]'s acknowledgements.
//!
//! # Timeouts and backpressure
//!
//! Every call has a deadline, set by [`Options::timeout`]. Calls per node ([`Options::in_flight_max`]),
//! a producer's queue ([`ProducerBuilder::entries_max`], [`ProducerBuilder::bytes_max`]) and a worker's
//! entries ([`WorkerBuilder::prefetch`]) are all bounded. At a limit, further work waits for capacity.
//!
//! # Runtime
//!
//! Handlers and background tasks run on the current Tokio runtime. A client's workers share one additional thread, on
//! which they read, renew and acknowledge entries. The client accesses the network, clock and random numbers through
//! [`Options::env`], so it can run unchanged in a simulator.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod arg;
mod call;
mod client;
mod command;
mod commands;
mod connection;
mod contacts;
mod duration;
mod entry;
mod error;
mod fan_in;
mod handler_scope;
mod io_thread;
mod keyless;
mod nodes;
mod observe;
mod options;
mod producer;
#[cfg(feature = "serde")]
mod queue;
mod reply;
mod router;
#[cfg(feature = "serde")]
mod serde_fields;
mod slot;
mod tls;
mod topic;
mod topology;
mod url;
mod worker;
mod writes;

/// The parts of an [`Env`], for replacing the network, clock, disk, random numbers or task spawner.
pub mod env {
    pub use weir_env::{
        BoxFuture, BoxStream, Certificate, Clock, Disk, Env, File, Job, Listener, Net, Next, OpenMode, Rng,
        Spawn, Stream, TaskHandle, Wake, WriterLoop,
    };
}

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
mod readme {}
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use arg::{AsBytes, AsText, ToArg};
pub use client::{Call, Client};
pub use commands::{
    Add, AddId, AutoClaimed, Claimed, ConsumerInfo, Due, EntryFilter, EntryInfo, EntryState, Eval, ExpireIf,
    FlowInfo, GroupInfo, GroupStart, Guarded, JobState, JobStatus, KeyInfo, Nack, OnDead, PendingEntry,
    PendingSummary, Policy, PolicyInfo, Rate, Raw, Receipt, Recurrence, Refs, Removal, Retention, Scan,
    Script, Set, SetRetention, Settle, Settled, StreamInfo, Synced, TakenJob, Timer, Transaction, Trim,
    WaitReason, Watch, XAdd, XAutoClaim, XClaim, XClaimIds, XGroupPause, XGroupResume, XPending, XRange,
    XRead, XReadGroup, XReadGroupClaim, XSchedule, XScheduleList, XSettle, XTake,
};
pub use entry::{Entry, EntryId};
pub use error::{Error, Fate, ServerError};
pub use fan_in::{ConsumeMany, ReadMany, Received};
pub use observe::Observer;
pub use options::Options;
pub use producer::{Appended, Producer, ProducerBuilder};
#[cfg(feature = "serde")]
pub use queue::{JobError, JobHandle, NewJob, Queue, SetUp, SubmitError};
pub use reply::{FromValue, Streams};
pub use slot::{SLOTS, key_slot};
pub use tls::Tls;
pub use topic::{Topic, TopicConsumer, TopicConsumerBuilder, TopicProducer};
pub use weir_env::Env;
pub use weir_resp::Value;
pub use weir_tls::{Error as TlsError, Reason as TlsReason};
pub use worker::{Batch, BatchOutcome, Delivery, WorkDone, Worker, WorkerBuilder};
