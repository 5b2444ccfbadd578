//! On the plain port, a job never appears before the data that its producer pipelined ahead of it, even if the two are
//! in different shards or the write of the data fails.

use weir_resp::Value;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "jobs_follow_their_data";

/// `exists` is the reply to an EXISTS of the key `data`, which was sent after a consumer had received the job.
pub(crate) fn check(data: &str, exists: &Value) -> Result<(), Evidence> {
    if *exists == Value::Int(1) {
        return Ok(());
    }
    Err(evidence!("a consumer received the job of {data}, and EXISTS then returned {exists:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_without_data_is_seen() {
        assert!(check("job:1", &Value::Int(0)).is_err());
        assert!(check("job:1", &Value::Int(1)).is_ok());
    }
}
