//! EVAL, EVALSHA, FCALL, their read-only forms, and SCRIPT.

use super::{Parsed, int, is};
use crate::request::scripts::{ScriptCall, Scripting, Text};
use crate::request::{Control, Request};
use bytes::Bytes;

pub(crate) fn eval(args: &[Bytes]) -> Parsed {
    call(args, Text::Given(args[1].clone()), false)
}

pub(crate) fn eval_ro(args: &[Bytes]) -> Parsed {
    call(args, Text::Given(args[1].clone()), true)
}

pub(crate) fn evalsha(args: &[Bytes]) -> Parsed {
    call(args, Text::Named(args[1].clone()), false)
}

pub(crate) fn evalsha_ro(args: &[Bytes]) -> Parsed {
    call(args, Text::Named(args[1].clone()), true)
}

pub(crate) fn fcall(args: &[Bytes]) -> Parsed {
    call_function(args, false)
}

pub(crate) fn fcall_ro(args: &[Bytes]) -> Parsed {
    call_function(args, true)
}

fn call_function(args: &[Bytes], read_only: bool) -> Parsed {
    int(&args[2]).map_err(|_| "ERR Bad number of keys provided")?;
    call(args, Text::Function(args[1].clone()), read_only)
}

fn call(args: &[Bytes], text: Text, read_only: bool) -> Parsed {
    let keys = int(&args[2])?;
    let rest = &args[3..];
    if keys > rest.len() as i64 {
        return Err("ERR Number of keys can't be greater than number of args".into());
    }
    let keys = usize::try_from(keys).map_err(|_| "ERR Number of keys can't be negative")?;
    let (keys, args) = (rest[..keys].to_vec(), rest[keys..].to_vec());
    Ok(Request::Script(Box::new(ScriptCall { text, keys, args, read_only })))
}

fn control(call: Scripting) -> Parsed {
    Ok(Request::Control(Control::Scripting(call)))
}

pub(crate) fn load(args: &[Bytes]) -> Parsed {
    control(Scripting::Load(args[2].clone()))
}

pub(crate) fn exists(args: &[Bytes]) -> Parsed {
    control(Scripting::Exists(args[2..].to_vec()))
}

pub(crate) fn flush(args: &[Bytes]) -> Parsed {
    match &args[2..] {
        [] => control(Scripting::Flush),
        [how] if is(how, "SYNC") || is(how, "ASYNC") => control(Scripting::Flush),
        _ => Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option".into()),
    }
}

pub(crate) fn kill(_: &[Bytes]) -> Parsed {
    control(Scripting::Kill)
}

pub(crate) fn debug(args: &[Bytes]) -> Parsed {
    match &args[2] {
        mode if is(mode, "NO") => Ok(Request::Ready(weir_stream::Reply::Ok)),
        mode if is(mode, "YES") || is(mode, "SYNC") => Err("ERR there is no debugger for scripts".into()),
        _ => Err("ERR Use SCRIPT DEBUG YES/SYNC/NO".into()),
    }
}

pub(crate) fn help(_: &[Bytes]) -> Parsed {
    super::help(
        "SCRIPT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
        &[
            "DEBUG (YES|SYNC|NO)",
            "    Set the debug mode for subsequent scripts executed.",
            "EXISTS <sha1> [<sha1> ...]",
            "    Return information about the existence of the scripts in the script cache.",
            "FLUSH [ASYNC|SYNC]",
            "    Flush the Lua scripts cache. Very dangerous on replicas.",
            "    When called without the optional mode argument, the behavior is determined by the",
            "    lazyfree-lazy-user-flush configuration directive. Valid modes are:",
            "    * ASYNC: Asynchronously flush the scripts cache.",
            "    * SYNC: Synchronously flush the scripts cache.",
            "KILL",
            "    Kill the currently executing Lua script.",
            "LOAD <script>",
            "    Load a script into the scripts cache without executing it.",
            "HELP",
            "    Print this help.",
        ],
    )
}
