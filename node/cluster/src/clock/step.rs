//! Decides whether cluster time follows a forward step of the wall clocks.
//!
//! A step cannot be undone and expires data, so it needs a majority twice: once to be noticed, and again, from newer
//! readings only, to be confirmed. Clocks that are wrong one after another therefore never add up to a majority.
//! All offsets are relative to this node's monotonic clock, in microseconds.

use std::time::Duration;
use weir_env::mark;

/// Smaller gaps are left to slewing, which closes them within ten seconds.
pub(super) const STEP_US_MIN: i64 = 1_000_000;
/// Only readings taken at least this long after a step was noticed can confirm it.
const CONFIRM_AFTER: Duration = Duration::from_secs(1);
const STEP_US_MAX_DEFAULT: i64 = 24 * 3600 * 1_000_000;

pub(super) struct StepDetector {
    /// `clock-step-ms-max`.
    pub(super) step_us_max: i64,
    pending: Option<PendingStep>,
}

struct PendingStep {
    noticed_at: Duration,
    /// Offset of cluster time when the step was noticed. The step is measured from here, so that slewing cannot
    /// shrink a refused step into an accepted one.
    from_us: i64,
    /// The remaining gap if the step was refused, otherwise 0.
    refused_us: i64,
}

impl StepDetector {
    pub(super) fn new() -> Self {
        Self { step_us_max: STEP_US_MAX_DEFAULT, pending: None }
    }

    /// Discards the pending step. Called when the clock is reset, which invalidates the step's starting
    /// point.
    pub(super) fn forget(&mut self) {
        self.pending = None;
    }

    pub(super) fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    pub(super) fn refused_us(&self) -> i64 {
        self.pending.as_ref().map_or(0, |pending| pending.refused_us)
    }

    /// Returns how far to step now, if at all. `majority_since` gives the offset that a majority of clocks has
    /// reached, counting only readings taken at or after its argument.
    pub(super) fn check(
        &mut self,
        now: Duration,
        cluster_us: i64,
        majority_since: impl Fn(Duration) -> Option<i64>,
    ) -> Option<i64> {
        let is_ahead = |majority_us: &i64| majority_us - cluster_us > STEP_US_MIN;
        if !is_ahead(&majority_since(Duration::ZERO)?) {
            if self.refused_us() > 0 {
                mark!("cluster time has caught up");
                tracing::info!("cluster time agrees with the wall clocks again");
            }
            self.pending = None;
            return None;
        }
        let pending =
            self.pending.get_or_insert(PendingStep { noticed_at: now, from_us: cluster_us, refused_us: 0 });
        let majority_us = majority_since(pending.noticed_at + CONFIRM_AFTER).filter(is_ahead)?;
        let (gap_us, step_us) = (majority_us - cluster_us, majority_us - pending.from_us);
        // The margin keeps measurement error from refusing a step of exactly the maximum.
        if step_us <= self.step_us_max.saturating_add(STEP_US_MIN) {
            mark!("cluster time steps");
            tracing::warn!(
                step_ms = gap_us / 1000,
                "a majority of wall clocks stepped forward; advancing cluster time"
            );
            self.pending = None;
            return Some(gap_us);
        }
        if std::mem::replace(&mut pending.refused_us, gap_us) == 0 {
            mark!("clock step is refused");
            tracing::error!(
                step_ms = step_us / 1000,
                step_ms_max = self.step_us_max / 1000,
                "a majority of wall clocks stepped forward by more than clock-step-ms-max; cluster time catches up \
                 gradually. If the clocks are wrong, correct them before restarting any node. If they are right, run \
                 `CONFIG SET clock-step-ms-max {}` on each node, which expires all data due by then",
                step_us / 1000
            );
        }
        None
    }
}
