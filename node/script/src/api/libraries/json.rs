//! `cjson`: the library's table, and values to JSON.

use super::json_settings::{self, Instance};
use super::{ARRAY_METATABLE, add, add_variadic, bad_argument, json_text, lua_type, string, whole};
use crate::api::json_config::{Config, InvalidNumbers};
use crate::budget::{self, STEP};
use crate::values::Values;
use mlua::{Error, Lua, Result, Table, Value, Variadic};
use std::sync::Arc;

/// Memory outside the Lua heap of the functions of one `cjson.new()`.
const INSTANCE_BYTES: usize = 2048;

pub(super) fn library(lua: &Lua, instance: Instance) -> Result<Table> {
    let cjson = lua.create_table()?;
    cjson.raw_set("_NAME", "cjson")?;
    cjson.raw_set("_VERSION", "2.1.0")?;
    cjson.raw_set("null", Value::NULL)?;
    json_settings::add_to(lua, &cjson, &instance)?;
    let encoder = instance.clone();
    let encode = move |lua: &Lua, args: Variadic<Value>| {
        let [value] = &args[..] else { return Err(bad_argument(1, "encode", "expected 1 argument")) };
        let mut out = Vec::with_capacity(128);
        write(lua, value.clone(), &encoder.config(), &mut out)?;
        lua.create_string(out)
    };
    add(lua, &cjson, "encode", encode)?;
    let decode = move |lua: &Lua, args: Values| {
        if args.len() != 1 {
            return Err(bad_argument(1, "decode", "expected 1 argument"));
        }
        json_text::read(lua, &string(lua, &args, 1, "decode")?, &instance.config())
    };
    add_variadic(lua, &cjson, "decode", decode)?;
    let new = |lua: &Lua, ()| {
        budget::retain(INSTANCE_BYTES)?;
        library(lua, Instance::Own(Arc::default()))
    };
    add(lua, &cjson, "new", new)?;
    Ok(cjson)
}

/// Deeper objects keep their fields in a Lua table, so that all open objects together hold few references.
const INLINE_DEPTH_MAX: usize = 8;

/// A table that is being written.
struct Open {
    table: Table,
    /// For an array: the last index written, and the length.
    array: Option<(usize, usize)>,
    /// For an object: its alternating keys and values, and how many of them have been written.
    fields: Values,
    written: usize,
    first: bool,
}

/// Encodes a value and everything nested in it. It uses an explicit stack instead of recursion, because a thread's
/// stack is small.
fn write(lua: &Lua, value: Value, config: &Config, out: &mut Vec<u8>) -> Result<()> {
    let mut open: Vec<Open> = Vec::new();
    let mut value = value;
    loop {
        budget::grow(out.len(), STEP)?;
        match value {
            Value::Nil => out.extend(b"null"),
            ref null if *null == Value::NULL => out.extend(b"null"),
            Value::Boolean(yes) => out.extend(yes.to_string().into_bytes()),
            Value::Integer(n) => write_number(n as f64, config, out)?,
            Value::Number(n) => write_number(n, config, out)?,
            Value::String(text) => write_string(&text.as_bytes(), out)?,
            Value::Table(table) => {
                let depth = open.len() + 1;
                if depth > config.encode_depth_max {
                    return Err(Error::runtime(format!("Cannot serialise, excessive nesting ({depth})")));
                }
                open.push(begin(lua, table, depth, config, out)?);
            }
            other => {
                let kind = lua_type(&other);
                return Err(Error::runtime(format!("Cannot serialise {kind}: type not supported")));
            }
        }
        value = loop {
            let Some(last) = open.last_mut() else { return Ok(()) };
            match next(last, config, out)? {
                Some(value) => break value,
                None => open.truncate(open.len() - 1),
            }
        };
    }
}

fn begin(lua: &Lua, table: Table, depth: usize, config: &Config, out: &mut Vec<u8>) -> Result<Open> {
    let length =
        if is_marked_array(lua, &table)? { Some(table.raw_len()) } else { array_length(&table, config)? };
    let array = length.map(|length| (0, length));
    let mut fields = Values::new();
    if array.is_none() {
        if depth > INLINE_DEPTH_MAX {
            fields = Values::Packed(lua.create_table()?, 0);
        }
        table.for_each(|key, value| {
            fields.push(lua, key)?;
            fields.push(lua, value)
        })?;
    }
    out.push(if array.is_some() { b'[' } else { b'{' });
    Ok(Open { table, array, fields, written: 0, first: true })
}

/// Returns the next value of a table. At the table's end, writes the closing bracket and returns `None`.
fn next(open: &mut Open, config: &Config, out: &mut Vec<u8>) -> Result<Option<Value>> {
    let comma = if std::mem::take(&mut open.first) { None } else { Some(b',') };
    if let Some((at, length)) = &mut open.array {
        if at == length {
            out.push(b']');
            return Ok(None);
        }
        out.extend(comma);
        *at += 1;
        return open.table.raw_get(*at).map(Some);
    }
    let Some((key, value)) = open.fields.get(open.written)?.zip(open.fields.get(open.written + 1)?) else {
        out.push(b'}');
        return Ok(None);
    };
    out.extend(comma);
    open.written += 2;
    match key {
        Value::String(text) => write_string(&text.as_bytes(), out)?,
        Value::Integer(_) | Value::Number(_) => {
            out.push(b'"');
            write_number(
                key.as_number().or_else(|| key.as_integer().map(|n| n as f64)).unwrap_or(0.0),
                config,
                out,
            )?;
            out.push(b'"');
        }
        other => {
            let kind = lua_type(&other);
            return Err(Error::runtime(format!(
                "Cannot serialise {kind}: table key must be a number or string"
            )));
        }
    }
    out.push(b':');
    Ok(Some(value))
}

fn write_number(number: f64, config: &Config, out: &mut Vec<u8>) -> Result<()> {
    match config.encode_invalid_numbers {
        _ if number.is_finite() => out.extend(general(number, config.precision).into_bytes()),
        InvalidNumbers::Refused => {
            return Err(Error::runtime("Cannot serialise number: must not be NaN or Inf"));
        }
        InvalidNumbers::Written => out.extend(number.to_string().to_ascii_lowercase().into_bytes()),
        InvalidNumbers::Null => out.extend(b"null"),
    }
    Ok(())
}

/// A number as `%.*g` of C writes it.
fn general(number: f64, digits: usize) -> String {
    let whole = number as i64;
    // Comparing the bits excludes -0.
    if (whole as f64).to_bits() == number.to_bits()
        && whole.unsigned_abs().checked_ilog10() < Some(digits as u32)
    {
        return whole.to_string();
    }
    let scientific = format!("{number:.*e}", digits - 1);
    let Some((mantissa, exponent)) = scientific.split_once('e') else { return scientific };
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let short = |text: &str| match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => text.to_owned(),
    };
    if (-4..digits as i32).contains(&exponent) {
        return short(&format!("{number:.*}", (digits as i32 - 1 - exponent) as usize));
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{}e{sign}{:02}", short(mantissa), exponent.abs())
}

fn write_string(text: &[u8], out: &mut Vec<u8>) -> Result<()> {
    out.push(b'"');
    for piece in text.chunks(4096) {
        budget::grow(out.len(), piece.len())?;
        escape(piece, out);
    }
    out.push(b'"');
    Ok(())
}

fn escape(text: &[u8], out: &mut Vec<u8>) {
    for byte in text {
        match byte {
            b'"' | b'\\' | b'/' => out.extend([b'\\', *byte]),
            8 => out.extend(b"\\b"),
            b'\t' => out.extend(b"\\t"),
            b'\n' => out.extend(b"\\n"),
            12 => out.extend(b"\\f"),
            b'\r' => out.extend(b"\\r"),
            0..32 | 127 => out.extend(format!("\\u{byte:04x}").into_bytes()),
            _ => out.push(*byte),
        }
    }
}

/// Whether its metatable has a true `__is_cjson_array`, as that of a decoded array can.
fn is_marked_array(lua: &Lua, table: &Table) -> Result<bool> {
    let Some(metatable) = table.metatable() else { return Ok(false) };
    Ok(metatable.raw_get::<bool>("__is_cjson_array")?
        || metatable == lua.named_registry_value::<Table>(ARRAY_METATABLE)?)
}

/// Returns the table's length if it is an array: it is not empty, and all its keys are positive integers.
fn array_length(table: &Table, config: &Config) -> Result<Option<usize>> {
    let (mut count, mut last) = (0, 0);
    for pair in table.pairs::<Value, Value>() {
        match whole(&pair?.0).and_then(|at| usize::try_from(at).ok()) {
            Some(at @ 1..) => last = last.max(at),
            _ => return Ok(None),
        }
        count += 1;
        budget::spend(STEP)?;
    }
    let sparse = config.sparse_ratio > 0
        && last > config.sparse_ratio.saturating_mul(count)
        && last > config.sparse_safe;
    match sparse {
        true if config.sparse_is_object => Ok(None),
        true => Err(Error::runtime("Cannot serialise table: excessively sparse array")),
        false => Ok((count > 0).then_some(last)),
    }
}

#[cfg(test)]
mod tests {
    use super::general;

    #[test]
    fn numbers_are_formatted_as_in_c() {
        for (number, digits, text) in [
            (1.5, 14, "1.5"),
            (100.0, 14, "100"),
            (1e13, 14, "10000000000000"),
            (1e14, 14, "1e+14"),
            (1.0 / 3.0, 14, "0.33333333333333"),
            (12345678901234567.0, 14, "1.2345678901235e+16"),
            (1e-7, 14, "1e-07"),
            (0.0001, 14, "0.0001"),
            (-0.0, 14, "-0"),
            (1.23456, 3, "1.23"),
            (0.0, 1, "0"),
            (-999.0, 3, "-999"),
            (-1000.0, 3, "-1e+03"),
            (1e300, 14, "1e+300"),
        ] {
            assert_eq!(general(number, digits), text);
        }
    }
}
