//! The jobs of one ordering key commit in order at each step of a pipeline, even if workers are late or dead letters are
//! replayed.

use std::collections::BTreeMap;

use super::{Evidence, evidence, receipts::History};

pub(crate) const NAME: &str = "effects_keep_order";

pub(crate) fn check(history: &History) -> Result<(), Evidence> {
    for (place, jobs) in history.effects() {
        let mut latest = BTreeMap::new();
        for job in jobs {
            if let Some(before) = latest.insert(job.key, job.number).filter(|before| *before > job.number) {
                return Err(evidence!("{job:?} follows job {before} of the same key in {place}"));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{super::receipts::examples::*, *};

    #[test]
    fn a_job_that_overtakes_another_of_its_key_is_seen() {
        let mut history = finished();
        history.stored.outputs.reverse();
        assert!(check(&history).is_err());
        history.stored.outputs[0].key = 1;
        assert!(check(&history).is_ok());
        history.stored.journal.swap(0, 1);
        assert!(check(&history).is_err());
    }
}
