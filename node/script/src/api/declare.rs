//! `redis.register_function`, with which a library declares its functions while it is loaded.

use super::binding::refuse;
use crate::budget::{self, STEP};
use crate::error::LoadError;
use crate::source::is_name;
use mlua::{Function, Lua, Result, Table, Value, Variadic};
use weir_cluster::functions::{Declared, FLAGS};

const UNKNOWN: &str = "ERR unknown argument given to redis.register_function";

/// A declared function and its Lua callback.
pub(crate) struct Registered {
    pub(crate) declared: Declared,
    pub(crate) callback: Function,
}

/// Parses the arguments of `redis.register_function` into a table for [`registered`].
pub(crate) fn declare(lua: &Lua, args: Variadic<Value>) -> Result<Table> {
    let found = lua.create_table()?;
    match &args[..] {
        [Value::Table(named)] => {
            for pair in named.pairs::<Value, Value>() {
                let (key, value) = pair?;
                let Value::String(key) = key else { return refuse(UNKNOWN) };
                put(lua, &found, &key.to_string_lossy(), value)?;
            }
        }
        [_] => {
            return refuse(
                "ERR calling redis.register_function with a single argument is only applicable to Lua table \
                 (representing named arguments).",
            );
        }
        [name, callback] => {
            let Some(name) = lua.coerce_string(name.clone())? else {
                return refuse("ERR first argument to redis.register_function must be a string");
            };
            let Value::Function(callback) = callback else {
                return refuse("ERR second argument to redis.register_function must be a function");
            };
            found.raw_set("function_name", name)?;
            found.raw_set("callback", callback)?;
        }
        _ => return refuse("ERR wrong number of arguments to redis.register_function"),
    }
    let Some(name) = found.raw_get::<Option<String>>("function_name")? else {
        return refuse("ERR redis.register_function must get a function name argument");
    };
    if !found.contains_key("callback")? {
        return refuse("ERR redis.register_function must get a callback argument");
    }
    if is_name(&name) { Ok(found) } else { refuse(LoadError::InvalidName) }
}

/// Checks one named argument.
fn put(lua: &Lua, found: &Table, key: &str, value: Value) -> Result<()> {
    match (key, value) {
        ("function_name" | "description", value) => match lua.coerce_string(value)? {
            Some(text) => found.raw_set(key, text),
            None => refuse(format!("ERR {key} argument given to redis.register_function must be a string")),
        },
        ("callback", callback @ Value::Function(_)) => found.raw_set(key, callback),
        ("callback", _) => {
            refuse("ERR callback argument given to redis.register_function must be a function")
        }
        ("flags", Value::Table(flags)) => {
            let mut names = Vec::new();
            for flag in flags.sequence_values::<Value>() {
                budget::spend(STEP)?;
                let flag = flag?;
                match FLAGS.into_iter().find(|name| flag.as_string().is_some_and(|flag| flag == name)) {
                    Some(name) if names.contains(&name) => {}
                    Some(name) => names.push(name),
                    None => return refuse("ERR unknown flag given"),
                }
            }
            found.raw_set(key, names)
        }
        ("flags", _) => refuse(
            "ERR flags argument to redis.register_function must be a table representing function flags",
        ),
        _ => refuse(UNKNOWN),
    }
}

/// Reads a table that [`declare`] has built.
pub(crate) fn registered(found: &Table) -> Result<Registered> {
    let text = |key| found.raw_get::<Option<String>>(key);
    let flags: Option<Vec<String>> = found.raw_get("flags")?;
    let declared = Declared::new(
        text("function_name")?.unwrap_or_default(),
        text("description")?,
        &flags.unwrap_or_default(),
    );
    match declared {
        Some(declared) => Ok(Registered { declared, callback: found.raw_get("callback")? }),
        None => refuse("ERR unknown flag given"),
    }
}
