//! Queues and connection counts stay within their configured limits.

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "bounds_are_kept";

/// One bounded resource: the name of the setting that limits it, the current count, and the limit.
pub(crate) type Level = (&'static str, usize, usize);

/// Checks the bounded resources of one node.
pub(crate) fn check(node: &str, levels: &[Level]) -> Result<(), Evidence> {
    match levels.iter().find(|(_, now, most)| now > most) {
        Some((setting, now, most)) => {
            Err(evidence!("{node}: {setting} is {most}, but the current count is {now}"))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_than_a_bound_allows_is_seen() {
        assert!(check("n1", &[("maxclients", 10, 10), ("queue-commands-max", 3, 4)]).is_ok());
        assert!(check("n1", &[("maxclients", 10, 10), ("queue-commands-max", 5, 4)]).is_err());
    }
}
