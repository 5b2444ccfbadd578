//! Clients that only append, read, acknowledge and claim on existing streams get no errors besides redirects and
//! outages. NOGROUP or WRONGTYPE would mean that state was lost. A malformed reply is also a violation.

use super::Violation;
use crate::history::{History, Outcome};
use crate::reply::is_passing;

pub(super) fn check(history: &History) -> Vec<Violation> {
    let mut found = Vec::new();
    for op in &history.ops {
        let Outcome::Refused(error) = &op.outcome else { continue };
        let word = error.split(' ').next().unwrap_or_default();
        if !is_passing(error) && !history.expected_errors.iter().any(|expected| expected == word) {
            let text = format!("{} {:?} was answered {error:?}", history.keys[usize::from(op.key)], op.what);
            found.push(Violation { invariant: "errors_are_expected", at: op.started, text });
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::example::{good, op};
    use crate::history::What;

    #[test]
    fn a_lost_group_is_seen() {
        let mut history = good();
        let error = Outcome::Refused("NOGROUP No such key".into());
        history.ops.push(op(100, 101, What::Deliver { group: 0, consumer: 1 }, error));
        assert_eq!(check(&history).len(), 1);
        history.expected_errors.push("NOGROUP".into());
        assert_eq!(check(&history), []);
    }
}
