//! A slot or database of a standby is as it once was on the primary, so no reader sees half of a transaction.

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "standby_shows_whole_transactions";

/// `counts` are two counters and the length of a stream, which each transaction on `tag` raises by one.
pub(crate) fn check(tag: &str, counts: [u64; 3]) -> Result<(), Evidence> {
    match counts {
        [first, second, third] if first == second && second == third => Ok(()),
        _ => Err(evidence!("the three keys of {tag} show {counts:?} transactions")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_a_transaction_is_seen() {
        assert_eq!(check("t", [3, 3, 3]), Ok(()));
        assert!(check("t", [4, 4, 3]).is_err() && check("t", [4, 3, 3]).is_err());
    }
}
