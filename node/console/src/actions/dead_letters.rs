//! Replays and purges dead letters.

use super::{Reply, done_with_warnings, grouped, preview, preview_without_effect};
use crate::auth::Caller;
use crate::error::ApiError;
use crate::extract::{Body, entry_id, optional_id};
use crate::link::{Argument, Link, command};
use crate::tasks::Task;
use serde::{Deserialize, Serialize};
use weir_admin::Name;
use weir_admin::dlq::{
    ContentFilter, Filter, Letter, Outcome, Pacing, Replay, Report, Scan, keep_for_callbacks,
};
use weir_admin::repair::Origins;
use weir_stream::EntryId;

/// The most entries that one action reads, and their size, so that it ends within the time limit of a request.
const EXAMINED_MAX: u64 = 20_000;
const EXAMINED_BYTES_MAX: u64 = 64 << 20;
/// The most IDs that a request may list.
const LISTED_MAX: usize = 200;

/// Letters of a dead-letter stream. All filters apply; without any, it is every letter.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Selection {
    key: Name,
    #[serde(default)]
    db: u8,
    ids: Option<Vec<String>>,
    stream: Option<Name>,
    group: Option<Name>,
    ordering_key: Option<Name>,
    #[serde(skip_serializing_if = "Option::is_none")]
    task: Option<Name>,
    error: Option<Name>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error_line: Option<Name>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error_pattern: Option<Name>,
    min_id: Option<String>,
    max_id: Option<String>,
    /// Lets a replay append to a stream that has other groups.
    #[serde(default)]
    all_groups: bool,
    #[serde(default)]
    confirm: bool,
}

/// A scan that stops at the limit of one action.
struct Pass {
    scan: Scan,
    task: Option<Name>,
    /// The last matching letter so far.
    last: Option<EntryId>,
    origins: Origins,
}

impl Pass {
    async fn start(link: &mut Link, of: &Selection) -> Result<Pass, ApiError> {
        if of.ids.as_ref().is_some_and(|ids| ids.len() > LISTED_MAX) {
            return Err(ApiError::invalid(format!(
                "`ids` lists at most {LISTED_MAX} IDs; select by `max_id`"
            )));
        }
        let filter = Filter {
            ids: of.ids.as_ref().map(|ids| ids.iter().map(|id| entry_id("ids", id)).collect()).transpose()?,
            first: optional_id("min_id", &of.min_id)?,
            last: optional_id("max_id", &of.max_id)?,
            stream: of.stream.as_ref().map(Argument::to_bytes),
            group: of.group.as_ref().map(Argument::to_bytes),
        };
        let contents = ContentFilter::new(
            of.ordering_key.as_ref().map(Argument::to_bytes),
            of.error.as_ref().map(Argument::to_bytes),
        )
        .with_error_pattern(of.error_pattern.as_ref().map(Argument::to_bytes))
        .with_error_line(of.error_line.as_ref().map(Argument::to_bytes));
        Ok(Pass {
            scan: Scan::start(link, of.key.to_bytes(), filter).await?.matching(contents),
            task: of.task.clone(),
            last: None,
            origins: Origins::default(),
        })
    }

    async fn next(&mut self, link: &mut Link) -> Result<Option<Vec<Letter>>, ApiError> {
        if self.scan.examined >= EXAMINED_MAX || self.scan.examined_bytes >= EXAMINED_BYTES_MAX {
            return Ok(None);
        }
        let mut page = self.scan.next_page(link, u64::MAX).await?;
        if let Some(letters) = &mut page {
            letters.retain(|letter| Task::of(letter.payload()).matches(self.task.as_ref()));
        }
        self.last = page.iter().flatten().last().map(|letter| letter.id).or(self.last);
        self.origins.add(page.as_deref().unwrap_or_default());
        Ok(page)
    }

    /// The warning of an action that has reached its limit.
    fn limit(&self) -> Option<String> {
        let next = self.scan.position()?;
        Some(format!(
            "One action reaches only the entries before {next}. For the rest, repeat it once these are gone, or use `weir dlq`."
        ))
    }

    /// The request that carries out a preview, and spares later letters.
    fn pin(&self, request: Selection) -> Selection {
        Selection { max_id: self.last.map(|id| id.to_string()), confirm: true, ..request }
    }
}

fn letters(count: u64) -> String {
    format!("{} dead letter{}", grouped(count), if count == 1 { "" } else { "s" })
}

pub(crate) async fn replay(caller: Caller, Body(request): Body<Selection>) -> Reply {
    caller.require(&command!["XDEL", request.key, "0-0"])?;
    let mut link = caller.connect(request.db).await?;
    let (key, all_groups) = (request.key.to_bytes(), request.all_groups);
    let replay = Replay { key, database: request.db, all_groups, dry_run: !request.confirm };
    let (mut pass, mut report) = (Pass::start(&mut link, &request).await?, Report::default());
    let (mut pacing, mut last_wait) = (Pacing::default(), None);
    let run = async {
        while let Some(mut page) = pass.next(&mut link).await? {
            keep_for_callbacks(&mut link, &replay.key, &mut page, &mut report).await?;
            // A request is short, so it is the browser that waits for the workers.
            while let Some(wait) = pacing.offer(&replay, &mut link, &mut page, &mut report).await? {
                pacing.skipped.insert(wait.lane.clone());
                last_wait = Some(wait);
            }
        }
        Ok::<_, ApiError>(())
    };
    let result = run.await;
    let replayed = report.count(Outcome::is_replayed);
    result.map_err(|error| if request.confirm { interrupted(error, replayed) } else { error })?;

    let (mut routes, mut warnings) = (String::new(), Vec::new());
    for row in report.rows() {
        let (count, outcome) = (grouped(row.letters), row.outcome.description());
        let line = format!("{count} for group {} of {}: {outcome}.", row.group, row.stream);
        match row.outcome {
            Outcome::Retried | Outcome::Appended | Outcome::Gone => routes += &format!(" {line}"),
            _ => warnings.push(line),
        }
    }
    if let more @ 1.. = report.unlisted() {
        warnings.push(format!("{} of further groups are not described. Select one group.", letters(more)));
    }
    warnings.extend(pass.limit());
    if request.confirm {
        warnings.extend(pass.origins.paused_keys(&mut link).await);
        let summary = format!("Replayed {}.{routes}", letters(replayed));
        let mut outcome =
            done_with_warnings(&caller, (&request.key, request.db), replayed, summary, warnings)?;
        if let Some(wait) = last_wait {
            let (left, remedy) = (letters(pacing.postponed), wait.remedy());
            outcome.warnings.push(format!("{left} left, waiting for {wait}. If this lasts, {remedy}."));
            outcome.next =
                Some(serde_json::to_value(pass.pin(request)).map_err(|_| ApiError::unexpected_reply())?);
        }
        return Ok(outcome);
    }
    match (pass.last, replayed) {
        (None, _) => preview_without_effect("No dead letter matches.", warnings),
        (_, 0) => preview_without_effect("None of these dead letters can be replayed.", warnings),
        _ => {
            preview(replayed, format!("Replays {}.{routes}", letters(replayed)), warnings, pass.pin(request))
        }
    }
}

pub(crate) async fn purge(caller: Caller, Body(request): Body<Selection>) -> Reply {
    if request.all_groups {
        return Err(ApiError::invalid(
            "`all_groups` belongs to a replay; leave out `group` to purge every group's letters",
        ));
    }
    caller.require(&command!["XDEL", request.key, "0-0"])?;
    let mut link = caller.connect(request.db).await?;
    let (mut pass, key, mut count) = (Pass::start(&mut link, &request).await?, request.key.to_bytes(), 0);
    let mut spared = Report::default();
    let run = async {
        while let Some(mut page) = pass.next(&mut link).await? {
            keep_for_callbacks(&mut link, &key, &mut page, &mut spared).await?;
            count += match request.confirm {
                true => weir_admin::dlq::purge(&mut link, &key, &page).await?,
                false => page.len() as u64,
            };
        }
        Ok::<_, ApiError>(())
    };
    let result = run.await;
    result.map_err(|error| if request.confirm { interrupted(error, count) } else { error })?;
    let mut warnings = pass.origins.paused_keys(&mut link).await;
    if let kept @ 1.. = spared.kept() {
        warnings.push(format!("{}: {}.", letters(kept), Outcome::CallbackUnfinished.description()));
    }
    warnings.extend(pass.limit());
    if request.confirm {
        let summary = format!("Deleted {}.", letters(count));
        return done_with_warnings(&caller, (&request.key, request.db), count, summary, warnings);
    }
    if count == 0 && spared.kept() > 0 {
        return preview_without_effect("None of these dead letters can be deleted yet.", warnings);
    }
    if count == 0 {
        return preview_without_effect("No dead letter matches.", warnings);
    }
    warnings.insert(0, "They can no longer be replayed.".to_owned());
    preview(count, format!("Deletes {}.", letters(count)), warnings, pass.pin(request))
}

fn interrupted(error: ApiError, count: u64) -> ApiError {
    error.with_note(format_args!("after at least {}; the action is safe to repeat", letters(count)))
}
