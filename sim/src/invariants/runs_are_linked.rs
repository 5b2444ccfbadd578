//! The jobs of one ordering key in a reply are consecutive, at most RUN, and each names the one before it. A settlement is
//! early only until that predecessor has finished.

use weir_stream::EntryId;

use super::{
    Evidence, evidence,
    receipts::{Attempt, History, Outcome, Take},
};

pub(crate) const NAME: &str = "runs_are_linked";

pub(crate) fn check(history: &History) -> Result<(), Evidence> {
    for take in &history.takes {
        let Some(room) = take.room else { continue };
        let (token, attempts) = (take.token, &take.attempts);
        let fits =
            |one: &Attempt| take.predecessors(*one).count() < room.run && is_linked(history, take, one);
        if !attempts.is_sorted_by_key(|one| one.receipt.fence) || !attempts.iter().all(fits) {
            return Err(evidence!("token {token} got {attempts:?} with {room:?}"));
        }
    }
    for (index, early) in history.requests.iter().enumerate().filter(|(_, one)| one.outcome == Outcome::Early)
    {
        let had_finished = |id: EntryId| {
            history.requests.iter().any(|other| {
                other.outcome == Outcome::Ok
                    && other.ended_us <= early.sent_us
                    && other.settlement.finishes(early.settlement.step, id)
            })
        };
        if early.settlement.attempts.iter().filter_map(|attempt| attempt.follows).all(had_finished) {
            return Err(evidence!("request {index} was early without an unfinished predecessor"));
        }
    }
    Ok(())
}

fn is_linked(history: &History, take: &Take, attempt: &Attempt) -> bool {
    let Some(before) = take.predecessors(*attempt).max_by_key(|one| one.receipt.fence) else {
        return attempt.follows.is_none();
    };
    let next = history.jobs.iter().find(|job| job.key == before.job.key && job.number > before.job.number);
    attempt.follows == Some(before.receipt.id) && next == Some(&attempt.job)
}

#[cfg(test)]
mod tests {
    use weir_stream::delivery::SettleAction::Done;

    use super::{
        super::receipts::{Room, examples::*},
        *,
    };

    /// The second job of a run is early at 20 ms, and the first commits at 30 ms.
    fn passes(change: fn(&mut History)) -> bool {
        let run = run_of_two();
        let requests = vec![
            request(20, Done, run.attempts[1], Outcome::Early),
            request(30, Done, run.attempts[0], Outcome::Ok),
        ];
        let mut history = History { jobs: finished().jobs, ..history(vec![run], requests) };
        change(&mut history);
        check(&history).is_ok()
    }

    #[test]
    fn a_malformed_run_is_seen() {
        assert!(passes(|_| {}));
        assert!(!passes(|history| history.takes[0].attempts.reverse()));
        assert!(!passes(|history| history.takes[0].attempts[1].follows = None));
        assert!(!passes(|history| history.takes[0].attempts[1].job.number = 3));
        assert!(!passes(|history| history.takes[0].room = Some(Room { slots: 1, ahead: 1, run: 1 })));
    }

    #[test]
    fn a_job_that_is_early_without_cause_is_seen() {
        assert!(!passes(|history| history.requests[0].sent_us = 40_000));
        assert!(!passes(|history| history.requests[1].outcome = Outcome::Early));
    }
}
