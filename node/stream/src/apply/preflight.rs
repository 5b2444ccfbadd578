//! Measures the reply of a write that can return the same entries many times, before that reply is built.

use crate::command::{Command, GroupReadId, Key};
use crate::machine::{Machine, Unit};
use crate::reply::{ReplyMeter, UNMEASURED_BYTES_MAX};

impl Machine {
    /// Whether the reply to `command` exceeds the unit's limit. Applies the command to a clone, but only if an estimate
    /// suggests a large reply; the unit's meter catches the remaining cases.
    pub(crate) fn reply_will_overflow(&self, unit: &Unit, command: &Command) -> bool {
        if !unit.want_reply || self.repeated_bytes(command) <= UNMEASURED_BYTES_MAX as u64 {
            return false;
        }
        let limit = unit.meter.limit();
        let mut trial = Unit::new(unit.now_ms, Some(limit), unit.in_exec);
        (trial.meter, trial.database) = (ReplyMeter::first_pass(limit), unit.database);
        self.clone().execute(&mut trial, command).is_ok() && trial.meter.is_exceeded()
    }

    /// Estimated bytes of pending entries in the reply, from the average entry size.
    fn repeated_bytes(&self, command: &Command) -> u64 {
        let stream = |key: &Key| self.keyspace.stream(key).ok().flatten();
        let average = |key: &Key| stream(key).map_or(0, |s| s.entries.block_bytes / s.entries.len.max(1));
        match command {
            Command::Xclaim(claim) if !claim.justid => {
                average(&claim.key).saturating_mul(claim.ids.len() as u64)
            }
            Command::Xreadgroup(read) | Command::XreadgroupWithin { read, .. } => {
                let count = read.count.filter(|count| *count > 0).unwrap_or(u64::MAX);
                let history = read.keys.iter().filter(|(_, from)| !matches!(from, GroupReadId::New));
                history
                    .map(|(key, _)| {
                        average(key).saturating_mul(stream(key).map_or(0, |s| s.pending).min(count))
                    })
                    .fold(0, u64::saturating_add)
            }
            _ => 0,
        }
    }
}
