//! A switchover loses no acknowledged write. A forced promotion loses only writes after the moment that it reports, and
//! new IDs exceed those of the lost entries.

use super::{
    Evidence, evidence,
    pair::{History, Outcome},
};

pub(crate) const NAME: &str = "promotions_keep_writes";

pub(crate) fn check(history: &History) -> Result<(), Evidence> {
    for (token, write) in history.writes.iter().enumerate() {
        let (is_stored, at) = (history.stored.contains_key(&token), write.ended.as_secs_f64());
        match write.outcome {
            Outcome::Acknowledged(_) if !is_stored && !history.may_be_lost(write.side, write.ended) => {
                return Err(evidence!(
                    "token {token} was acknowledged by cluster {} at {at} s, and is lost",
                    write.side
                ));
            }
            Outcome::Refused if is_stored => {
                return Err(evidence!("token {token} was refused at {at} s, and is stored"));
            }
            _ => {}
        }
    }
    let Some(takeover) = history.takeover else { return Ok(()) };
    let appends = history.writes.iter().filter_map(|write| match write.outcome {
        Outcome::Acknowledged(id) => Some((write, id?.ms)),
        _ => None,
    });
    let old = appends.clone().filter(|(write, _)| {
        write.side == takeover.lost_side
            && write.ended < takeover.asked
            && !history.may_be_rolled_back(write.side, write.ended)
    });
    let new = appends.filter(|(write, _)| write.side != takeover.lost_side && write.began > takeover.asked);
    match (old.map(|(_, ms)| ms).max(), new.map(|(_, ms)| ms).min()) {
        (Some(old), Some(new)) if new <= old => {
            Err(evidence!("the new primary made an ID at {new} ms, after one at {old}"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use weir_checker::history::Id;

    use super::*;
    use crate::invariants::pair::Loss;

    #[test]
    fn a_write_that_is_lost_before_the_reported_moment_is_seen() {
        for (token, is_allowed) in [(0, false), (1, true), (2, false)] {
            let mut history = History::of(&[5, 15, 35]).with_takeover();
            assert_eq!(check(&history), Ok(()));
            history.stored.remove(&token);
            assert_eq!(check(&history).is_ok(), is_allowed);
        }
    }

    #[test]
    fn a_reused_id_is_seen() {
        let mut history = History::of(&[15, 25]).with_takeover();
        history.writes[1].side = 1;
        assert_eq!(check(&history), Ok(()));
        history.writes[1].outcome = Outcome::Acknowledged(Some(Id { ms: 15, seq: 0 }));
        assert!(check(&history).is_err());

        for is_rollback in [false, true] {
            let during = Duration::from_secs(14)..Duration::from_secs(16);
            history.losses = vec![Loss { side: 0, during, is_rollback }];
            assert_eq!(check(&history).is_ok(), is_rollback, "only a rollback frees an ID");
        }
    }
}
