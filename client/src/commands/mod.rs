//! Typed commands, as methods of [`Client`](crate::Client).
//!
//! A command without options returns a [`Call`](crate::Call). A command with options returns a builder
//! that converts into one. Both run when awaited.

mod add;
mod flow;
mod groups;
mod guard;
mod info;
mod jobs;
mod keys;
mod pending;
mod policy;
mod reads;
pub(crate) mod records;
mod retention;
mod scan;
mod script;
mod server;
mod timers;
mod wait;
mod watch;

pub use add::{Add, AddId, Refs, Removal, Trim, XAdd};
pub use flow::{FlowInfo, KeyInfo, WaitReason, XGroupPause, XGroupResume};
pub use groups::GroupStart;
pub use guard::Guarded;
pub use info::{ConsumerInfo, GroupInfo, StreamInfo};
pub use jobs::{EntryInfo, EntryState, Receipt, Settle, Settled, TakenJob, XSettle, XTake};
pub use keys::{ExpireIf, Set};
pub use pending::{AutoClaimed, Nack, PendingEntry, PendingSummary, XAutoClaim, XClaim, XClaimIds, XPending};
pub use policy::{EntryFilter, OnDead, Policy, PolicyInfo, Rate};
pub use reads::{Claimed, XRange, XRead, XReadGroup, XReadGroupClaim};
pub use records::{JobState, JobStatus};
pub use retention::{Retention, SetRetention};
pub use scan::Scan;
pub use script::{Eval, Script};
pub use server::{Raw, Transaction};
pub use timers::{Due, Recurrence, Timer, XSchedule, XScheduleList};
pub use wait::Synced;
pub use watch::Watch;

/// Implements `call`, `timeout` and `IntoFuture` for a builder.
macro_rules! awaits {
    ($builder:ty => $reply:ty) => {
        impl $builder {
            /// Converts the builder into a [`Call`](crate::Call), for example to add it to a transaction.
            ///
            /// The builder can also be awaited directly.
            pub fn call(self) -> $crate::Call<$reply> {
                let client = self.client.clone();
                client.call(self.into_cmd())
            }

            /// Overrides [`Options::timeout`](crate::Options::timeout) for this call.
            pub fn timeout(self, timeout: std::time::Duration) -> $crate::Call<$reply> {
                self.call().timeout(timeout)
            }
        }

        impl std::future::IntoFuture for $builder {
            type Output = Result<$reply, $crate::Error>;
            type IntoFuture = weir_env::BoxFuture<'static, Self::Output>;

            fn into_future(self) -> Self::IntoFuture {
                self.call().into_future()
            }
        }
    };
}
pub(crate) use awaits;

/// Converts to milliseconds, rounding up so that a short duration does not become zero.
pub(crate) fn millis(time: std::time::Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX).min(i64::MAX as u64)
}

/// Appends keys to a command.
fn keys<K: AsRef<[u8]>>(
    mut cmd: crate::command::Cmd,
    keys: impl IntoIterator<Item = K>,
) -> crate::command::Cmd {
    keys.into_iter().for_each(|key| cmd.add_key(key));
    cmd
}

/// Appends entry IDs to a command.
fn ids(mut cmd: crate::command::Cmd, ids: impl IntoIterator<Item = crate::EntryId>) -> crate::command::Cmd {
    ids.into_iter().for_each(|id| {
        cmd.args.push_id(id);
    });
    cmd
}

/// Appends `IDS`, the number of IDs, and the IDs to a command.
fn counted_ids(
    cmd: crate::command::Cmd,
    all: impl IntoIterator<Item = crate::EntryId>,
) -> crate::command::Cmd {
    let all: Vec<crate::EntryId> = all.into_iter().collect();
    ids(cmd.arg("IDS").int(all.len()), all)
}
