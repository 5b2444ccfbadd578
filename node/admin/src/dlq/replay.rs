//! Replays letters.

use crate::dlq::connection::{Command, Connection, UnexpectedReply, array, string, text};
use crate::dlq::letter::Letter;
use crate::dlq::report::{Outcome, Report};
use bytes::Bytes;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use weir_types::key_slot;

/// The files are links into the Python library, which runs the same script. `cargo package` follows them.
const SCRIPT: &str =
    concat!(include_str!("common.lua"), include_str!("retention.lua"), include_str!("replay.lua"));

/// Gives letters back to the groups that failed, and deletes them.
///
/// A script checks that a letter still exists, delivers it and deletes it, all in one log entry. A replay can therefore be
/// interrupted, repeated, or run twice at once. A letter stays if its append could trim an entry that any group still needs.
#[derive(Debug, Clone)]
pub struct Replay {
    /// The dead-letter stream.
    pub key: Bytes,
    /// Its database.
    pub database: u8,
    /// Whether a letter whose source entry cannot be retried is appended, even if other groups then receive it.
    pub all_groups: bool,
    /// Reports the outcomes, and changes nothing.
    pub dry_run: bool,
}

/// What lacks room for a letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shortage {
    /// Its ordering key's part of the group's share of memory.
    Key,
    /// The group's share.
    Group,
    /// The node's memory or disk.
    Node,
}

impl Replay {
    /// Replays a page of a [`Scan`](crate::dlq::Scan), and adds the outcomes to `report`. Use one report per scan.
    ///
    /// # Errors
    /// A command failed. Some letters may have been replayed without being reported.
    pub async fn run<C: Connection>(
        &self,
        connection: &mut C,
        letters: &[Letter],
        report: &mut Report,
    ) -> Result<(), C::Error> {
        let mut by_origin = BTreeMap::<_, Vec<_>>::new();
        for letter in letters {
            by_origin.entry(letter.origin()).or_default().push(letter);
        }
        for letters in by_origin.values() {
            self.run_batch(connection, letters, false, report).await?;
        }
        Ok(())
    }

    /// Runs one script on letters of one group, and returns how many it has reported. If it `may_stop`, it does so at
    /// the first letter that lacks room, instead of failing.
    pub(crate) async fn run_batch<C: Connection>(
        &self,
        connection: &mut C,
        letters: &[&Letter],
        may_stop: bool,
        report: &mut Report,
    ) -> Result<(usize, Option<Shortage>), C::Error> {
        let (stream, group) = letters[0].origin();
        if self.database == 0 && key_slot(stream) != key_slot(&self.key) {
            letters.iter().for_each(|letter| report.add(letter, Outcome::OtherSlot));
            return Ok((letters.len(), None));
        }
        let flags = [self.dry_run, self.all_groups, may_stop].map(|flag| text(u8::from(flag)));
        let ids = letters.iter().map(|letter| text(letter.id));
        let plan = report.plan(stream);
        let script = Command {
            name: "EVAL",
            before: vec![SCRIPT.into(), text(2)],
            keys: vec![self.key.clone(), stream.clone()],
            after: [group.clone()].into_iter().chain(flags).chain([plan]).chain(ids).collect(),
            writes: !self.dry_run,
        };
        let reply = connection.call(script).await?;
        let [plan, outcomes, shortage] = array(&reply)? else { return Err(UnexpectedReply.into()) };
        report.save_plan(stream, string(plan)?);
        let outcomes = array(outcomes)?;
        let shortage = match (&string(shortage)?[..], outcomes.len().cmp(&letters.len())) {
            (b"", Ordering::Equal) => None,
            (b"key", Ordering::Less) => Some(Shortage::Key),
            (b"group", Ordering::Less) => Some(Shortage::Group),
            (b"node", Ordering::Less) => Some(Shortage::Node),
            _ => return Err(UnexpectedReply.into()),
        };
        for (letter, outcome) in letters.iter().zip(outcomes) {
            report.add(letter, Outcome::named(string(outcome)?).ok_or(UnexpectedReply)?);
        }
        Ok((outcomes.len(), shortage))
    }
}
