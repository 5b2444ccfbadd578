//! Compares the tables of a stream's timers.

use super::Timers;
use crate::base::{Validity, require, same};

impl Timers {
    pub(crate) fn validate(&self) -> Validity {
        let mut bytes = 0;
        for (token, timer) in self.by_token.iter() {
            let name = token.escape_ascii();
            require!(
                self.waiting.contains_key(&(timer.at, token.clone())),
                "the timer {name} is not scheduled"
            );
            require!(self.fired.get(token).is_none(), "the timer {name} is both waiting and fired");
            bytes += token.len() + timer.bytes();
        }
        for (token, repeat) in self.series.iter() {
            require!(self.by_token.contains_key(token), "the series {} has no timer", token.escape_ascii());
            bytes += repeat.bytes();
        }
        same("the number of scheduled timers", self.waiting.len(), self.by_token.len())?;
        same("the size of the timers", self.bytes, bytes as u64)
    }
}
