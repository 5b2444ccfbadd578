//! The Rust functions on which `prelude.lua` builds, including the `redis` table.

use super::binding::{Failure, place, refuse};
use super::context::Now;
use super::declare::declare;
use super::random::random;
use crate::budget::{self, Reason};
use crate::calls::{BadCall, row_of};
use crate::convert::{argument, arguments, failure, to_lua};
use crate::native;
use crate::source::sha1_hex;
use crate::tape;
use crate::values::Values;
use bytes::Bytes;
use mlua::{Error, Lua, Result, Table, Value, Variadic};
use weir_command::facts::REDIS_VERSION;
use weir_resp::Proto;
use weir_stream::Reply;

/// `redis.log` truncates longer lines.
const LOG_LINE_BYTES_MAX: usize = 4096;

const ONE_ARGUMENT: &str = "ERR Please specify at least one argument for this redis lib call";
const BAD_ARGUMENT: &str = "ERR Lua redis lib command arguments must be strings or integers";

/// Builds the table of host functions that the prelude gets.
pub(crate) fn host(lua: &Lua, now: &Now) -> Result<Table> {
    let host = lua.create_table()?;
    let running = now.clone();
    host.raw_set("stopped", lua.create_function(move |lua, e: Value| Ok(stopped(lua, &running, &e)))?)?;
    host.raw_set("explain", lua.create_function(|lua, e: Value| explain(lua, e))?)?;
    host.raw_set("line", lua.create_function(|lua, ()| Ok(line(lua)))?)?;
    host.raw_set("declared", lua.create_function(declare)?)?;
    host.raw_set("clock", lua.create_function(|_, ()| Ok(budget::seconds()))?)?;
    random(lua, now, &host)?;
    let redis = lua.create_table()?;
    calls(lua, now, &redis)?;
    replies(lua, &redis)?;
    constants(&redis)?;
    others(lua, now, &redis)?;
    host.raw_set("redis", redis)?;
    Ok(host)
}

/// Whether the script is stopped, so that `error` must not be caught. The interpreter's own limits are noticed here.
fn stopped(lua: &Lua, now: &Now, error: &Value) -> bool {
    let limit = match error {
        // `pcall` reports only the text, so a script that raises the same text is stopped too.
        Value::String(text) if *text == "not enough memory" => Some(Reason::HEAP),
        Value::Error(error) => limit_of(error),
        _ => None,
    };
    if let Some(reason) = limit {
        budget::stop(reason);
    }
    let stopped = budget::is_stopped();
    if stopped && let Some(running) = now.lock().as_mut() {
        running.line.get_or_insert_with(|| line(lua));
    }
    stopped
}

fn limit_of(error: &Error) -> Option<Reason> {
    match error {
        Error::MemoryError(_) => Some(Reason::HEAP),
        Error::StackError => Some(Reason::NESTING),
        Error::CallbackError { cause, .. } | Error::BadArgument { cause, .. } => limit_of(cause),
        _ => None,
    }
}

fn calls(lua: &Lua, now: &Now, redis: &Table) -> Result<()> {
    let running = now.clone();
    let raising = move |_: &Lua, args: Values| match call(&running, &args)? {
        (Reply::Error(refusal), _) => refuse(refusal.to_string()),
        (reply, proto) => tape::record(|tape| to_lua(tape, &reply, proto)),
    };
    redis.raw_set("call", native::command(lua, lua.create_function(raising)?)?)?;
    let running = now.clone();
    let telling = move |_: &Lua, args: Values| {
        let (reply, proto) = call(&running, &args)?;
        tape::record(|tape| to_lua(tape, &reply, proto))
    };
    redis.raw_set("pcall", native::command(lua, lua.create_function(telling)?)?)
}

/// Runs a command. Returns its reply, and the protocol version that the script has selected.
fn call(now: &Now, args: &Values) -> Result<(Reply, Proto)> {
    let strings = match native::take_arguments() {
        Some(copied) => {
            budget::spend(copied.iter().map(|arg| arg.len() + budget::STEP).sum())?;
            Some(copied)
        }
        None => arguments(args)?,
    };
    let mut now = now.lock();
    let Some(running) = now.as_mut() else { return refuse("ERR no script is running") };
    let reply = match strings {
        Some(strings) if strings.is_empty() => running.calls.reject(&[], ONE_ARGUMENT),
        Some(strings) => running.calls.call(&strings)?,
        None => {
            let word = |at| Some(Bytes::copy_from_slice(&args.get(at).ok()??.as_string()?.as_bytes()));
            running.calls.reject(&Vec::from_iter((0..5).filter_map(word)), BAD_ARGUMENT)
        }
    };
    Ok((reply, running.proto))
}

/// Adds the functions that build error and status replies.
fn replies(lua: &Lua, redis: &Table) -> Result<()> {
    let single = |args: &Variadic<Value>| match &args[..] {
        [Value::String(text)] => Some(text.clone()),
        _ => None,
    };
    let error_reply = move |lua: &Lua, args: Variadic<Value>| {
        let Some(text) = single(&args) else { return failure(lua, "ERR wrong number or type of arguments") };
        let text = text.to_string_lossy();
        let text = text.strip_prefix('-').unwrap_or(&text);
        match text.contains(' ') {
            true => failure(lua, text),
            false => failure(lua, &format!("ERR {text}")),
        }
    };
    let status_reply = move |lua: &Lua, args: Variadic<Value>| {
        let Some(text) = single(&args) else { return failure(lua, "ERR wrong number or type of arguments") };
        let table = lua.create_table()?;
        table.raw_set("ok", text)?;
        Ok(Value::Table(table))
    };
    redis.raw_set("error_reply", lua.create_function(error_reply)?)?;
    redis.raw_set("status_reply", lua.create_function(status_reply)?)
}

fn constants(redis: &Table) -> Result<()> {
    let numbers = [
        ("LOG_DEBUG", 0),
        ("LOG_VERBOSE", 1),
        ("LOG_NOTICE", 2),
        ("LOG_WARNING", 3),
        ("REPL_NONE", 0),
        ("REPL_AOF", 1),
        ("REPL_SLAVE", 2),
        ("REPL_REPLICA", 2),
        ("REPL_ALL", 3),
    ];
    for (name, number) in numbers {
        redis.raw_set(name, number)?;
    }
    redis.raw_set("REDIS_VERSION", REDIS_VERSION)?;
    let parts = REDIS_VERSION.split('.').map(|part| part.parse::<u32>().unwrap_or(0));
    redis.raw_set("REDIS_VERSION_NUM", parts.fold(0, |number, part| number << 8 | part))?;
    Ok(())
}

/// Adds the remaining functions of the `redis` table.
fn others(lua: &Lua, now: &Now, redis: &Table) -> Result<()> {
    // Weir always replicates a script's effects, so this has nothing to switch on.
    redis.raw_set("replicate_commands", lua.create_function(|_, ()| Ok(true))?)?;
    // There is no debugger.
    redis.raw_set("breakpoint", lua.create_function(|_, ()| Ok(false))?)?;
    redis.raw_set("debug", lua.create_function(|_, ()| Ok(()))?)?;
    let sha1hex = |_: &Lua, args: Variadic<Value>| {
        let [value] = &args[..] else { return refuse("ERR wrong number of arguments") };
        let text = argument(value).unwrap_or_default();
        budget::spend(text.len())?;
        Ok(sha1_hex(&text))
    };
    redis.raw_set("sha1hex", lua.create_function(sha1hex)?)?;
    redis.raw_set("log", native::variadic(lua, lua.create_function(|_, args: Values| log(&args))?)?)?;
    let running = now.clone();
    let setresp = move |_: &Lua, args: Variadic<Value>| {
        let [version] = &args[..] else { return refuse("ERR redis.setresp() requires one argument.") };
        let proto = match version.as_number().or_else(|| version.as_integer().map(|n| n as f64)) {
            Some(2.0) => Proto::Resp2,
            Some(3.0) => Proto::Resp3,
            _ => return refuse("ERR RESP version must be 2 or 3."),
        };
        if let Some(running) = running.lock().as_mut() {
            running.proto = proto;
        }
        Ok(())
    };
    redis.raw_set("setresp", lua.create_function(setresp)?)?;
    let set_repl = |_: &Lua, args: Variadic<Value>| match &args[..] {
        // Every write is replicated, which is at least what any mode asks for.
        [Value::Integer(0..=3)] => Ok(()),
        [_] => refuse("ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE."),
        _ => refuse("ERR redis.set_repl() requires one argument."),
    };
    redis.raw_set("set_repl", lua.create_function(set_repl)?)?;
    let running = now.clone();
    let acl_check_cmd = move |_: &Lua, args: Values| {
        if args.len() == 0 {
            return refuse(ONE_ARGUMENT);
        }
        let Some(args) = arguments(&args)? else {
            return refuse("ERR redis.acl_check_cmd() accepts only string arguments");
        };
        let row = match row_of(&args) {
            Ok(row) => row,
            Err(BadCall::Unknown) => {
                return refuse("ERR Invalid command passed to redis.acl_check_cmd()");
            }
            Err(BadCall::Arity) => return refuse("ERR Wrong number of args for redis.acl_check_cmd()"),
        };
        let may =
            running.lock().as_ref().is_some_and(|running| running.calls.job.user.check(row, &args).is_ok());
        Ok(may)
    };
    redis.raw_set("acl_check_cmd", native::variadic(lua, lua.create_function(acl_check_cmd)?)?)
}

fn log(args: &Values) -> Result<()> {
    if args.len() < 2 {
        return refuse("ERR redis.log() requires two arguments or more.");
    }
    let Some(level) = args.get(0)?.and_then(|level| level.as_integer()) else {
        return refuse("ERR First argument must be a number (log level).");
    };
    let mut line = Vec::new();
    for index in 1..args.len() {
        let Some(word) = args.get(index)?.as_ref().and_then(argument) else { continue };
        budget::retain(word.len() + 1)?;
        let separator = (!line.is_empty()).then_some(&b' ');
        line.extend(separator.into_iter().chain(&word).take(LOG_LINE_BYTES_MAX - line.len()));
    }
    let text = String::from_utf8_lossy(&line).into_owned();
    match level {
        0 | 1 => tracing::debug!(script = text),
        2 => tracing::info!(script = text),
        3 => tracing::warn!(script = text),
        _ => return refuse("ERR Invalid log level."),
    }
    Ok(())
}

/// Converts a Rust error for the script: a table for a failure of `redis.*`, and a string otherwise.
fn explain(lua: &Lua, e: Value) -> Result<Value> {
    let Value::Error(e) = e else { return Ok(e) };
    let cause = match &*e {
        Error::CallbackError { cause, .. } => cause,
        other => other,
    };
    match cause.downcast_ref::<Failure>() {
        Some(Failure(text)) => failure(lua, text),
        None => {
            let text = match cause {
                Error::RuntimeError(text) => text.clone(),
                other => other.to_string(),
            };
            lua.create_string(text).map(Value::String)
        }
    }
}

/// The line of the script that is being run.
fn line(lua: &Lua) -> usize {
    place(lua).1
}
