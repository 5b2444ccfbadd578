//! Beyond its COUNT, a take delivers at most AHEAD jobs. None of them is a suspect or on its last attempt, so no job dies
//! in a buffer without having run.

use super::{Evidence, evidence, receipts::History};

pub(crate) const NAME: &str = "buffers_are_safe";

pub(crate) fn check(history: &History) -> Result<(), Evidence> {
    for take in &history.takes {
        let Some(room) = take.room else { continue };
        let (token, count) = (take.token, take.attempts.len());
        if count > room.slots + room.ahead {
            return Err(evidence!("token {token} got {count} jobs with {room:?}"));
        }
        for (place, attempt) in take.attempts.iter().enumerate() {
            let must_wait = place >= room.slots || attempt.follows.is_some();
            let is_last = attempt.number >= history.deliveries_max[take.step];
            if must_wait && (is_last || attempt.is_suspect != Some(false)) {
                return Err(evidence!("token {token} took {attempt:?} ahead with {room:?}"));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{
        super::receipts::{Room, STEPS, Take, examples::*},
        *,
    };

    fn passes(change: fn(&mut Take)) -> bool {
        let mut take = run_of_two();
        take.attempts[1].follows = None;
        change(&mut take);
        check(&History { deliveries_max: [3; STEPS], ..history(vec![take], Vec::new()) }).is_ok()
    }

    #[test]
    fn a_suspect_a_last_attempt_or_a_surplus_job_in_a_buffer_is_seen() {
        assert!(passes(|take| take.attempts[0].is_suspect = Some(true)));
        assert!(passes(|take| take.attempts[0].number = 3) && passes(|take| take.attempts[1].number = 2));
        assert!(!passes(|take| take.attempts[1].is_suspect = Some(true)));
        assert!(!passes(|take| take.attempts[1].number = 3));
        assert!(!passes(|take| take.room = Some(Room { slots: 1, ahead: 0, run: 2 })));
    }
}
