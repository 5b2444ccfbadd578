//! A group read without a log entry still resets its consumer's idle time.

use std::time::Duration;

use weir_resp::Value;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "polls_are_seen";

/// How long a consumer is idle before its poll.
pub(crate) const IDLE_BEFORE: Duration = Duration::from_millis(300);
/// A node cannot lose and regain its leadership, and with it the time of a poll, this quickly.
const SAME_TERM: Duration = Duration::from_millis(100);

/// `consumers` is the reply of XINFO CONSUMERS from the node that was polled `since_poll` ago.
pub(crate) fn check(consumers: &Value, since_poll: Duration) -> Result<(), Evidence> {
    match consumers.array().and_then(|all| all.first()?.array()?.get(5)) {
        _ if since_poll > SAME_TERM => Ok(()),
        Some(Value::Int(idle_ms)) if *idle_ms < (SAME_TERM * 2).as_millis() as i64 => Ok(()),
        idle => Err(evidence!("the idle time is {idle:?} ms, {since_poll:?} after a poll")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forgotten_poll_is_seen() {
        let idle = |ms| Value::Array(vec![Value::Array([0, 0, 0, 0, 0, ms].map(Value::Int).into())]);
        assert_eq!(check(&idle(20), SAME_TERM), Ok(()));
        assert!(check(&idle(320), SAME_TERM).is_err());
        assert_eq!(check(&idle(320), SAME_TERM * 2), Ok(()));
    }
}
