//! FUNCTION. FCALL is parsed in `scripts.rs`, with EVAL.

use super::{Parsed, is};
use crate::request::functions::{Change, FunctionCall, Policy};
use crate::request::{Control, Request};
use bytes::Bytes;

fn call(call: FunctionCall) -> Parsed {
    Ok(Request::Control(Control::Function(call)))
}

fn change(change: Change) -> Parsed {
    call(FunctionCall::Change(change))
}

pub(crate) fn load(args: &[Bytes]) -> Parsed {
    let Some((text, options)) = args[2..].split_last() else { return Err(super::SYNTAX.into()) };
    match options.iter().find(|option| !is(option, "REPLACE")) {
        Some(unknown) => {
            Err(format!("ERR Unknown option given: {}", String::from_utf8_lossy(unknown)).into())
        }
        None => change(Change::Load { text: text.clone(), replace: !options.is_empty() }),
    }
}

pub(crate) fn delete(args: &[Bytes]) -> Parsed {
    change(Change::Delete(args[2].clone()))
}

pub(crate) fn flush(args: &[Bytes]) -> Parsed {
    match &args[2..] {
        [] => change(Change::Flush),
        [how] if is(how, "SYNC") || is(how, "ASYNC") => change(Change::Flush),
        [_] => Err("ERR FUNCTION FLUSH only supports SYNC|ASYNC option".into()),
        _ => Err(wrong(&args[1])),
    }
}

pub(crate) fn restore(args: &[Bytes]) -> Parsed {
    let policy = match &args[3..] {
        [] => Policy::Append,
        [policy] if is(policy, "APPEND") => Policy::Append,
        [policy] if is(policy, "REPLACE") => Policy::Replace,
        [policy] if is(policy, "FLUSH") => Policy::Flush,
        [_] => {
            return Err(
                "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.".into()
            );
        }
        _ => return Err(wrong(&args[1])),
    };
    change(Change::Restore { payload: args[2].clone(), policy })
}

fn wrong(name: &[u8]) -> crate::errors::Refused {
    let name = String::from_utf8_lossy(name);
    format!("ERR unknown subcommand or wrong number of arguments for '{name}'. Try FUNCTION HELP.").into()
}

pub(crate) fn list(args: &[Bytes]) -> Parsed {
    let (mut pattern, mut with_code) = (None, false);
    let mut rest = args[2..].iter();
    while let Some(option) = rest.next() {
        if !with_code && is(option, "WITHCODE") {
            with_code = true;
        } else if pattern.is_none() && is(option, "LIBRARYNAME") {
            pattern = Some(rest.next().ok_or("ERR library name argument was not given")?.clone());
        } else {
            return Err(format!("ERR Unknown argument {}", String::from_utf8_lossy(option)).into());
        }
    }
    call(FunctionCall::List { pattern, with_code })
}

pub(crate) fn dump(_: &[Bytes]) -> Parsed {
    call(FunctionCall::Dump)
}

pub(crate) fn stats(_: &[Bytes]) -> Parsed {
    call(FunctionCall::Stats)
}

pub(crate) fn kill(_: &[Bytes]) -> Parsed {
    call(FunctionCall::Kill)
}

pub(crate) fn help(_: &[Bytes]) -> Parsed {
    super::help(
        "FUNCTION <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
        &[
            "LOAD [REPLACE] <FUNCTION CODE>",
            "    Create a new library with the given library name and code.",
            "DELETE <LIBRARY NAME>",
            "    Delete the given library.",
            "LIST [LIBRARYNAME PATTERN] [WITHCODE]",
            "    Return general information on all the libraries:",
            "    * Library name",
            "    * The engine used to run the Library",
            "    * Functions list",
            "    * Library code (if WITHCODE is given)",
            "    It also possible to get only function that matches a pattern using LIBRARYNAME argument.",
            "STATS",
            "    Return information about the current function running:",
            "    * Function name",
            "    * Command used to run the function",
            "    * Duration in MS that the function is running",
            "    If no function is running, return nil",
            "    In addition, returns a list of available engines.",
            "KILL",
            "    Kill the current running function.",
            "FLUSH [ASYNC|SYNC]",
            "    Delete all the libraries.",
            "    When called without the optional mode argument, the behavior is determined by the",
            "    lazyfree-lazy-user-flush configuration directive. Valid modes are:",
            "    * ASYNC: Asynchronously flush the libraries.",
            "    * SYNC: Synchronously flush the libraries.",
            "DUMP",
            "    Return a serialized payload representing the current libraries, can be restored using FUNCTION RESTORE command",
            "RESTORE <PAYLOAD> [FLUSH|APPEND|REPLACE]",
            "    Restore the libraries represented by the given payload, it is possible to give a restore policy to",
            "    control how to handle existing libraries (default APPEND):",
            "    * FLUSH: delete all existing libraries.",
            "    * APPEND: appends the restored libraries to the existing libraries. On collision, abort.",
            "    * REPLACE: appends the restored libraries to the existing libraries, On collision, replace the old",
            "      libraries with the new libraries (notice that even on this option there is a chance of failure",
            "      in case of functions name collision with another library).",
            "HELP",
            "    Print this help.",
        ],
    )
}
