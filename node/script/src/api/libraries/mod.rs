//! The libraries that Redis provides in addition to Lua's own. Their errors have the same texts as in Redis.

mod bit;
mod json;
mod json_settings;
mod json_text;
mod msgpack;
mod packing;

use super::binding::{add, add_variadic};
use super::context::Now;
use crate::values::Values;
use json_settings::Instance;
use mlua::{BorrowedBytes, Error, Lua, Result, Table, Value};

/// Registry key of the read-only metatable that `cjson.decode_array_with_array_mt` gives to arrays.
const ARRAY_METATABLE: &str = "cjson array";

/// Adds all these libraries to the table that the prelude gets.
pub(crate) fn install(lua: &Lua, now: &Now, host: &Table) -> Result<()> {
    let libraries = lua.create_table()?;
    libraries.raw_set("cjson", json::library(lua, Instance::Global(now.clone()))?)?;
    libraries.raw_set("cmsgpack", msgpack::library(lua)?)?;
    libraries.raw_set("struct", packing::library(lua)?)?;
    libraries.raw_set("bit", bit::library(lua)?)?;
    host.raw_set("libraries", libraries)?;
    let set_array_metatable =
        |lua: &Lua, metatable: Table| lua.set_named_registry_value(ARRAY_METATABLE, metatable);
    host.raw_set("set_array_metatable", lua.create_function(set_array_metatable)?)
}

fn bad_argument(at: usize, function: &str, why: &str) -> Error {
    Error::runtime(format!("bad argument #{at} to '{function}' ({why})"))
}

/// The argument at this place, counted from 1, as a number.
fn number(lua: &Lua, args: &Values, at: usize, function: &str) -> Result<f64> {
    let value = args.get(at - 1)?;
    let number = lua.coerce_number(value.clone().unwrap_or(Value::Nil))?;
    number.ok_or_else(|| wrong_type(at, function, "number", value.as_ref()))
}

/// The argument at this place, counted from 1, as a string.
fn string(lua: &Lua, args: &Values, at: usize, function: &str) -> Result<BorrowedBytes> {
    let value = args.get(at - 1)?;
    let text = lua.coerce_string(value.clone().unwrap_or(Value::Nil))?;
    text.map(|text| text.as_bytes()).ok_or_else(|| wrong_type(at, function, "string", value.as_ref()))
}

fn wrong_type(at: usize, function: &str, wanted: &str, value: Option<&Value>) -> Error {
    let got = value.map_or("no value", lua_type);
    bad_argument(at, function, &format!("{wanted} expected, got {got}"))
}

/// The name that Lua's `type` returns for a value.
fn lua_type(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) | Value::Error(_) => "userdata",
        other => other.type_name(),
    }
}

/// Returns the value as an integer, if it is a whole number.
fn whole(value: &Value) -> Option<i64> {
    match value {
        Value::Integer(n) => Some(*n),
        Value::Number(n) if n.trunc() == *n && n.abs() < i64::MAX as f64 => Some(*n as i64),
        _ => None,
    }
}
