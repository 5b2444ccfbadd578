//! `weir standby verify`.

use crate::progress::Meter;
use crate::session::Session;
use crate::table::Table;
use crate::terminal::{CheckFailed, print, print_json, printable};
use anyhow::{Result, bail};
use indicatif::{HumanBytes, HumanCount};
use std::collections::BTreeSet;
use weir_admin::StandbyVerification;
use weir_env::time::{Duration, Instant, sleep};
use weir_stream::SLOT_COUNT;

pub(super) const HELP: &str = "Examples:
  weir standby verify
  weir standby verify --json | jq .differences

Works on either cluster, while both serve. Exits with 1 if the contents differed. The standby then fetches the keys
that differ from the primary. The same comparison runs in the background, every checksum-interval-ms.";

const POLL: Duration = Duration::from_millis(100);
/// The command gives up once replication has failed for this long.
const FAILING_MAX: Duration = Duration::from_secs(10);
/// The most differences that are listed, unless the output is JSON.
const LISTED_MAX: usize = 20;

/// Returns once all slots have been compared.
pub(super) async fn compare(session: &mut Session) -> Result<StandbyVerification> {
    let mut state: StandbyVerification = session.request(&["WEIR", "STANDBY", "VERIFY"]).await?;
    let (mut meter, mut failing_since, mut found) = (Meter::new(0), None, BTreeSet::new());
    loop {
        // After a failover, the new leader starts again, and finds no difference that was repaired meanwhile.
        found.extend(state.differences.drain(..));
        if state.slots_verified == u32::from(SLOT_COUNT) {
            return Ok(StandbyVerification {
                differences: found.into_iter().collect(),
                error: None,
                ..state
            });
        }
        failing_since = state.error.as_ref().map(|_| failing_since.unwrap_or_else(Instant::now));
        if let Some(error) =
            state.error.filter(|_| failing_since.is_some_and(|at| at.elapsed() > FAILING_MAX))
        {
            bail!("cannot compare the clusters: {}", printable(error.as_bytes()));
        }
        meter.say(&format!(
            "compared {} of {SLOT_COUNT} slots, {}",
            state.slots_verified,
            HumanBytes(state.bytes)
        ));
        sleep(POLL).await;
        state = session.request(&["WEIR", "STANDBY", "VERIFY", &state.since_ms.to_string()]).await?;
    }
}

pub(super) fn show(result: &StandbyVerification, as_json: bool) -> Result<()> {
    let count = result.differences.len();
    if as_json {
        print_json(&serde_json::json!(result))?;
    } else {
        let mut table = Table::new(&[">SLOTS", ">KEYS", ">SIZE", ">DIFFERENCES"]);
        let (slots, keys) = (HumanCount(result.slots_verified.into()), HumanCount(result.keys));
        table.row([
            slots.to_string(),
            keys.to_string(),
            HumanBytes(result.bytes).to_string(),
            count.to_string(),
        ]);
        let listed = printable(result.differences[..count.min(LISTED_MAX)].join(", ").as_bytes());
        let verdict = match count {
            0 => "The standby equals its primary.".to_owned(),
            _ => format!(
                "The standby differed from its primary in {listed}{}. It is fetching those keys again: run `weir \
                 verify` on both clusters to find a damaged replica, and then this command once more.",
                if count > LISTED_MAX { " and more" } else { "" }
            ),
        };
        print(&format!("{table}\n\n{verdict}"))?;
    }
    if count == 0 { Ok(()) } else { Err(CheckFailed("the standby differed from its primary").into()) }
}
