//! Settings that were probably meant in another unit. The server stores only the value, not how it was written.

use super::text::{argument, in_database};
use super::{Check, Verdict, check};
use crate::doctor::facts::{Context, Group, Stream};
use crate::doctor::report::Case;
use crate::doctor::report::Severity::{Note, Warning};

/// A lease below this does not outlast an ordinary pause of a worker, or a failover.
const LEASE_MS_MIN: u64 = 1000;
/// A smaller RETAIN-BYTES is less than one block of entries.
const RETAIN_BYTES_MIN: u64 = 4096;
const HOUR_MS: u64 = 3_600_000;

pub(super) const GROUP_CHECKS: &[Check<Group>] = &[
    check("short-ack-wait", "ACKWAIT is so short that healthy jobs run again", short_ack_wait),
    check(
        "short-consumer-ttl",
        "CONSUMERTTL is so short that live consumers are removed",
        short_consumer_ttl,
    ),
    check("short-backoff", "BACKOFF looks like seconds, but counts milliseconds", short_backoff),
    check(
        "short-rate-window",
        "The window of a rate looks like seconds, but counts milliseconds",
        short_rate_window,
    ),
];

pub(super) const STREAM_CHECKS: &[Check<Stream>] =
    &[check("retention-unit", "A retention limit looks like a number in another unit", retention_unit)];

/// Whether a number of milliseconds is tiny, or is odd but would be whole minutes in seconds, such as 300 or 3600.
pub(super) fn looks_like_seconds(ms: u64) -> bool {
    (1..100).contains(&ms) || ms.is_multiple_of(60) && !ms.is_multiple_of(500)
}

fn with_units(group: &Group, evidence: String, options: &str) -> Case {
    let remedy = format!(
        "a number without a unit counts milliseconds. If you meant seconds, run `XGROUP POLICY {} {options}`",
        group.arguments()
    );
    group.case(Warning, evidence, remedy)
}

fn short_lease(group: &Group, option: &str, ms: u64, effect: &str) -> Option<Case> {
    ((1..LEASE_MS_MIN).contains(&ms) || looks_like_seconds(ms))
        .then(|| with_units(group, format!("{option} is {ms} ms, so {effect}"), &format!("{option} {ms}s")))
}

fn short_ack_wait(group: &Group, _: &Context) -> Verdict {
    let effect = "a job that takes longer loses an attempt, and is delivered again while it still runs";
    Ok(short_lease(group, "ACKWAIT", group.in_policy(|policy| policy.ack_wait_ms)?, effect))
}

fn short_consumer_ttl(group: &Group, _: &Context) -> Verdict {
    let effect = "a consumer that is busy for longer is removed, and its jobs lose an attempt";
    Ok(short_lease(group, "CONSUMERTTL", group.in_policy(|policy| policy.consumer_ttl_ms)?, effect))
}

fn short_backoff(group: &Group, _: &Context) -> Verdict {
    let steps = group.policy.as_ref()?.as_ref().map_or(&[][..], |policy| &policy.backoff_ms);
    let Some(longest) = steps.iter().copied().max() else { return Ok(None) };
    // A short first step is deliberate if the later ones grow to plausible lengths.
    let starts_wrong = steps.iter().find(|ms| **ms > 0).is_some_and(|ms| looks_like_seconds(*ms));
    let list = |unit: &str| Vec::from_iter(steps.iter().map(|step| format!("{step}{unit}"))).join(",");
    Ok((starts_wrong && (longest < 1000 || looks_like_seconds(longest))).then(|| {
        let evidence = format!("BACKOFF is {}, so a brief outage uses up all attempts of a job", list("ms"));
        with_units(group, evidence, &format!("BACKOFF {}", list("s")))
    }))
}

fn short_rate_window(group: &Group, _: &Context) -> Verdict {
    group.policy.as_ref()?;
    let (mut evidence, mut options) = (Vec::new(), Vec::new());
    for (option, rate) in group.rates.iter().filter(|(_, rate)| looks_like_seconds(rate.window_ms)) {
        evidence.push(format!("{option} allows {} per {} ms", rate.count, rate.window_ms));
        options.push(format!("{option} {} {}s", rate.count, rate.window_ms));
    }
    Ok((!options.is_empty()).then(|| with_units(group, evidence.join(", and "), &options.join(" "))))
}

fn retention_unit(stream: &Stream, _: &Context) -> Verdict {
    let (details, key) = (stream.details.as_ref()?, argument(&stream.row.key, "KEY"));
    let (severity, evidence, remedy) = match (details.retain_bytes, details.retain_s) {
        (bytes @ 1..RETAIN_BYTES_MIN, _) => (
            Warning,
            format!(
                "RETAIN-BYTES is {bytes} bytes, so all but the newest entries are deleted, even unread ones"
            ),
            format!("add a unit, as in `XCFGSET {key} RETAIN-BYTES {bytes}mb`"),
        ),
        (_, seconds @ 1..) if seconds.is_multiple_of(HOUR_MS) => (
            Note,
            format!("RETAIN-DURATION is {seconds} seconds, which is {} days", seconds / 86_400),
            format!("if you meant milliseconds, run `XCFGSET {key} RETAIN-DURATION {}h`", seconds / HOUR_MS),
        ),
        _ => return Ok(None),
    };
    Ok(Some(Case::new(severity, evidence, in_database(stream.row.db, remedy))))
}
