//! If the login of one cluster at the other fails, the status of both says so, and a switchover is refused.

use std::time::Duration;

use weir_checker::reply::Fate;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "failing_logins_are_reported";
/// Logins are probed every few seconds.
const REPORT_WITHIN: Duration = Duration::from_secs(8);

/// Returns whether `error`, from the status of cluster `side`, reports a password that was changed `after` ago.
pub(crate) fn check_status(side: usize, after: Duration, error: Option<&str>) -> Result<bool, Evidence> {
    let is_reported = error.is_some_and(|error| error.contains("password") || error.contains("login"));
    if !is_reported && after > REPORT_WITHIN {
        return Err(evidence!(
            "{after:?} after a password was changed, the error of cluster {side} is {error:?}"
        ));
    }
    Ok(is_reported)
}

pub(crate) fn check_promotion(fate: &Fate) -> Result<(), Evidence> {
    match fate {
        Fate::Refused(error) if error.starts_with("ERR") => Ok(()),
        _ => Err(evidence!("with a failing login, WEIR STANDBY PROMOTE ended in {fate:?}")),
    }
}

#[cfg(test)]
mod tests {
    use weir_resp::Value;

    use super::*;

    #[test]
    fn a_status_without_the_warning_and_an_accepted_switchover_are_seen() {
        assert_eq!(check_status(0, REPORT_WITHIN, None), Ok(false));
        assert_eq!(check_status(0, REPORT_WITHIN * 2, Some("it rejects the password")), Ok(true));
        assert!(check_status(0, REPORT_WITHIN * 2, Some("it is unreachable")).is_err());
        assert_eq!(check_promotion(&Fate::Refused("ERR a login fails".to_owned())), Ok(()));
        assert!(check_promotion(&Fate::Done(Value::Int(1))).is_err());
    }
}
