//! The progress of slot migrations and of the removal of shards.

use super::report::MigrationProgress;
use super::survey::{Survey, election};
use crate::resharding::slot_move;
use weir_admin::{Progress, Task};
use weir_cluster::ShardId;
use weir_cluster::ids::META;
use weir_cluster::map::migration::Migration;

/// The percentage at which the initial copy is complete.
const COPIED: u8 = 95;

pub(super) fn running(survey: &Survey) -> Vec<Progress> {
    let resharding = &survey.map.resharding;
    let waiting = resharding.queue.iter().skip(1).map(|migration| Progress {
        task: Task::Migrate(slot_move(migration, None)),
        percent: 0,
        waiting_for: "the migrations before it".to_owned(),
        blocked: false,
    });
    let first = survey.map.migration().map(|migration| of_migration(survey, migration));
    first
        .into_iter()
        .chain(waiting)
        .chain(resharding.retiring.iter().map(|id| of_retirement(survey, *id)))
        .collect()
}

fn of_migration(survey: &Survey, migration: &Migration) -> Progress {
    let report = survey.leader(migration.from.group()).and_then(|(node, _)| survey.report(node));
    let progress =
        report.and_then(|report| report.vitals.migration.as_ref()).filter(|p| p.id == migration.id);
    let (percent, mut stage) = stage(migration, progress);
    if let Some(MigrationProgress { retries, last_error, .. }) = progress.filter(|p| p.retries > 0) {
        stage += &format!("; retry {retries} after: {last_error}");
    }
    let obstacle = obstacle(survey, migration);
    Progress {
        task: Task::Migrate(slot_move(migration, progress.map(|progress| progress.total_bytes))),
        percent,
        blocked: obstacle.is_some(),
        waiting_for: obstacle.unwrap_or(stage),
    }
}

fn stage(migration: &Migration, progress: Option<&MigrationProgress>) -> (u8, String) {
    match progress {
        _ if migration.cancelled => (COPIED, "the cancellation to take effect".to_owned()),
        Some(progress) if progress.copied => {
            (COPIED, "the latest writes to be copied, and the handover".to_owned())
        }
        None | Some(MigrationProgress { total_bytes: 0, .. }) => (0, "the copy to start".to_owned()),
        Some(MigrationProgress { sent_bytes, total_bytes, .. }) => {
            let sent = *sent_bytes.min(total_bytes);
            let limit = if migration.rate > 0 { ", limited by --rate" } else { "" };
            let text = format!("the copy ({} of {} MiB{limit})", sent >> 20, total_bytes.div_ceil(1 << 20));
            ((sent * u64::from(COPIED) / total_bytes) as u8, text)
        }
    }
}

fn obstacle(survey: &Survey, migration: &Migration) -> Option<String> {
    let leaderless = |shard: ShardId| election(survey, shard.group(), &format!("shard {}'s", shard.0));
    let full_disk = || {
        let voters = survey.map.voters(migration.to.group());
        let (leader, _) = survey.leader(migration.to.group())?;
        let able = voters.iter().filter(|node| survey.is_up(**node) && !survey.is_disk_full(**node));
        let stopped = survey.is_disk_full(leader) || able.count() * 2 <= voters.len();
        let full =
            voters.iter().find(|node| stopped && !migration.cancelled && survey.is_disk_full(**node))?;
        Some(format!(
            "disk space on {}: enlarge its volume, or run `weir rebalance --cancel`",
            survey.map.name_of(*full)
        ))
    };
    leaderless(migration.from)
        .or_else(|| leaderless(migration.to))
        .or_else(|| election(survey, META, "the metadata"))
        .or_else(full_disk)
}

fn of_retirement(survey: &Survey, shard: ShardId) -> Progress {
    let (percent, waiting_for, blocked) = match survey.map.is_idle(shard) {
        true if survey.map.awaits_archive(shard) => {
            (COPIED, "the backup to archive the end of its log", false)
        }
        true => (COPIED, "the metadata group to record it", !survey.has_majority(META)),
        false => (0, "its migrations to end", false),
    };
    Progress { task: Task::Retire { shard: shard.0 }, percent, waiting_for: waiting_for.to_owned(), blocked }
}
