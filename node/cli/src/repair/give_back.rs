//! `weir give-back`.

use super::change::{entries, report, review};
use super::target::Target;
use crate::link::{self, Link};
use crate::rehearsal::check_arguments;
use crate::terminal::unless_interrupted;
use crate::times;
use anyhow::{Result, anyhow, bail};
use clap::ArgMatches;
use std::collections::BTreeSet;
use std::time::Duration;
use weir_admin::repair::{GiveBack, Pending, PendingFilter};
use weir_types::EntryId;

pub(super) async fn run(target: &mut Target, matches: &ArgMatches) -> Result<()> {
    let Target { link, stream: key, group } = target;
    let ms = |flag: &str| matches.get_one::<Duration>(flag).map(|time| time.as_millis() as u64);
    let Some(give_back) = GiveBack::prepare(link, key, group, ms("ack-wait")).await? else {
        bail!(
            "{}: create one by adding --ack-wait, with a duration above that of the slowest job",
            GiveBack::NEEDS_POLICY
        );
    };
    give_back.policy_command().as_ref().map_or(Ok(()), check_arguments)?;
    let filter = PendingFilter {
        key,
        group,
        consumer: matches.get_one("consumer"),
        min_idle_ms: ms("idle").unwrap_or(0),
    };
    let shown = select(link, filter, matches).await?;
    let affected = |count: u64| Some(("entries", count.into()));
    let Some(first) = shown.first() else {
        return report(false, "No pending entry matches.", &[], affected(0), matches);
    };
    let mut warnings = give_back.warnings(&shown);
    if shown.len() >= Pending::SELECTED_MAX {
        warnings.push("This is the limit of one run. Repeat it for the remaining entries.".to_owned());
    }
    let count = shown.len() as u64;
    let summary = format!(
        "Gives back {} to group {group}, from {}.",
        entries(count),
        times::with_time(&first.id.to_string())
    );
    if matches.get_flag("dry-run") {
        let release =
            [(&*group).into(), "SILENT".into(), "IDS".into(), "1".into(), first.id.to_string().into()];
        for command in give_back.policy_command().into_iter().chain([link::write("XNACK", key, release)]) {
            link.rehearse(command).await?;
        }
        return report(false, &summary, &warnings, affected(count), matches);
    }
    review(&summary, &warnings, matches)?;
    // An entry that was delivered again during the question stays with its new owner.
    let mut selected = select(link, filter, matches).await?;
    selected.retain(|now| {
        let before = shown.binary_search_by_key(&now.id, |row| row.id).map(|at| &shown[at]);
        before.is_ok_and(|before| (&before.consumer, before.deliveries) == (&now.consumer, now.deliveries))
    });
    let given = unless_interrupted(give_back.run(link, &selected))
        .await
        .ok_or_else(|| anyhow!("interrupted ({})", GiveBack::INTERRUPTED))?
        .map_err(|error| anyhow!("{error} ({})", GiveBack::INTERRUPTED))?;
    report(true, &given.summary(group, entries), &warnings, affected(given.returned), matches)
}

/// In ID order.
pub(super) async fn select(
    link: &mut Link,
    filter: PendingFilter<'_>,
    matches: &ArgMatches,
) -> Result<Vec<Pending>> {
    // To XPENDING, an entry in back-off is idle for any time.
    let (mut selected, owned_only) = (Vec::new(), filter.min_idle_ms > 0);
    match matches.get_many::<EntryId>("id") {
        None => selected = filter.select(link, EntryId::MIN, EntryId::MAX, owned_only).await?,
        Some(ids) => {
            for id in ids.copied().collect::<BTreeSet<_>>() {
                selected.extend(filter.select(link, id, id, owned_only).await?);
            }
        }
    }
    Ok(selected)
}
