//! The progress of a stream's jobs, their unknown tasks, and its dead letters.

use super::Inspector;
use super::listing::LAG_INTERVAL;
use crate::doctor::facts::{Letter, Progress, UnknownTask};
use crate::doctor::gap::{Fact, Gap};
use std::collections::BTreeMap;
use weir_admin::{GroupRow, GroupWork, StreamReport, StreamRow};
use weir_client::{Entry, PendingEntry, Value};
use weir_env::time::sleep;
use weir_stream::delivery::UNKNOWN_TASK;

/// The most error texts that are read per group. Each takes a round trip.
const ERRORS_MAX: usize = 50;

impl Inspector {
    /// Samples the errors of the `pending` jobs that wait. An unknown task spends no attempts, so the jobs with the fewest
    /// come first.
    pub(super) async fn unknown_tasks(
        &mut self,
        row: &StreamRow,
        group: &[u8],
        pending: &[PendingEntry],
    ) -> Fact<BTreeMap<Vec<u8>, UnknownTask>> {
        let mut waiting = Vec::from_iter(
            pending.iter().filter(|job| job.consumer.is_empty()).map(|job| (job.deliveries, job.id)),
        );
        waiting.sort_unstable();
        waiting.truncate(ERRORS_MAX);
        let mut tasks = BTreeMap::new();
        for (_, id) in waiting {
            let text = id.to_string();
            let reply: Fact<BTreeMap<String, Value>> =
                self.call_on(row, "XINFO ENTRY", &[group, text.as_bytes()]).await;
            let job = match reply {
                // Such a cluster has no error texts.
                Err(why) if why.kind.is_unsupported() => break,
                reply => reply?,
            };
            let error = job.get("error").and_then(Value::bytes);
            if let Some(name) = error.and_then(|error| error.strip_prefix(UNKNOWN_TASK)) {
                let task =
                    tasks.entry(name.trim_ascii().to_vec()).or_insert(UnknownTask { jobs: 0, oldest: id });
                task.jobs += 1;
                task.oldest = task.oldest.min(id);
            }
        }
        Ok(tasks)
    }

    /// Lists the stream again. If jobs are failing or retries are due, it first gives the others time to finish.
    pub(super) async fn second_reading(&mut self, row: &StreamRow) -> Fact<StreamReport> {
        let (options, key) = (format!("DB {} KEY", row.db), [&row.key.0[..]]);
        let report = self.report(&options, &key).await?;
        let left = LAG_INTERVAL.saturating_sub(self.listed.elapsed());
        let has_retries = |work: &GroupWork| work.failing > 0 || work.redelivered > 0 && work.ready > 0;
        if left.is_zero() || !report.work.iter().any(has_retries) {
            return Ok(report);
        }
        sleep(left).await;
        self.report(&options, &key).await
    }

    /// The stream's own letters among the recent entries of its dead-letter streams.
    pub(super) async fn letters(&mut self, row: &StreamRow) -> Fact<Vec<Letter>> {
        let mut letters = Vec::new();
        for kept_in in &row.dead_letters {
            let mut list = self.streams(&format!("DB {} KEY", row.db), &[&kept_in.key.0[..]]).await?;
            let Some(target) = list.streams.pop() else { continue };
            let letter = |entry: Entry| {
                // The origin follows the job's own fields.
                let field = |wanted: &str| {
                    entry.fields.iter().rfind(|(name, _)| name == wanted).map(|(_, value)| &value[..])
                };
                let group = field("dead-group").filter(|_| field("dead-stream") == Some(&row.key.0[..]))?;
                Some(Letter { id: entry.id, group: group.into(), kept_in: kept_in.clone() })
            };
            letters.extend(self.recent_entries(&target, 0).await?.into_iter().filter_map(letter));
        }
        Ok(letters)
    }
}

/// Compares a group that has a policy with its `later` reading.
pub(super) fn progress(stream: &StreamRow, group: &GroupRow, later: &Fact<StreamReport>) -> Fact<Progress> {
    let ended = |stream: &StreamRow, group: &GroupRow| {
        stream.entries_added.saturating_sub(group.lag.saturating_add(group.pending))
    };
    let later = later.as_ref()?;
    let progress = later.list.streams.first().and_then(|row| {
        let now = row.groups.iter().find(|one| one.name == group.name)?;
        let work = later.work.iter().find(|work| work.group == group.name)?.clone();
        let started = |stream: &StreamRow, group: &GroupRow| stream.entries_added.saturating_sub(group.lag);
        Some(Progress {
            work,
            started: started(row, now).saturating_sub(started(stream, group)),
            ended: ended(row, now).saturating_sub(ended(stream, group)),
        })
    });
    progress
        .ok_or_else(|| Gap::new("a node runs an older release, or the group was deleted during the check"))
}
