//! Replies to Lua values and back, as Redis does it.
//!
//! | reply | Lua |
//! |---|---|
//! | integer | number |
//! | bulk string | string |
//! | array | table |
//! | status, error | table with the one field `ok`, `err` |
//! | nil | false; nil after `redis.setresp(3)` |
//! | map, set, double, big number, verbatim string of RESP3 | table with the one field of that name |

use crate::budget::{self, Stopped};
use crate::tape::{Tape, Token};
use crate::values::Values;
use bytes::{Bytes, BytesMut};
use mlua::{Lua, LuaString, Result, Table, Value as LuaValue};
use weir_command::{error, reply};
use weir_resp::{Encoder, Proto, Value, decode_value};
use weir_stream::Reply;

/// The maximum nesting depth of the tables in a script's reply.
const DEPTH_MAX: usize = weir_resp::DEPTH_MAX - 2;

/// Writes the Lua value that a script with the protocol version `proto` sees for a reply.
pub(crate) fn to_lua(tape: &mut Tape, answer: &Reply, proto: Proto) -> Result<()> {
    // The most common replies are converted directly.
    match (answer, proto) {
        (Reply::Ok, _) => tape.field("ok")?.string(b"OK")?,
        (Reply::Int(n), _) => tape.push(Token::Number(*n as f64))?,
        (Reply::Bulk(bytes), _) => tape.string(bytes)?,
        (Reply::Id(id), _) => tape.string(
            [itoa::Buffer::new().format(id.ms), itoa::Buffer::new().format(id.seq)].join("-").as_bytes(),
        )?,
        (Reply::NilBulk | Reply::NilArray, Proto::Resp2) => tape.push(Token::Boolean(false))?,
        (Reply::Error(refusal), _) => value_to_lua(tape, &Value::Error(refusal.to_string().into()))?,
        (Reply::Array(items), _) | (Reply::Set(items), Proto::Resp2) => {
            tape.array(items.len())?;
            items.iter().try_for_each(|item| to_lua(tape, item, proto))?;
        }
        (Reply::Map(pairs) | Reply::Pairs(pairs), Proto::Resp2) => {
            tape.array(2 * pairs.len())?;
            pairs
                .iter()
                .flat_map(|(left, right)| [left, right])
                .try_for_each(|item| to_lua(tape, item, proto))?;
        }
        (other, _) => {
            let mut bytes = Vec::new();
            reply::encode(other, proto, &mut bytes);
            budget::grow(0, bytes.len())?;
            match decode_value(&mut BytesMut::from(Bytes::from(bytes))) {
                Ok(Some(value)) => value_to_lua(tape, &value)?,
                _ => return Err(mlua::Error::runtime("a reply of this server is unreadable")),
            }
        }
    }
    Ok(())
}

/// The Lua value for an error reply.
pub(crate) fn failure(lua: &Lua, text: &str) -> Result<LuaValue> {
    let table = lua.create_table_with_capacity(0, 2)?;
    table.raw_set("err", text)?;
    table.raw_set("ignore_error_stats_update", true)?;
    Ok(LuaValue::Table(table))
}

fn value_to_lua(tape: &mut Tape, value: &Value) -> std::result::Result<(), Stopped> {
    match value {
        Value::Simple(text) => tape.field("ok")?.string(text),
        Value::Error(text) => {
            tape.push(Token::Map { pairs: 2 })?;
            tape.string(b"err")?;
            tape.string(String::from_utf8_lossy(text).as_bytes())?;
            tape.string(b"ignore_error_stats_update")?;
            tape.push(Token::Boolean(true))
        }
        Value::Int(n) => tape.push(Token::Number(*n as f64)),
        Value::Bulk(bytes) => tape.string(bytes),
        Value::NilBulk | Value::NilArray => tape.push(Token::Boolean(false)),
        Value::Null => tape.push(Token::Nil),
        Value::Bool(yes) => tape.push(Token::Boolean(*yes)),
        Value::Double(number) => tape.field("double")?.push(Token::Number(*number)),
        Value::BigNumber(digits) => tape.field("big_number")?.string(digits),
        Value::Verbatim(format, text) => {
            tape.field("verbatim_string")?.push(Token::Map { pairs: 2 })?;
            [&b"string"[..], &text[..], b"format", &format[..]]
                .into_iter()
                .try_for_each(|string| tape.string(string))
        }
        Value::Array(items) | Value::Push(items) => {
            tape.array(items.len())?;
            items.iter().try_for_each(|item| value_to_lua(tape, item))
        }
        Value::Set(items) => {
            tape.field("set")?.push(Token::Map { pairs: items.len() as u32 })?;
            items.iter().try_for_each(|item| {
                value_to_lua(tape, item)?;
                tape.push(Token::Boolean(true))
            })
        }
        Value::Map(pairs) => {
            tape.field("map")?.push(Token::Map { pairs: pairs.len() as u32 })?;
            pairs.iter().flat_map(|(key, value)| [key, value]).try_for_each(|item| value_to_lua(tape, item))
        }
    }
}

/// The names of the fields that make a table something other than an array. They are created once per VM.
pub(crate) struct TypeFields(Vec<LuaString>);

impl TypeFields {
    pub(crate) fn new(lua: &Lua) -> Result<TypeFields> {
        let names = ["err", "ok", "double", "map", "set", "big_number", "verbatim_string"];
        names.into_iter().map(|name| lua.create_string(name)).collect::<Result<_>>().map(TypeFields)
    }

    fn are_absent_from(&self, table: &Table) -> bool {
        self.0.iter().all(|name| matches!(table.raw_get(name), Ok(LuaValue::Nil)))
    }
}

/// Converts a script's result to its reply. The flag is set if tables nested too deeply were replaced by errors.
pub(crate) fn from_lua(value: LuaValue, proto: Proto, type_fields: &TypeFields) -> Result<(Reply, bool)> {
    let mut conversion = Conversion { proto, type_fields, truncated: false };
    Ok((reply_of(value, &mut conversion, 0)?, conversion.truncated))
}

struct Conversion<'a> {
    proto: Proto,
    type_fields: &'a TypeFields,
    truncated: bool,
}

fn reply_of(value: LuaValue, conversion: &mut Conversion, depth: usize) -> Result<Reply> {
    budget::retain(size_of::<Reply>())?;
    Ok(match value {
        LuaValue::String(text) => Reply::Bulk(retained(&text)?),
        LuaValue::Integer(n) => Reply::Int(n),
        LuaValue::Number(n) => Reply::Int(truncated(n)),
        LuaValue::Boolean(yes) if conversion.proto == Proto::Resp3 => Reply::Bool(yes),
        LuaValue::Boolean(true) => Reply::Int(1),
        LuaValue::Table(_) if depth > DEPTH_MAX => {
            conversion.truncated = true;
            error("ERR reached lua stack limit")
        }
        LuaValue::Table(table) if conversion.type_fields.are_absent_from(&table) => {
            array_reply(&table, conversion, depth)?
        }
        LuaValue::Table(table) => table_reply(&table, conversion, depth)?,
        _ => Reply::NilBulk,
    })
}

/// Truncates a number to an integer. One that does not fit becomes `i64::MIN`.
pub(crate) fn truncated(n: f64) -> i64 {
    let fits = n >= i64::MIN as f64 && n < i64::MAX as f64;
    if fits { n as i64 } else { i64::MIN }
}

fn table_reply(table: &Table, conversion: &mut Conversion, depth: usize) -> Result<Reply> {
    let line = |text: LuaString| -> Result<Vec<u8>> {
        Ok(retained(&text)?.iter().map(|b| if matches!(b, b'\r' | b'\n') { b' ' } else { *b }).collect())
    };
    if let LuaValue::String(text) = table.raw_get("err")? {
        return Ok(error(String::from_utf8_lossy(&line(text)?)));
    }
    if let LuaValue::String(text) = table.raw_get("ok")? {
        return Ok(Reply::Line(line(text)?.into()));
    }
    match table.raw_get("double")? {
        LuaValue::Number(number) => return Ok(Reply::Double(number)),
        LuaValue::Integer(number) => return Ok(Reply::Double(number as f64)),
        _ => {}
    }
    if let LuaValue::Table(map) = table.raw_get("map")? {
        let mut pairs = Vec::new();
        for pair in map.pairs::<LuaValue, LuaValue>() {
            let (key, value) = pair?;
            pairs.push((reply_of(key, conversion, depth + 1)?, reply_of(value, conversion, depth + 1)?));
        }
        return Ok(Reply::Map(pairs));
    }
    if let LuaValue::Table(set) = table.raw_get("set")? {
        let members = set.pairs::<LuaValue, LuaValue>().map(|pair| reply_of(pair?.0, conversion, depth + 1));
        return Ok(Reply::Set(members.collect::<Result<_>>()?));
    }
    if let LuaValue::String(digits) = table.raw_get("big_number")? {
        return Ok(Reply::BigNumber(line(digits)?.into()));
    }
    if let LuaValue::Table(verbatim) = table.raw_get("verbatim_string")?
        && let (LuaValue::String(text), LuaValue::String(format)) =
            (verbatim.raw_get("string")?, verbatim.raw_get("format")?)
    {
        return Ok(Reply::Verbatim(retained(&format)?, retained(&text)?));
    }
    array_reply(table, conversion, depth)
}

fn array_reply(table: &Table, conversion: &mut Conversion, depth: usize) -> Result<Reply> {
    // The length of a table with holes can be far larger than its contents.
    let mut items = Vec::with_capacity(table.raw_len().min(4));
    // The array ends at its first nil.
    for at in 1.. {
        match table.raw_get::<LuaValue>(at)? {
            LuaValue::Nil => break,
            item => items.push(reply_of(item, conversion, depth + 1)?),
        }
    }
    Ok(Reply::Array(items))
}

/// Copies a string into the reply. A table can refer to one string many times, so the heap does not bound the copies.
fn retained(text: &LuaString) -> Result<Bytes> {
    let bytes = text.as_bytes();
    budget::retain(bytes.len())?;
    Ok(Bytes::copy_from_slice(&bytes))
}

/// The arguments of a command, or `None` if one is neither a string nor a number.
pub(crate) fn arguments(values: &Values) -> Result<Option<Vec<Bytes>>> {
    let (mut args, mut total) = (Vec::with_capacity(values.len()), 0);
    values.try_for_each(|value| {
        if let Some(arg) = argument(value) {
            budget::grow(total, arg.len())?;
            total += arg.len() + size_of::<Bytes>();
            args.push(arg);
        }
        Ok(())
    })?;
    Ok((args.len() == values.len()).then_some(args))
}

/// A value as an argument of a command.
pub(crate) fn argument(value: &LuaValue) -> Option<Bytes> {
    match value {
        LuaValue::String(text) => Some(Bytes::copy_from_slice(&text.as_bytes())),
        LuaValue::Integer(n) => Some(text_of(*n as f64).into()),
        LuaValue::Number(n) => Some(text_of(*n).into()),
        _ => None,
    }
}

fn text_of(number: f64) -> Vec<u8> {
    let mut text = Vec::new();
    write_number(number, &mut text);
    text
}

/// Appends a number as an argument of a command.
pub(crate) fn write_number(number: f64, out: &mut Vec<u8>) {
    if number as i64 as f64 == number && number.abs() < 1e17 {
        return out.extend_from_slice(itoa::Buffer::new().format(number as i64).as_bytes());
    }
    // Encode the number as a bulk string reply, and drop the header.
    let mut bulk = Vec::new();
    Encoder::new(Proto::Resp2, &mut bulk).double(number);
    let start = bulk.iter().position(|byte| *byte == b'\n').map_or(0, |at| at + 1);
    out.extend_from_slice(bulk[start..].trim_ascii_end());
}
