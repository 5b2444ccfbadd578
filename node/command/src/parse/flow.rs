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
            _ => return Err("ERR syntax error, use XGROUP PAUSE key group [KEY value] [FOR ms]".into()),
        }
    }
    let command = DeliveryCommand::Pause { key: args[2].clone(), group: args[3].clone(), value, for_ms };
    Ok(Request::write(Command::Delivery(Box::new(command))))
}

pub(crate) fn resume(args: &[Bytes]) -> Parsed {
    let value = match &args[4..] {
        [] => None,
        [word, value] if is(word, "KEY") => Some(value.clone()),
        _ => return Err("ERR syntax error, use XGROUP RESUME key group [KEY value]".into()),
    };
    let command = DeliveryCommand::Resume { key: args[2].clone(), group: args[3].clone(), value };
    Ok(Request::write(Command::Delivery(Box::new(command))))
}

pub(crate) fn show(args: &[Bytes]) -> Parsed {
    Ok(Request::read(Query::Delivery(DeliveryQuery::Flow { key: args[2].clone(), group: args[3].clone() })))
}

pub(crate) fn keys(args: &[Bytes]) -> Parsed {
    let count = match &args[4..] {
        [] => KEYS_LISTED_DEFAULT,
        [word, count] if is(word, "COUNT") => unsigned(count).ok_or(NOT_AN_INTEGER)?,
        _ => return Err("ERR syntax error, use XINFO KEYS key group [COUNT n]".into()),
    };
    let (key, group, count) = (args[2].clone(), args[3].clone(), if count == 0 { u64::MAX } else { count });
    Ok(Request::read(Query::Delivery(DeliveryQuery::Keys { key, group, count })))
}
