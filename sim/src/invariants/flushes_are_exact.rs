//! A flush on the plain port deletes every earlier key, also while slots move, and no later one. A refused flush deletes none.

use std::collections::BTreeSet;

use weir_checker::reply::Fate;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "flushes_are_exact";

/// What the only client of a cluster knows about its keys.
#[derive(Default)]
pub(crate) struct Ledger {
    present: BTreeSet<String>,
    /// A flush may have deleted these.
    uncertain: BTreeSet<String>,
    flushed: BTreeSet<String>,
    /// A flush without a reply may still take effect.
    has_lost_flush: bool,
}

impl Ledger {
    /// Records an acknowledged write of a new key.
    pub(crate) fn note_write(&mut self, key: String) {
        if self.has_lost_flush { &mut self.uncertain } else { &mut self.present }.insert(key);
    }

    /// On a cluster port, a flush covers only the shards that its node leads.
    pub(crate) fn note_flush(&mut self, fate: &Fate, is_on_plain_port: bool) {
        if let Fate::Done(_) | Fate::Unknown(_) = fate {
            self.uncertain.append(&mut self.present);
        }
        match fate {
            Fate::Done(_) if is_on_plain_port => self.flushed.append(&mut self.uncertain),
            Fate::Unknown(_) => self.has_lost_flush = true,
            _ => {}
        }
    }

    pub(crate) fn check(&self, listed: &[&str]) -> Result<(), Evidence> {
        if let Some(key) = listed.iter().find(|key| self.flushed.contains(**key)) {
            return Err(evidence!("{key} exists after a flush"));
        }
        match self.present.iter().find(|key| !listed.contains(&key.as_str())) {
            Some(key) => Err(evidence!("{key} is gone, although no flush has followed its write")),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use weir_resp::Value;

    use super::*;

    #[test]
    fn a_key_that_survives_and_a_key_that_vanishes_are_seen() {
        let outcomes = |fate: Fate, is_plain| {
            let mut ledger = Ledger::default();
            ledger.note_write("a".to_owned());
            ledger.note_flush(&fate, is_plain);
            (ledger.check(&["a"]).is_ok(), ledger.check(&[]).is_ok())
        };
        assert_eq!(outcomes(Fate::Done(Value::Int(1)), true), (false, true));
        assert_eq!(outcomes(Fate::Done(Value::Int(1)), false), (true, true));
        assert_eq!(outcomes(Fate::Unknown(String::new()), true), (true, true));
        assert_eq!(outcomes(Fate::Refused(String::new()), true), (true, false));
    }
}
