//! Work that the server does for a stream's consumers: group policies, timers and `RETAIN-UNACKED`. From format level 6.
//!
//! Apply never acts on time alone. Each stream reports when it next has work, the keyspace indexes those times, and the
//! leader proposes a [`DeliveryCommand::Sweep`] or [`DeliveryCommand::DeadLetter`]. See ADR 0040.

mod admission;
mod dead_letter;
mod deferral;
mod expedite;
mod flow;
mod policy;
mod records;
mod release;
mod replay;
mod rules;
mod sweep;
mod timers;

#[doc(hidden)]
pub use crate::command::{
    Ahead, Bookmark, Cadence, DeferralStep, DeferredRecord, ERROR_BYTES_MAX, FILTER_PATTERNS_MAX, Filter,
    JOBS_MAX, JobReceipt, JobRow, JobTopic, JobsHeader, JointRetry, KeyLanes, LaneName, LaneRecord, LastTake,
    Lease, Losses, PRIORITIES, PRIORITY_DEFAULT, PRIORITY_RATIO_DEFAULT, Placement, PolicyOption, Quota,
    RetryOptions, RetryTerms, SchedulerState, Selection, SelectionChange, SettleAction, TaskName,
    TrackedSeries, UNKNOWN_TASK, Xsettle, Xtake,
};
pub use crate::command::{
    BACKOFF_STEPS_MAX, Cron, DeliveryCommand, DeliveryQuery, FlowRecord, FlowState, FlowTable, KeyRecord,
    LIMIT_MAX, Letter, Limits, LimitsChange, Occurrence, Policy, PolicyChange, PolicyState, Rate, Repeat,
    Rules, TOKEN_BYTES_MAX, TimerRecord, UnackedScan,
};
#[doc(hidden)]
pub use crate::command::{
    JOB_IDS_MAX, JOB_NAME_BYTES_MAX, JobList, JobRelation, NOTE_BYTES_MAX, NOTES_MAX, Note, RecordCommand,
    RecordQuery, RecordRow, ReleasedJob, Saving, StreamConfig, Xsubmit,
};
#[doc(hidden)]
pub use crate::leader::{IndexAllowance, IndexForecast, IndexShortage};
pub use crate::stream::{FlowStats, PolicyStats, RecordStats, SelectionStats};
pub use admission::{AdmissionPace, DueAdmission};
pub use dead_letter::DueLetters;
#[doc(hidden)]
pub use expedite::JobSearch;
pub use policy::DEAD_LETTER_CROSS_SLOT;
#[doc(hidden)]
pub use release::DueRelease;
pub use sweep::DueSweep;

use crate::command::sets_policy;
use crate::machine::{Machine, Unit};
use crate::reply::{Refusal, Reply};
use crate::write::QueueChange;
use alloc::vec::Vec;

impl Machine {
    pub(crate) fn apply_delivery(
        &mut self,
        unit: &mut Unit,
        command: &DeliveryCommand,
    ) -> Result<Reply, Refusal> {
        match command {
            sets_policy!(key, group) => self.set_policy(unit, (key, group), command.policy_update()),
            DeliveryCommand::SetQuota { key, group, quota } => {
                self.change_group(unit, key, group, |_, group, _| {
                    group.set_quota(*quota);
                    ((), QueueChange::NOTHING)
                });
                unit.wake(key);
                Ok(Reply::Ok)
            }
            DeliveryCommand::Pause { key, group, value, for_ms } => {
                let until_ms = for_ms.map_or(u64::MAX, |ms| unit.now_ms.saturating_add(ms).saturating_add(1));
                self.set_pause(unit, (key, group), value.as_deref(), until_ms)
            }
            DeliveryCommand::Resume { key, group, value } => {
                self.set_pause(unit, (key, group), value.as_deref(), 0)
            }
            DeliveryCommand::Admit { key, group, epoch, keys } => {
                let placed =
                    Vec::from_iter(keys.iter().map(|(id, name)| (*id, Placement::of_key(name.clone()))));
                Ok(self.admit(unit, (key, group), *epoch, &placed, true))
            }
            DeliveryCommand::Index { key, group, epoch, entries, catches_up } => {
                Ok(self.admit(unit, (key, group), *epoch, entries, *catches_up))
            }
            DeliveryCommand::Deferral { key, group, epoch, step } => {
                Ok(self.apply_deferral(unit, (key, group), *epoch, step))
            }
            DeliveryCommand::Replay { key, group, id, fields } => {
                self.replay(unit, (key, group), *id, fields)
            }
            DeliveryCommand::ClockStepped { from_ms, to_ms } => Ok(self.skip_time(unit, *from_ms, *to_ms)),
            DeliveryCommand::ScheduleSeries { key, token, repeat, first_ms, fields, replace } => {
                self.schedule_series(unit, (key, token), (repeat, *first_ms), fields, *replace)
            }
            DeliveryCommand::Schedule { key, token, when, fields } => {
                self.schedule(unit, key, token, *when, fields, false)
            }
            DeliveryCommand::Reschedule { key, token, when, fields } => {
                self.schedule(unit, key, token, *when, fields, true)
            }
            DeliveryCommand::CorrectRules => Ok(self.switch_rules(unit, Rules::Corrected)),
            DeliveryCommand::SwitchRules(rules) => Ok(self.switch_rules(unit, *rules)),
            DeliveryCommand::Seen { key, group, consumer, at_ms } => {
                self.change_group(unit, key, group, |_, group, _| {
                    if let Some(number) = group.number_of(consumer) {
                        group.keep_alive(number, *at_ms);
                    }
                    ((), QueueChange::NOTHING)
                });
                Ok(Reply::Ok)
            }
            DeliveryCommand::Cancel { key, token } => self.cancel_timer(unit, key, token),
            DeliveryCommand::RetainUnacked { key, enabled, idmp, maxlen, retain_s, bytes } => {
                self.xcfgset(unit, key, idmp.0, idmp.1)?;
                self.set_retention(unit, key, Some(*enabled), (*maxlen, *retain_s, *bytes));
                Ok(Reply::Ok)
            }
            DeliveryCommand::Records { key, command } => self.apply_to_records(unit, key, command),
            DeliveryCommand::Sweep { key, limit, blocked } => {
                Ok(self.sweep(unit, key, *limit, blocked.as_deref(), Some(&[])))
            }
            DeliveryCommand::SweepSeries { key, limit, blocked, occurrences } => {
                Ok(self.sweep(unit, key, *limit, blocked.as_deref(), occurrences.as_deref()))
            }
            DeliveryCommand::DeadLetter { key, group, target, letters } => {
                self.dead_letter(unit, (key, group), target, letters)
            }
        }
    }
}
