//! If the primary goes back to an older copy of its disks, the standby keeps its newer data and reports that, until the
//! operator confirms the loss.

use std::time::Duration;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "rollbacks_need_confirmation";
/// Without other faults, this allows for the primary's start, its elections and the retries of the feeds.
const REPORT_WITHIN: Duration = Duration::from_secs(12);

/// The operator's observations of the standby since the rollback.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    was_reported: bool,
}

impl Watch {
    /// `missing` is the number of newer keys that the standby has lost.
    pub(crate) fn saw(&mut self, after: Duration, missing: usize, is_reported: bool) -> Result<(), Evidence> {
        let was_reported = std::mem::replace(&mut self.was_reported, is_reported);
        if missing > 0 {
            Err(evidence!("{after:?} after the rollback, the standby has discarded {missing} newer keys"))
        } else if !is_reported && (was_reported || after > REPORT_WITHIN) {
            Err(evidence!("{after:?} after the rollback, the standby's status does not report it"))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn discarded_keys_and_a_missing_or_withdrawn_report_are_seen() {
        let soon = Duration::from_secs(1);
        assert!(Watch::default().saw(soon, 1, true).is_err());
        assert!(Watch::default().saw(REPORT_WITHIN + soon, 0, false).is_err());
        let mut watch = Watch::default();
        assert_eq!((watch.saw(soon, 0, false), watch.saw(soon, 0, true)), (Ok(()), Ok(())));
        assert!(watch.saw(soon, 0, false).is_err());
    }
}
