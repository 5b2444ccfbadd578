//! XGROUP POLICY and XINFO POLICY.

use super::*;
use weir_stream::delivery::{BACKOFF_STEPS_MAX, DeliveryCommand, DeliveryQuery, PolicyChange};
use weir_stream::{Command, Query};

/// 365 days.
const DURATION_MS_MAX: u64 = 365 * 86_400_000;
const OPTIONS: [&str; 7] =
    ["RESET", "ACKWAIT", "BACKOFF", "MAXDELIVER", "DEADLETTER", "MAXPENDING", "CONSUMERTTL"];

pub(crate) fn xgroup(args: &[Bytes]) -> Parsed {
    if args.len() == 4 {
        return show(args, false);
    }
    let (mut change, mut seen) = (PolicyChange::default(), Vec::new());
    for at in options(args) {
        let name = OPTIONS.into_iter().find(|name| is(&args[at], name)).ok_or_else(|| {
            let shown = text(&args[at][..args[at].len().min(64)]).escape_debug().to_string();
            match seen.last() {
                Some(&"BACKOFF") if unsigned(&args[at]).is_some() => {
                    "ERR BACKOFF takes one argument: separate the delays by commas, such as 1000,5000".into()
                }
                _ => format!("ERR unknown option '{shown}': XGROUP POLICY takes {}", OPTIONS.join(", ")),
            }
        })?;
        if seen.contains(&name) {
            return Err(format!("ERR {name} specified multiple times").into());
        }
        seen.push(name);
        let value = || args.get(at + 1).ok_or_else(|| format!("ERR {name} needs a value"));
        match name {
            "RESET" => change.reset = true,
            "ACKWAIT" => change.ack_wait_ms = Some(duration(name, value()?)?),
            "BACKOFF" => change.backoff_ms = Some(backoff(value()?)?),
            "MAXDELIVER" => change.max_deliver = Some(count(name, value()?)?),
            "DEADLETTER" => change.dead_letter = Some(value()?.clone()),
            "MAXPENDING" => change.max_pending = Some(count(name, value()?)?),
            _ => change.consumer_ttl_ms = Some(duration(name, value()?)?),
        }
    }
    let command = DeliveryCommand::SetPolicy { key: args[2].clone(), group: args[3].clone(), change };
    Ok(Request::write(Command::Delivery(Box::new(command))))
}

/// The positions of the options of an XGROUP POLICY. Each but RESET is followed by its value.
pub(crate) fn options(args: &[Bytes]) -> impl Iterator<Item = usize> {
    let next = |at: &usize| Some(at + if is(args.get(*at)?, "RESET") { 1 } else { 2 });
    std::iter::successors(Some(4), next).take_while(|at| *at < args.len())
}

pub(crate) fn xinfo(args: &[Bytes]) -> Parsed {
    show(args, true)
}

fn show(args: &[Bytes], with_stats: bool) -> Parsed {
    let query = DeliveryQuery::Policy { key: args[2].clone(), group: args[3].clone(), with_stats };
    Ok(Request::read(Query::Delivery(query)))
}

pub(super) fn unsigned(arg: &[u8]) -> Option<u64> {
    u64::try_from(weir_resp::parse_i64(arg)?).ok()
}

fn milliseconds(arg: &[u8]) -> Option<u64> {
    unsigned(arg).filter(|ms| *ms <= DURATION_MS_MAX)
}

fn count(name: &str, arg: &[u8]) -> Parsed<u64> {
    unsigned(arg).ok_or_else(|| format!("ERR {name} must be a positive integer, or 0 for no limit").into())
}

fn duration(name: &str, arg: &[u8]) -> Parsed<u64> {
    milliseconds(arg).ok_or_else(|| {
        format!("ERR {name} must be an integer number of milliseconds, from 0 to {DURATION_MS_MAX}").into()
    })
}

fn backoff(arg: &[u8]) -> Parsed<Vec<u64>> {
    let steps = arg
        .split(|byte| *byte == b',')
        .take(BACKOFF_STEPS_MAX + 1)
        .map(|step| milliseconds(step.trim_ascii()));
    steps.collect::<Option<Vec<_>>>().filter(|steps| steps.len() <= BACKOFF_STEPS_MAX).ok_or_else(|| {
        Refused::from(format!(
            "ERR BACKOFF must be 1 to {BACKOFF_STEPS_MAX} delays between 0 and {DURATION_MS_MAX} milliseconds, \
             separated by commas, such as 1000,5000,30000"
        ))
    })
}
