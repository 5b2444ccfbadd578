//! No write is refused for lack of disk space while live data is under a fifth of the volume.

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "space_is_reclaimed";

/// Checks an `OOM` reply that a client got while at most `live_bytes` were stored.
pub(crate) fn check(reply: &str, live_bytes: u64, disk_bytes: u64) -> Result<(), Evidence> {
    if live_bytes >= disk_bytes / 5 {
        return Ok(());
    }
    Err(evidence!(
        "a write got {reply:?} with at most {live_bytes} bytes of live data on volumes of {disk_bytes}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_with_little_live_data_is_seen() {
        assert!(check("OOM disk full", 199, 1000).is_err());
        assert!(check("OOM disk full", 200, 1000).is_ok());
    }
}
