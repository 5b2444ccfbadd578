//! Verification never finds a difference between a standby and its primary. The nodes would repair one, and so hide
//! its cause from a comparison at the end.

use weir_admin::StandbyVerification;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "verification_finds_nothing";

/// `differences` is from the standby's status.
pub(crate) fn check_status(differences: u64) -> Result<(), Evidence> {
    match differences {
        0 => Ok(()),
        _ => Err(evidence!("the standby has found {differences} slots or databases that differ")),
    }
}

pub(crate) fn check(verification: &StandbyVerification) -> Result<(), Evidence> {
    match &verification.differences[..] {
        [] => Ok(()),
        differences => Err(evidence!("WEIR STANDBY VERIFY has found {differences:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_is_seen() {
        let mut verification = StandbyVerification::default();
        assert_eq!((check(&verification), check_status(0)), (Ok(()), Ok(())));
        verification.differences.push("slot 7".to_owned());
        assert!(check(&verification).is_err() && check_status(1).is_err());
    }
}
