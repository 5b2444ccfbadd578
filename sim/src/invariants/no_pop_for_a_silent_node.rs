//! A job that is added over a second after a node went silent is not popped or delivered for that node's clients.

use std::time::Duration;

use weir_resp::Value;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "no_pop_for_a_silent_node";

/// Jobs are safe once a node has been silent for this long.
pub(crate) const SILENCE: Duration = Duration::from_secs(1);

/// `reply` is that of LLEN, ZCARD or XPENDING for a key that got such a job, and has no workers on other nodes.
pub(crate) fn check(reply: &Value) -> Result<(), Evidence> {
    match (reply, reply.items().first()) {
        (Value::Int(1..), _) | (_, Some(Value::Int(0))) => Ok(()),
        _ => Err(evidence!("the job was taken: {reply:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pop_and_a_delivery_are_seen() {
        let pending = |count| Value::Array(vec![Value::Int(count)]);
        assert!(check(&Value::Int(0)).is_err() && check(&pending(1)).is_err());
        assert!(check(&Value::Int(1)).is_ok() && check(&pending(0)).is_ok());
    }
}
