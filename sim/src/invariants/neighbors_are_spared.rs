//! The retries, errors and indexes of one queue cause no `OOM`, and do not hold back the jobs of another queue.

use std::time::Duration;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "neighbors_are_spared";
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Checks an `OOM` reply. `data_fits` if the clients of the run store less than the limits allow.
pub(crate) fn check_refusal(request: &str, reply: &str, data_fits: bool) -> Result<(), Evidence> {
    if data_fits {
        return Err(evidence!("{request} got {reply:?}, although the data of all clients fits"));
    }
    Ok(())
}

/// Checks for how long the takes of a healthy queue have found nothing since `job` was added.
pub(crate) fn check_wait(job: u64, waited: Duration) -> Result<(), Evidence> {
    if waited > WAIT_MAX {
        return Err(evidence!("job {job} of the healthy queue was not delivered for {waited:?}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_needless_refusal_and_a_long_wait_are_seen() {
        assert!(check_refusal("XADD", "OOM", false).is_ok() && check_refusal("XADD", "OOM", true).is_err());
        assert!(check_wait(1, WAIT_MAX).is_ok() && check_wait(1, 2 * WAIT_MAX).is_err());
    }
}
