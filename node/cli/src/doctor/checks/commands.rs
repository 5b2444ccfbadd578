//! Commands that are costly or that fail, in one node's slow log and statistics.

use super::text::span;
use super::{Check, Verdict, check};
use crate::doctor::facts::{Context, Node, SlowCommand};
use crate::doctor::gap::{Fact, Gap};
use crate::doctor::report::Case;
use crate::doctor::report::Severity::{Note, Warning};
use crate::terminal::key_name;
use indicatif::HumanCount;

/// Older entries of the slow log are ignored.
const RECENT_S: u64 = 3600;
/// Fewer slow calls may have been typed by an operator.
const SLOW_CALLS_MIN: usize = 3;
/// The same for calls that were not slow.
const CALLS_MIN: u64 = 100;

pub(super) const CHECKS: &[Check<Node>] = &[
    check("keys-command", "An application calls KEYS", keys_command),
    check("unbounded-read", "An application reads streams without COUNT", unbounded_read),
    check("cross-slot", "An application combines keys of several slots", cross_slot),
];

fn is(arg: &[u8], word: &str) -> bool {
    arg.eq_ignore_ascii_case(word.as_bytes())
}

/// Describes the recent slow calls that match, if there are enough of them.
fn slow_calls(node: &Node, matches: impl Fn(&[bytes::Bytes]) -> bool) -> Fact<Option<String>> {
    if node.setting::<i64>("slowlog-log-slower-than").is_ok_and(|us| us < 0) {
        return Err(Gap::new("the slow log is disabled: set slowlog-log-slower-than"));
    }
    let since_s = (node.field::<u64>("server_time_usec")? / 1_000_000).saturating_sub(RECENT_S);
    let calls: Vec<&SlowCommand> =
        node.slow_log.as_ref()?.iter().filter(|call| call.at_s >= since_s && matches(&call.args)).collect();
    let slowest = calls.iter().max_by_key(|call| call.took).filter(|_| calls.len() >= SLOW_CALLS_MIN);
    Ok(slowest.map(|call| {
        let words: Vec<_> = call.args.iter().take(4).map(|arg| key_name(arg)).collect();
        let (count, took, client) = (calls.len(), span(call.took), &call.client);
        format!("{count} slow calls in the last hour, such as {} from {client} in {took}", words.join(" "))
    }))
}

fn keys_command(node: &Node, _: &Context) -> Verdict {
    let remedy =
        "iterate with `SCAN`, or keep the names in a set; `ACL SETUSER name -keys` forbids the command";
    if let Some(evidence) = slow_calls(node, |args| args.first().is_some_and(|name| is(name, "keys")))? {
        return Ok(Some(Case::new(Warning, evidence, remedy)));
    }
    let statistics: String = node.field("cmdstat_keys").unwrap_or_default();
    let calls =
        statistics.split(',').find_map(|field| field.strip_prefix("calls=")?.parse().ok()).unwrap_or(0);
    Ok((calls >= CALLS_MIN).then(|| {
        Case::new(Note, format!("{} calls, each of which visits every key", HumanCount(calls)), remedy)
    }))
}

fn unbounded_read(node: &Node, _: &Context) -> Verdict {
    let is_unbounded = |args: &[bytes::Bytes]| match args {
        [name, _, from, to] if is(name, "xrange") || is(name, "xrevrange") => {
            [from, to].iter().any(|bound| is(bound, "-") || is(bound, "+"))
        }
        [name, streams, ..] => is(name, "xread") && is(streams, "streams"),
        _ => false,
    };
    let remedy = "pass COUNT, and continue after the last ID, as in `XRANGE key (ID + COUNT 1000`";
    Ok(slow_calls(node, is_unbounded)?.map(|evidence| Case::new(Warning, evidence, remedy)))
}

fn cross_slot(node: &Node, _: &Context) -> Verdict {
    let statistics = node.info.as_ref()?.get("errorstat_CROSSSLOT");
    let errors = statistics.and_then(|text| text.strip_prefix("count=")?.parse().ok()).unwrap_or(0);
    let remedy = "on the plain port, set the client's database to one from 1 to 15, or set plain-database; on the client port, \
                  give the keys a common {hash tag}. `CONFIG RESETSTAT` clears the count";
    let severity = if errors >= CALLS_MIN { Warning } else { Note };
    Ok((errors > 0).then(|| Case::new(severity, format!("CROSSSLOT errors: {}", HumanCount(errors)), remedy)))
}
