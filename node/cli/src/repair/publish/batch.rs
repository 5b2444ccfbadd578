//! `weir publish --jsonl`: checks all lines, and then appends them in order and exactly once.

use super::input;
use super::json_lines::{self, Line};
use crate::progress::LateMeter;
use crate::repair::change::{entries, rehearse, report};
use crate::repair::target::Target;
use crate::terminal::note;
use anyhow::{Error, Result, anyhow, bail, ensure};
use clap::ArgMatches;
use indicatif::HumanCount;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use weir_admin::repair::{Pair, Repair};
use weir_client::{Add, EntryId, Fate, Producer};

/// The entries in flight. The producer sends about this many in one transaction, and would go on after a failed one.
const IN_FLIGHT_MAX: usize = 48;

pub(super) async fn run(
    target: &mut Target,
    path: &str,
    common: &[Pair],
    matches: &ArgMatches,
) -> Result<()> {
    let (text, name) = (input::text(path)?, input::name(path));
    let lines = || json_lines::parse(&text, matches.get_one("into"), common);
    let (mut all, mut nulls, mut meter) = (0_usize, 0, LateMeter::new());
    for line in lines() {
        nulls += line.map_err(|error| anyhow!("nothing was published: in {name}, {error}"))?.nulls;
        all += 1;
        if all.is_multiple_of(1000) {
            meter.say(&format!("checked {}", entries(all as u64)));
        }
    }
    drop(meter);
    let skipped = matches.get_one("skip").copied().unwrap_or(0);
    ensure!(skipped <= all, "{name} has only {}: lower --skip", entries(all as u64));
    let (total, mut remaining) = ((all - skipped) as u64, lines().flatten().skip(skipped).peekable());
    let Some(first) = remaining.peek() else {
        return report(
            false,
            &format!("There is nothing to publish in {name}."),
            &[],
            Some(("ids", json!([]))),
            matches,
        );
    };
    if nulls > 0 {
        note(&format!(
            "Note: members that are null ({nulls}) get no field. To keep whole lines, pass --into FIELD."
        ));
    }
    let sample = Repair::Publish { fields: first.fields.clone(), create: matches.get_flag("create") };
    if let Some(command) = sample.plan(&target.stream, None).map_err(Error::msg)?.command {
        rehearse(target, &sample, command).await?;
    }
    let producer = target.link.client.producer(&target.stream.0).open().await?;
    if matches.get_flag("dry-run") {
        return report(
            false,
            &format!("Publishes {}.", entries(total)),
            &[],
            Some(("entries", total.into())),
            matches,
        );
    }
    let mut ids = Vec::new();
    if let Err(error) = append(&producer, remaining, total, &mut ids).await {
        let done = skipped + ids.len();
        bail!("{error}. The first {done} of {all} entries are published: continue with --skip {done}");
    }
    let summary = match &ids[..] {
        [first, .., last] => format!("Published {}, from {first} to {last}.", entries(total)),
        _ => format!("Published 1 entry. Its ID is {}.", ids[0]),
    };
    let listed = matches.get_flag("json").then(|| ("ids", ids.iter().map(ToString::to_string).collect()));
    report(true, &summary, &[], listed, matches)
}

/// Adds to `ids` up to the first failure. A signal waits for the entries in flight, so that `ids` is exact.
async fn append(
    producer: &Producer,
    mut lines: impl Iterator<Item = Line>,
    total: u64,
    ids: &mut Vec<EntryId>,
) -> Result<()> {
    let signals = [signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?];
    let signals = signals.map(|mut signal| tokio::spawn(async move { signal.recv().await }));
    let mut meter = LateMeter::new();
    while (ids.len() as u64) < total {
        ensure!(!signals.iter().any(|signal| signal.is_finished()), "interrupted");
        let mut sent = Vec::new();
        for Line { number, fields, .. } in lines.by_ref().take(IN_FLIGHT_MAX) {
            let entry = Add::fields(fields.iter().map(|Pair(field, value)| (&field.0, &value.0)));
            sent.push((number, producer.send(entry).await?));
        }
        let (mut failure, mut last_in_doubt) = (None, None);
        for (number, appended) in sent {
            match appended.await {
                Ok(id) if failure.is_none() => ids.push(id),
                Ok(_) => last_in_doubt = Some(number),
                Err(error) => {
                    if error.fate() != Fate::NotDone {
                        last_in_doubt = Some(number);
                    }
                    failure.get_or_insert((number, error));
                }
            }
        }
        match (failure, last_in_doubt) {
            (None, _) => {
                meter.say(&format!("published {} of {}", HumanCount(ids.len() as u64), entries(total)))
            }
            (Some((number, error)), None) => bail!("line {number} failed ({error})"),
            (Some((number, error)), Some(last)) => {
                bail!(
                    "line {number} failed ({error}), but some of the lines {number} to {last} may be published: check with `weir tail`"
                )
            }
        }
    }
    Ok(())
}
