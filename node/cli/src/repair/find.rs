//! `weir find`.

use super::pairs;
use super::target::Target;
use crate::progress::{Meter, PROGRESS_AFTER};
use crate::tail::format::Format;
use crate::terminal::{note, try_print, unless_interrupted};
use crate::times;
use anyhow::{Result, bail, ensure};
use clap::ArgMatches;
use indicatif::HumanCount;
use std::time::Duration;
use weir_admin::dlq::Connection;
use weir_admin::repair::{Search, Settings};
use weir_env::Env;
use weir_env::time::{Instant, sleep};
use weir_types::EntryId;

pub(super) async fn run(target: &mut Target, matches: &ArgMatches) -> Result<()> {
    let ago = |time: &Duration| {
        EntryId::new(Env::system().clock.wall_ms().saturating_sub(time.as_millis() as u64), 0)
    };
    let first = matches.get_one("last").map(ago).or_else(|| matches.get_one("from").copied());
    let last = matches.get_one("to").copied();
    ensure!(first.zip(last).is_none_or(|(first, last)| first <= last), "the start is after --to: swap them");
    let mut search =
        Search::start(&mut target.link, &target.stream, (first, last), pairs::given(matches)).await?;
    if search.scan.position().is_none() {
        // Fails for a mistyped key, which would otherwise look like a stream without matches.
        target.link.call(Settings::command(&target.stream, None)).await?;
    }
    let result = unless_interrupted(print_matches(target, &mut search, matches)).await;
    match (result, search.scan.position()) {
        (None, Some(next)) => bail!("the search was cancelled: continue it with --from {next}"),
        (Some(Err(error)), Some(next)) => bail!("{error}; continue the search with --from {next}"),
        (result, _) => result.unwrap_or(Ok(())),
    }
}

async fn print_matches(target: &mut Target, search: &mut Search, matches: &ArgMatches) -> Result<()> {
    let format = Format { json: matches.get_flag("json"), full: matches.get_flag("full") };
    let count = matches.get_one("count").copied().unwrap_or(u64::MAX);
    let (mut found, mut meter, mut quiet_since) = (0, None, Instant::now());
    loop {
        let began = Instant::now();
        let Some(page) = search.next_page(&mut target.link).await? else { break };
        let pause = began.elapsed() * Search::PAUSE_FACTOR;
        for entry in page {
            (meter, quiet_since) = (None, Instant::now());
            if found == count {
                note(&format!("There are more: continue with --from {}, or raise --count.", entry.id));
                return Ok(());
            }
            if !try_print(&format.line(entry.id.to_string(), &entry.fields, true)?)? {
                return Ok(());
            }
            found += 1;
        }
        let Some((first, next)) = search.first.zip(search.scan.position()) else { break };
        if quiet_since.elapsed() >= PROGRESS_AFTER {
            let percent = (next.ms - first.ms).saturating_mul(100) / (search.scan.end().ms - first.ms).max(1);
            let (examined, at) = (HumanCount(search.scan.examined), times::with_time(&next.to_string()));
            meter
                .get_or_insert_with(|| Meter::new(0))
                .say(&format!("{percent}%: found {found} in {examined} entries, now at {at}"));
        }
        sleep(pause).await;
    }
    drop(meter);
    note(&format!("Found {} in {} entries.", HumanCount(found), HumanCount(search.scan.examined)));
    Ok(())
}
