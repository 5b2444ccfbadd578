//! Replays more letters than the server has room for.
//!
//! A letter that does not fit stays in its stream. The caller either offers it again, or skips its [`Lane`] for the rest
//! of the scan, which keeps that lane's letters in order and lets the others go on.

use crate::dlq::connection::Connection;
use crate::dlq::key_fields::KeyFields;
use crate::dlq::letter::{Letter, short_name};
use crate::dlq::replay::{Replay, Shortage};
use crate::dlq::report::Report;
use std::collections::BTreeSet;
use std::fmt;
use weir_resp::ErrorKind;

/// The state of one scan of a replay.
#[derive(Debug)]
pub struct Pacing {
    /// The lanes whose further letters are left for the next scan.
    pub skipped: BTreeSet<Lane>,
    /// The number of those letters.
    pub postponed: u64,
    /// The most letters in the next script. A script examines all of them, however few fit.
    batch_max: usize,
    key_fields: KeyFields,
}

/// The letters of one group, or of one of its ordering keys.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lane {
    stream: Vec<u8>,
    group: Vec<u8>,
    key: Option<Vec<u8>>,
}

/// What a letter waits for. It is displayed as a phrase that follows "waiting for".
#[derive(Debug, Clone)]
pub struct Wait {
    /// The letters that must wait with it.
    pub lane: Lane,
    shortage: Shortage,
}

impl Default for Pacing {
    fn default() -> Pacing {
        let key_fields = KeyFields::ignoring_denials();
        Pacing { skipped: BTreeSet::new(), postponed: 0, batch_max: usize::MAX, key_fields }
    }
}

impl Pacing {
    /// Replays letters, and removes them from `page`, until it is empty or a letter has to wait.
    ///
    /// # Errors
    /// As [`Replay::run`].
    pub async fn offer<C: Connection>(
        &mut self,
        replay: &Replay,
        connection: &mut C,
        page: &mut Vec<Letter>,
        report: &mut Report,
    ) -> Result<Option<Wait>, C::Error> {
        self.postpone_skipped(connection, page).await?;
        page.sort_by(|a, b| a.origin().cmp(&b.origin()));
        while let Some(first) = page.first() {
            let batch =
                page.iter().take(self.batch_max).take_while(|letter| letter.origin() == first.origin());
            let batch = Vec::from_iter(batch);
            let (handled, shortage) = match replay.run_batch(connection, &batch, true, report).await {
                Ok(progress) => progress,
                Err(error) if replay.dry_run || C::error_kind(&error) != ErrorKind::OutOfMemory => {
                    return Err(error);
                }
                // The script was refused as a whole. A shorter one may fit.
                Err(_) if batch.len() > 1 => {
                    self.batch_max = batch.len() / 2;
                    continue;
                }
                Err(_) => (0, Some(Shortage::Node)),
            };
            page.drain(..handled);
            if let Some(shortage) = shortage {
                self.batch_max = handled.max(1);
                let lane = match shortage {
                    Shortage::Key => self.lane_of_key(connection, &page[0]).await?,
                    Shortage::Group | Shortage::Node => Lane::of_group(&page[0]),
                };
                return Ok(Some(Wait { lane, shortage }));
            }
            self.batch_max = self.batch_max.saturating_mul(2);
        }
        Ok(None)
    }

    async fn postpone_skipped<C: Connection>(
        &mut self,
        connection: &mut C,
        page: &mut Vec<Letter>,
    ) -> Result<(), C::Error> {
        if self.skipped.is_empty() {
            return Ok(());
        }
        for letter in std::mem::take(page) {
            let lanes = [Lane::of_group(&letter), self.lane_of_key(connection, &letter).await?];
            if lanes.iter().any(|lane| self.skipped.contains(lane)) {
                self.postponed += 1;
            } else {
                page.push(letter);
            }
        }
        Ok(())
    }

    async fn lane_of_key<C: Connection>(
        &mut self,
        connection: &mut C,
        letter: &Letter,
    ) -> Result<Lane, C::Error> {
        let field = self.key_fields.get(connection, letter).await?;
        let key = field.and_then(|field| Some(letter.value(&field)?.to_vec()));
        Ok(Lane { key, ..Lane::of_group(letter) })
    }
}

impl Lane {
    /// Whether it has all letters of `other`.
    pub fn contains(&self, other: &Lane) -> bool {
        self.stream == other.stream
            && self.group == other.group
            && (self.key.is_none() || self.key == other.key)
    }

    fn of_group(letter: &Letter) -> Lane {
        Lane { stream: letter.stream.to_vec(), group: letter.group.to_vec(), key: None }
    }
}

impl Wait {
    /// What the operator can do if the wait does not end.
    pub fn remedy(&self) -> &'static str {
        match self.shortage {
            Shortage::Key | Shortage::Group => {
                "check with `weir doctor` that the workers run, replayed jobs do not fail again and nothing is paused, or raise maxmemory"
            }
            Shortage::Node => "let the workers catch up, delete data, or raise the limit",
        }
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (stream, group) = (short_name(&self.lane.stream), short_name(&self.lane.group));
        if self.shortage == Shortage::Node {
            return write!(f, "room under maxmemory or on disk in the shard of {stream}");
        }
        write!(f, "the workers of group {group} of {stream} to finish replayed jobs")?;
        self.lane.key.iter().try_for_each(|key| write!(f, " of the key {}", short_name(key)))
    }
}
