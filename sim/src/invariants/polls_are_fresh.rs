//! A group read without a log entry misses no acknowledged entry.

use weir_resp::Value;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "polls_are_fresh";

/// `reply` is that of the group's first read after an acknowledged append.
pub(crate) fn check(reply: &Value) -> Result<(), Evidence> {
    if reply.is_nil() { Err(evidence!("missed an acknowledged entry")) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stale_poll_is_seen() {
        let reply = |bytes: &str| weir_resp::decode_value(&mut bytes.into()).unwrap().unwrap();
        assert!(check(&reply("*-1\r\n")).is_err());
        assert_eq!(check(&reply("*1\r\n+entry\r\n")), Ok(()));
    }
}
