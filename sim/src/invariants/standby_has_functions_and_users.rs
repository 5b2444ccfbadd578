//! A standby has every function library and user that was acknowledged before the moment that it reports.

use std::{collections::BTreeSet, time::Duration};

use super::{Evidence, evidence, pair::History};

pub(crate) const NAME: &str = "standby_has_functions_and_users";

/// `names` are the libraries and users that cluster `standby` has.
pub(crate) fn check(
    history: &History,
    standby: usize,
    moment: Duration,
    names: &BTreeSet<String>,
) -> Result<(), Evidence> {
    let mut due = history.definitions.iter().filter(|one| one.side != standby && one.acknowledged < moment);
    match due.find(|one| !names.contains(&one.name) && !history.may_be_lost(one.side, one.acknowledged)) {
        Some(one) => Err(evidence!(
            "cluster {standby} reports all writes up to {moment:?}, and lacks {}, which was acknowledged at {:?}",
            one.name,
            one.acknowledged
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::pair::Definition;

    #[test]
    fn a_library_that_is_missing_at_the_reported_moment_is_seen() {
        let [before, acknowledged, after] = [4, 5, 6].map(Duration::from_secs);
        let definitions = vec![Definition { name: "library1".to_owned(), side: 0, acknowledged }];
        let history = History { definitions, ..History::default() };
        assert_eq!(check(&history, 1, before, &BTreeSet::new()), Ok(()));
        assert_eq!(check(&history, 1, after, &BTreeSet::from(["library1".to_owned()])), Ok(()));
        assert!(check(&history, 1, after, &BTreeSet::new()).is_err());
    }
}
