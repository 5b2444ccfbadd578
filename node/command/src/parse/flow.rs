//! XGROUP PAUSE and RESUME, XINFO FLOW and XINFO KEYS.

use super::policy::{period, unsigned};
use super::*;
use weir_stream::delivery::{DeliveryCommand, DeliveryQuery};
use weir_stream::{Command, Query};

const KEYS_LISTED_DEFAULT: u64 = 10;

pub(crate) fn pause(args: &[Bytes]) -> Parsed {
    let (mut value, mut for_ms) = (None, None);
    for option in args[4..].chunks(2) {
        match option {
            [word, arg] if is(word, "KEY") && value.is_none() => value = Some(arg.clone()),
            [word, arg] if is(word, "FOR") && for_ms.is_none() => for_ms = Some(period("FOR", arg)?),
            _ => return Err(SYNTAX.into()),
        }
    }
    let command = DeliveryCommand::Pause { key: args[2].clone(), group: args[3].clone(), value, for_ms };
    Ok(Request::write(Command::Delivery(Box::new(command))))
}

pub(crate) fn resume(args: &[Bytes]) -> Parsed {
    let value = match &args[4..] {
        [] => None,
        [word, value] if is(word, "KEY") => Some(value.clone()),
        _ => return Err(SYNTAX.into()),
    };
    let command = DeliveryCommand::Resume { key: args[2].clone(), group: args[3].clone(), value };
    Ok(Request::write(Command::Delivery(Box::new(command))))
}

pub(crate) fn show(args: &[Bytes]) -> Parsed {
    Ok(Request::read(Query::Delivery(DeliveryQuery::Flow { key: args[2].clone(), group: args[3].clone() })))
}

pub(crate) fn keys(args: &[Bytes]) -> Parsed {
    let (key, group) = (args[2].clone(), args[3].clone());
    let (mut options, mut count, mut is_blocked_first, mut value) = (&args[4..], None, false, None);
    loop {
        options = match options {
            [] => break,
            [word, arg, rest @ ..] if is(word, "COUNT") && count.is_none() => {
                count = Some(unsigned(arg).ok_or(NOT_AN_INTEGER)?);
                rest
            }
            [word, arg, rest @ ..] if is(word, "KEY") && value.is_none() => {
                value = Some(arg.clone());
                rest
            }
            [word, rest @ ..] if is(word, "BLOCKED") && !is_blocked_first => {
                is_blocked_first = true;
                rest
            }
            _ => return Err(SYNTAX.into()),
        };
    }
    let count = Some(count.unwrap_or(KEYS_LISTED_DEFAULT)).filter(|count| *count > 0).unwrap_or(u64::MAX);
    Ok(Request::read(Query::Delivery(match value {
        Some(value) => DeliveryQuery::OneKey { key, group, value },
        None if is_blocked_first => DeliveryQuery::BlockedKeys { key, group, count },
        None => DeliveryQuery::Keys { key, group, count },
    })))
}
