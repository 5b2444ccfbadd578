//! A request that its client has given up on does not undo a later write.
//!
//! For any client, this covers requests that waited in a frozen node, and those of a revoked session. For the client
//! library, it covers all requests.

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "late_requests_change_nothing";

/// The only writer of a key sets it to rising numbers. `acknowledged` is the last one that was confirmed.
pub(crate) fn check(acknowledged: u64, read: Option<u64>) -> Result<(), Evidence> {
    if read >= Some(acknowledged) {
        return Ok(());
    }
    Err(evidence!("the value is {read:?} after {acknowledged} was acknowledged"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_value_is_seen() {
        assert!(check(7, Some(7)).is_ok() && check(7, Some(8)).is_ok());
        assert!(check(7, Some(6)).is_err() && check(7, None).is_err());
    }
}
