//! A UNIQUE or DEBOUNCE name is taken for exactly as long as its job is unfinished, and a merge loses no submission.

use super::{
    Evidence,
    records::{History, JobId, Op, Record, Request, Rule, Sample, State, jobs_in},
};

pub(crate) const NAME: &str = "names_follow_their_jobs";

pub(crate) fn check(history: &History) -> Result<(), Evidence> {
    history.committed().try_for_each(|(_, request)| check_merge(history, request))?;
    history.samples().try_for_each(|sample| check_sample(history, sample))?;
    for (id, last) in &history.stored.records {
        if *id != last.id && !share_name(history, *id, last.id) {
            return Err(history.blame(*id, "was merged into a job that does not have its name"));
        }
        let is_predecessor = |other: &Record| other.state.is_queued() && share_name(history, *id, other.id);
        let has_name = history.submissions[*id].rule.has_name();
        if has_name && last.state == State::Blocked && !history.jobs().any(is_predecessor) {
            return Err(history.blame(last.id, "waits for a name whose job has ended"));
        }
    }
    for attempt in &history.attempts {
        let (found, expected) = (attempt.data, expected_data(history, attempt.job));
        if found != expected {
            return Err(
                history.blame(attempt.job, format!("ran with the data of {found}, not of {expected}"))
            );
        }
    }
    Ok(())
}

fn share_name(history: &History, one: JobId, other: JobId) -> bool {
    let rule = &history.submissions[one].rule;
    rule.has_name() && *rule == history.submissions[other].rule
}

fn check_merge(history: &History, request: &Request) -> Result<(), Evidence> {
    if let (Op::Submit(id), Some("merged")) = (&request.op, request.word(1))
        && let Some(holder) = request.observation().and_then(|seen| seen.after.get(id))
        && (holder.state.is_ended() || holder.state == State::Cancelling)
    {
        return Err(history.blame(holder.id, format!("was {:?} when {id} was merged into it", holder.state)));
    }
    Ok(())
}

/// Two unfinished jobs share a name only if one is held behind the other. A replayed job may run without its name.
fn check_sample(history: &History, sample: &Sample) -> Result<(), Evidence> {
    let unfinished = Vec::from_iter(jobs_in(sample).filter(|record| !record.state.is_ended()));
    for (place, one) in unfinished.iter().enumerate() {
        for other in unfinished[..place].iter().filter(|other| share_name(history, one.id, other.id)) {
            let may_wait = matches!(history.submissions[one.id].rule, Rule::Debounce(_))
                || [one.state, other.state].contains(&State::Cancelling)
                || came_after_expiry(one, other)
                || came_after_expiry(other, one);
            let is_behind = may_wait && one.state.is_held() != other.state.is_held();
            if !(is_behind || history.is_replayed(one.id) || history.is_replayed(other.id)) {
                return Err(history.blame(one.id, format!("was {:?} with the name of {other:?}", one.state)));
            }
        }
    }
    Ok(())
}

/// Whether `waiting` was submitted when the running `holder` had expired. From format level 10, it is then not merged.
fn came_after_expiry(waiting: &Record, holder: &Record) -> bool {
    holder.state == State::Running
        && holder.expires_ms.is_some_and(|expires_ms| Some(expires_ms) <= waiting.submitted_ms)
}

/// The submission whose fields the job must have. The journal has all debounced ones, and repeats do not count.
fn expected_data(history: &History, job: JobId) -> JobId {
    if !matches!(history.submissions[job].rule, Rule::Debounce(_)) {
        return job;
    }
    let merged = history.stored.records.iter().filter(|(_, record)| record.id == job).map(|(id, _)| *id);
    merged
        .max_by_key(|id| history.committed().position(|(_, request)| request.op.submits(*id)))
        .unwrap_or(job)
}

#[cfg(test)]
mod tests {
    use super::{super::records::examples::*, *};

    const UNIQUE: [Rule; 2] = [Rule::Unique(0), Rule::Unique(0)];
    const DEBOUNCED: [Rule; 2] = [Rule::Debounce(0), Rule::Debounce(0)];

    /// Job 0, and its alias 1.
    fn merged(state: State) -> Sample {
        Sample::from([0, 1].map(|id| (id, Record { state, ..Record::default() })))
    }

    #[test]
    fn a_name_that_outlives_its_job_is_seen() {
        let merge = |state| vec![observed(Op::Submit(1), &["0", "merged"], merged(state))];
        assert!(check(&history(&UNIQUE, merge(State::Running), &[])).is_ok());
        assert!(check(&history(&UNIQUE, merge(State::Dead), &[])).is_err());
        assert!(check(&history(&DEBOUNCED, Vec::new(), &[State::Dead, State::Blocked])).is_err());
    }

    #[test]
    fn a_name_that_is_freed_early_is_seen() {
        let passes =
            |rules: &[Rule], states: [State; 2]| check(&history(rules, vec![read(&states)], &[])).is_ok();
        assert!(passes(&UNIQUE, [State::Cancelling, State::Blocked]));
        assert!(passes(&DEBOUNCED, [State::Running, State::Scheduled]));
        assert!(!passes(&UNIQUE, [State::Running, State::Scheduled]));
        assert!(!passes(&UNIQUE, [State::Cancelling, State::Waiting]));
    }

    #[test]
    fn a_job_may_wait_behind_a_running_one_only_if_that_had_expired() {
        let holder = Record { state: State::Running, expires_ms: Some(10), ..Record::default() };
        let waiting = |at_ms| Record { submitted_ms: Some(at_ms), ..Record::default() };
        assert_eq!([9, 10].map(|at_ms| came_after_expiry(&waiting(at_ms), &holder)), [false, true]);
    }

    #[test]
    fn a_late_repeat_that_overwrites_newer_data_is_seen() {
        let mut history = history(&DEBOUNCED, vec![unobserved(Op::Submit(0))], &[]);
        history.stored.records = merged(State::Done);
        history.attempts.push(attempt(0));
        assert!(check(&history).is_err());
        history.attempts[0].data = 1;
        assert!(check(&history).is_ok());
    }
}
