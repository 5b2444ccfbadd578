//! At most PERKEY jobs of a key are pending, and they start in ID order. A replayed dead letter goes first. With PERKEY
//! above 1, that order holds only within a priority level.
//!
//! A key may have more pending jobs from before KEYFIELD was set. They are retried in ID order before another starts.

use super::{
    Evidence, evidence,
    keyed::{History, Op, Row, Sample},
};

pub(crate) const NAME: &str = "keys_keep_order";

pub(crate) fn check(history: &History) -> Result<(), Evidence> {
    for sample in &history.samples {
        let Some(period) = history.keyed_period(sample.at_ms) else { continue };
        for row in &sample.pending {
            if let Some((ms, key)) =
                row.delivered_ms.filter(|ms| period.contains(*ms)).zip(history.key_of(row.id))
            {
                check_delivery(history, sample, row, ms)
                    .map_err(|text| evidence!("job {} of key {key} was delivered at {ms}, {text}", row.id))?;
            }
        }
    }
    Ok(())
}

fn check_delivery(history: &History, sample: &Sample, row: &Row, ms: u64) -> Result<(), Evidence> {
    let (key, per_key) = (history.key_of(row.id), history.limits.per_key);
    let pending: Vec<&Row> = sample.pending.iter().filter(|other| history.key_of(other.id) == key).collect();
    let in_flight = pending.iter().filter(|other| other.delivered_ms.is_some()).count();
    let earlier = pending.iter().filter(|other| other.id < row.id).count();
    // A replay is a retry with no earlier attempts.
    let is_start = row.attempt == 1 && history.times_of(Op::Replay(row.id)).all(|replay_ms| replay_ms > ms);
    if in_flight > per_key || earlier >= per_key || is_start && pending.len() > per_key {
        let ids: Vec<String> = pending.iter().map(|row| row.id.to_string()).collect();
        return Err(evidence!(
            "and {} were pending at {} with PERKEY {per_key}",
            ids.join(", "),
            sample.at_ms
        ));
    }
    let level = history.levels(row.id, ms).exact();
    let shares_order = |id| per_key == 1 || level.is_some() && history.levels(id, ms).exact() == level;
    let earlier_jobs =
        history.jobs.range(..row.id).filter(|(id, job)| is_start && job.key == key && shares_order(**id));
    let unfinished = earlier_jobs.map(|(id, _)| *id).filter(|id| history.is_unfinished(*id, ms, ms));
    for (place, id) in (1..).zip(unfinished) {
        let is_passed_over =
            history.is_unfinished(id, ms, sample.at_ms) && pending.iter().all(|row| row.id != id);
        if place >= per_key || is_passed_over {
            return Err(evidence!("ahead of the unfinished job {id}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{super::keyed::examples::*, *};

    #[test]
    fn too_many_pending_jobs_of_a_key_are_seen() {
        assert!(check(&history(&[], &[(20, &[1, 4])])).is_ok());
        assert!(check(&history(&[], &[(20, &[1, 2])])).is_err());
        assert!(check(&history(&[(15, Op::KeysOff)], &[(5, &[1, 2]), (20, &[1, 2, 3])])).is_ok());
    }

    #[test]
    fn a_job_that_starts_out_of_order_is_seen() {
        assert!(check(&history(&[(20, Op::Ack(id(1)))], &[(20, &[2])])).is_ok());
        let mut early = history(&[(21, Op::Ack(id(1)))], &[(20, &[2])]);
        assert!(check(&early).is_err());
        early.limits.per_key = 2;
        assert!(check(&early).is_err());
    }

    #[test]
    fn an_urgent_job_overtakes_within_its_key_only_above_perkey_1() {
        let mut history = history(&[], &[(20, &[2])]);
        history.ops.insert(0, (0, Op::SelectionOn));
        history.limits.priority_ratio = Some(10);
        history.jobs.entry(id(2)).or_default().priority = Some(1);
        assert!(check(&history).is_err());
        history.limits.per_key = 2;
        assert!(check(&history).is_ok());
    }

    #[test]
    fn a_job_that_overtakes_a_replay_is_seen() {
        let after =
            |op| check(&History { letters: vec![(20, id(1))], ..history(&[(30, op)], &[(40, &[2])]) });
        assert!(after(Op::Resume(Some(0))).is_ok() && after(Op::Replay(id(1))).is_err());
    }
}
