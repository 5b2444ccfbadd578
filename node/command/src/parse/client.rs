//! CLIENT.

use super::connection::{client_name, printable};
use super::*;
use crate::request::Control;
use crate::request::client::{
    ClientCall, ClientFilter, ClientType, ReplyMode, TrackingCall, TrackingOptions,
};
use weir_stream::{SLOT_COUNT, Slot, SlotRange};

fn call(call: ClientCall) -> Parsed {
    Ok(Request::Control(Control::Client(call)))
}

pub(crate) fn id(_: &[Bytes]) -> Parsed {
    call(ClientCall::Id)
}

pub(crate) fn info(_: &[Bytes]) -> Parsed {
    call(ClientCall::Info)
}

pub(crate) fn getname(_: &[Bytes]) -> Parsed {
    call(ClientCall::GetName)
}

pub(crate) fn setname(args: &[Bytes]) -> Parsed {
    call(ClientCall::SetName(client_name(&args[2])?))
}

pub(crate) fn setinfo(args: &[Bytes]) -> Parsed {
    let (option, value) = (&args[2], args[3].clone());
    let checked = |name: &str| {
        if printable(&args[3]) {
            Ok(())
        } else {
            Err(Refused::from(format!("ERR {name} cannot contain spaces, newlines or special characters.")))
        }
    };
    if is(option, "LIB-NAME") {
        checked("LIB-NAME")?;
        call(ClientCall::SetLibraryName(value))
    } else if is(option, "LIB-VER") {
        checked("LIB-VER")?;
        call(ClientCall::SetLibraryVersion(value))
    } else {
        Err(Refused::from(format!("ERR Unrecognized option '{}'", text(option))))
    }
}

pub(crate) fn no_evict(args: &[Bytes]) -> Parsed {
    on_off(&args[2]).map(|_| Request::Ready(Reply::Ok))
}

pub(crate) fn no_touch(args: &[Bytes]) -> Parsed {
    on_off(&args[2]).map(|_| Request::Ready(Reply::Ok))
}

fn on_off(arg: &[u8]) -> Parsed<bool> {
    match arg {
        _ if is(arg, "ON") => Ok(true),
        _ if is(arg, "OFF") => Ok(false),
        _ => Err(Refused::from(SYNTAX)),
    }
}

pub(crate) fn reply(args: &[Bytes]) -> Parsed {
    let mode = match &args[2] {
        arg if is(arg, "SKIP") => ReplyMode::Skip,
        arg if on_off(arg)? => ReplyMode::On,
        _ => ReplyMode::Off,
    };
    call(ClientCall::Reply(mode))
}

pub(crate) fn list(args: &[Bytes]) -> Parsed {
    let mut filter = ClientFilter::default();
    match &args[2..] {
        [] => {}
        [word, kind] if is(word, "TYPE") => filter.kind = Some(client_type(kind)?),
        [word, ids @ ..] if is(word, "ID") && !ids.is_empty() => {
            let ids: Parsed<Vec<u64>> = ids
                .iter()
                .map(|arg| match weir_resp::parse_i64(arg) {
                    Some(n) if n > 0 => Ok(n as u64),
                    _ => Err(Refused::from("ERR Invalid client ID")),
                })
                .collect();
            filter.ids = Some(ids?);
        }
        _ => return Err(Refused::from(SYNTAX)),
    }
    call(ClientCall::List(Box::new(filter)))
}

fn client_type(arg: &[u8]) -> Parsed<ClientType> {
    match arg {
        _ if is(arg, "NORMAL") => Ok(ClientType::Normal),
        _ if is(arg, "PUBSUB") => Ok(ClientType::PubSub),
        _ if ["MASTER", "REPLICA", "SLAVE"].iter().any(|word| is(arg, word)) => Ok(ClientType::Other),
        _ => Err(Refused::from(format!("ERR Unknown client type '{}'", text(arg)))),
    }
}

pub(crate) fn kill(args: &[Bytes]) -> Parsed {
    if let [_, _, addr] = args {
        let filter = ClientFilter { addr: Some(text(addr).into_owned()), ..ClientFilter::default() };
        return call(ClientCall::KillAddress(Box::new(filter)));
    }
    let mut filter = ClientFilter { skip_me: true, ..ClientFilter::default() };
    if !args.len().is_multiple_of(2) {
        return Err(Refused::from(SYNTAX));
    }
    for option in args[2..].chunks(2) {
        let (word, value) = (&option[0], &option[1]);
        if is(word, "ID") {
            match weir_resp::parse_i64(value) {
                Some(n) if n > 0 => filter.ids = Some(vec![n as u64]),
                _ => return Err(Refused::from("ERR client-id should be greater than 0")),
            }
        } else if is(word, "TYPE") {
            filter.kind = Some(client_type(value)?);
        } else if is(word, "ADDR") {
            filter.addr = Some(text(value).into_owned());
        } else if is(word, "LADDR") {
            filter.local_addr = Some(text(value).into_owned());
        } else if is(word, "USER") {
            filter.user = Some(value.clone());
        } else if is(word, "SKIPME") {
            filter.skip_me = match value {
                _ if is(value, "YES") => true,
                _ if is(value, "NO") => false,
                _ => return Err(Refused::from(SYNTAX)),
            };
        } else if is(word, "MAXAGE") {
            match int_or(value, "ERR maxage is not an integer or out of range")? {
                n if n > 0 => filter.age_s_min = n as u64,
                _ => return Err(Refused::from("ERR maxage should be greater than 0")),
            }
        } else {
            return Err(Refused::from(SYNTAX));
        }
    }
    call(ClientCall::Kill(Box::new(filter)))
}

pub(crate) fn unblock(args: &[Bytes]) -> Parsed {
    let error = match &args[3..] {
        [] => false,
        [word] if is(word, "TIMEOUT") => false,
        [word] if is(word, "ERROR") => true,
        [_] => return Err(Refused::from("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")),
        _ => return Err(crate::errors::wrong_arity("client|unblock")),
    };
    call(ClientCall::Unblock { id: not_negative(int(&args[2])?), error })
}

pub(crate) fn session(_: &[Bytes]) -> Parsed {
    call(ClientCall::Session)
}

pub(crate) fn revoke(args: &[Bytes]) -> Parsed {
    let digits = std::str::from_utf8(&args[2]).ok().filter(|digits| digits.len() == 32);
    let Some(session) = digits.and_then(|digits| u128::from_str_radix(digits, 16).ok()) else {
        return Err(Refused::from("ERR invalid session ID: pass the reply of CLIENT SESSION"));
    };
    let slot = match &args[3..] {
        [] => None,
        [number] => Some(slot(number)?),
        _ => return Err(crate::errors::wrong_arity("client|revoke")),
    };
    call(ClientCall::Revoke { session, slot })
}

pub(crate) fn adopt(args: &[Bytes]) -> Parsed {
    let (pairs, []) = args[2..].as_chunks() else { return Err(crate::errors::wrong_arity("client|adopt")) };
    let mut ranges = Vec::new();
    for [first, last] in pairs {
        let range = SlotRange { first: slot(first)?, last: slot(last)? };
        if range.first > range.last {
            return Err(Refused::from("ERR the first slot of a range must not be greater than its last"));
        }
        ranges.push(range);
    }
    call(ClientCall::Adopt(ranges))
}

fn slot(arg: &[u8]) -> Parsed<Slot> {
    let number = weir_resp::parse_i64(arg).and_then(|number| u16::try_from(number).ok());
    let slot = number.filter(|number| *number < SLOT_COUNT).map(Slot);
    slot.ok_or_else(|| Refused::from("ERR Invalid or out of range slot"))
}

pub(crate) fn pause(args: &[Bytes]) -> Parsed {
    let writes_only = match &args[3..] {
        [] => false,
        [word] if is(word, "WRITE") => true,
        [word] if is(word, "ALL") => false,
        [_] => return Err(Refused::from("ERR CLIENT PAUSE mode must be WRITE or ALL")),
        _ => return Err(crate::errors::wrong_arity("client|pause")),
    };
    let limit = timeout_ms(&args[2])?.unwrap_or_default();
    call(ClientCall::Pause { limit, writes_only })
}

pub(crate) fn unpause(_: &[Bytes]) -> Parsed {
    call(ClientCall::Unpause)
}

pub(crate) fn tracking(args: &[Bytes]) -> Parsed {
    let (mut options, mut words) = (TrackingOptions::default(), args[3..].iter());
    while let Some(word) = words.next() {
        match &word.to_ascii_uppercase()[..] {
            b"BCAST" => options.broadcast = true,
            b"OPTIN" => options.opt_in = true,
            b"OPTOUT" => options.opt_out = true,
            b"NOLOOP" => options.no_loop = true,
            b"PREFIX" if let Some(prefix) = words.next() => {
                options.prefixes.push(Bytes::copy_from_slice(prefix))
            }
            b"REDIRECT" if let Some(id) = words.next() => {
                if options.redirect.replace(int(id)?).is_some() {
                    return Err(Refused::from("ERR A client can only redirect to a single other client"));
                }
            }
            _ => return Err(Refused::from(SYNTAX)),
        }
    }
    call(ClientCall::Tracking(if on_off(&args[2])? {
        TrackingCall::On(options.into())
    } else {
        TrackingCall::Off
    }))
}

pub(crate) fn trackinginfo(_: &[Bytes]) -> Parsed {
    call(ClientCall::Tracking(TrackingCall::Info))
}

pub(crate) fn caching(args: &[Bytes]) -> Parsed {
    match &args[2] {
        word if is(word, "YES") || is(word, "NO") => {
            call(ClientCall::Tracking(TrackingCall::Caching(is(word, "YES"))))
        }
        _ => Err(Refused::from(SYNTAX)),
    }
}

pub(crate) fn getredir(_: &[Bytes]) -> Parsed {
    call(ClientCall::Tracking(TrackingCall::Redirection))
}

pub(crate) fn help(_: &[Bytes]) -> Parsed {
    super::help(
        "CLIENT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
        &[
            "CACHING (YES|NO)",
            "    Choose whether the keys of the next command are tracked.",
            "GETREDIR",
            "    Return the ID of the connection that gets the invalidations.",
            "GETNAME",
            "    Return the name of this connection.",
            "ID",
            "    Return the ID of this connection.",
            "INFO",
            "    Describe this connection.",
            "KILL <ip:port>",
            "    Close the connection from that address.",
            "KILL <option> <value> [<option> <value> [...]]",
            "    Close the connections that match all options: ID, TYPE, USER, ADDR, LADDR, SKIPME, MAXAGE.",
            "LIST [options ...]",
            "    Describe the connections of this node. Options: TYPE, ID.",
            "NO-EVICT (ON|OFF)",
            "    Has no effect, because connections are never evicted.",
            "NO-TOUCH (ON|OFF)",
            "    Has no effect, because Weir does not record when keys are accessed.",
            "PAUSE <timeout> [WRITE|ALL]",
            "    Pause all commands, or only writes, on this node for <timeout> milliseconds.",
            "REPLY (ON|OFF|SKIP)",
            "    Turn replies on or off for this connection, or skip the next one.",
            "SETINFO <option> <value>",
            "    Record the name (LIB-NAME) or version (LIB-VER) of the client library.",
            "SETNAME <name>",
            "    Give this connection a name, which CLIENT LIST shows.",
            "TRACKING (ON|OFF) ...",
            "    Turn invalidation messages for client-side caching on or off.",
            "TRACKINGINFO",
            "    Describe the tracking options of this connection.",
            "SESSION",
            "    Bind this connection's writes to the current leaders, and return a session ID.",
            "REVOKE <session> [<slot>]",
            "    Keep the late writes of a session to a slot, or else to users, functions and settings, from taking effect.",
            "ADOPT <first-slot> <last-slot> [<first-slot> <last-slot> ...]",
            "    Make WAIT on this connection cover all earlier writes to these slots.",
            "UNPAUSE",
            "    End a CLIENT PAUSE early.",
            "UNBLOCK <clientid> [TIMEOUT|ERROR]",
            "    Interrupt the blocking command of a connection to this node.",
            "HELP",
            "    Print this help.",
        ],
    )
}
