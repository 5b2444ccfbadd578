//! `cmsgpack`: values to MessagePack and back.

use super::{add_variadic, bad_argument, number, string, whole};
use crate::budget::{self, Reason, STEP};
use crate::tape::{self, Tape, Token};
use crate::values::Values;
use mlua::{Error, LightUserData, Lua, Result, Table, Value};

/// Tables that are nested deeper are encoded as nil.
const DEPTH_MAX: usize = 16;
/// Input that is nested deeper is rejected.
const READ_DEPTH_MAX: usize = 100;

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let cmsgpack = lua.create_table()?;
    let pack = |lua: &Lua, args: Values| {
        if args.len() == 0 {
            return Err(bad_argument(0, "pack", "MessagePack pack needs input."));
        }
        let mut out = Vec::new();
        args.try_for_each(|value| write(value, 0, &mut out))?;
        lua.create_string(out)
    };
    add_variadic(lua, &cmsgpack, "pack", pack)?;
    let unpack = |lua: &Lua, args: Values| {
        let text = string(lua, &args, 1, "unpack")?;
        tape::record(|tape| read_some(tape, &text, usize::MAX).map(drop))
    };
    add_variadic(lua, &cmsgpack, "unpack", unpack)?;
    let unpack_one = |lua: &Lua, args: Values| {
        let text = string(lua, &args, 1, "unpack_one")?;
        let from = if args.len() > 1 { number(lua, &args, 2, "unpack_one")? } else { 0.0 };
        part(&text, 1.0, from)
    };
    add_variadic(lua, &cmsgpack, "unpack_one", unpack_one)?;
    let unpack_limit = |lua: &Lua, args: Values| {
        let text = string(lua, &args, 1, "unpack_limit")?;
        let limit = number(lua, &args, 2, "unpack_limit")?;
        let from = if args.len() > 2 { number(lua, &args, 3, "unpack_limit")? } else { 0.0 };
        part(&text, limit, from)
    };
    add_variadic(lua, &cmsgpack, "unpack_limit", unpack_limit)?;
    for (name, text) in [
        ("_NAME", "cmsgpack"),
        ("_VERSION", "lua-cmsgpack 0.4.0"),
        ("_COPYRIGHT", "Copyright (C) 2012, Redis Ltd."),
        ("_DESCRIPTION", "MessagePack C implementation for Lua"),
    ] {
        cmsgpack.raw_set(name, text)?;
    }
    Ok(cmsgpack)
}

fn write(value: &Value, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    budget::grow(out.len(), 1)?;
    match value {
        Value::Boolean(yes) => out.push(if *yes { 0xc3 } else { 0xc2 }),
        Value::String(text) => {
            let text = text.as_bytes();
            budget::grow(out.len(), text.len())?;
            head(text.len(), (0xa0, 31), Some(0xd9), 0xda, out);
            out.extend_from_slice(&text);
        }
        Value::Integer(_) | Value::Number(_) => write_number(value, out),
        Value::Table(_) if depth == DEPTH_MAX => out.push(0xc0),
        Value::Table(table) => return write_table(table, depth, out),
        _ => out.push(0xc0),
    }
    Ok(())
}

/// Writes a length: in the type byte if it fits, and otherwise in the following 1, 2 or 4 bytes.
fn head(len: usize, (fixed, max): (u8, usize), one_byte: Option<u8>, two_bytes: u8, out: &mut Vec<u8>) {
    match (len, one_byte) {
        (len, _) if len <= max => out.push(fixed | len as u8),
        (0..=0xff, Some(kind)) => out.extend([kind, len as u8]),
        (0..=0xffff, _) => {
            out.push(two_bytes);
            out.extend((len as u16).to_be_bytes());
        }
        _ => {
            out.push(two_bytes + 1);
            out.extend((len as u32).to_be_bytes());
        }
    }
}

fn write_number(value: &Value, out: &mut Vec<u8>) {
    let mut with = |kind: u8, bytes: &[u8]| {
        out.push(kind);
        out.extend_from_slice(bytes);
    };
    match (whole(value), value) {
        (Some(n @ -32..=0x7f), _) => out.push(n as u8),
        (Some(n @ 0..), _) => match n {
            0..=0xff => with(0xcc, &[n as u8]),
            0x100..=0xffff => with(0xcd, &(n as u16).to_be_bytes()),
            0x1_0000..=0xffff_ffff => with(0xce, &(n as u32).to_be_bytes()),
            _ => with(0xcf, &n.to_be_bytes()),
        },
        (Some(n), _) if i8::try_from(n).is_ok() => with(0xd0, &[n as u8]),
        (Some(n), _) if i16::try_from(n).is_ok() => with(0xd1, &(n as i16).to_be_bytes()),
        (Some(n), _) if i32::try_from(n).is_ok() => with(0xd2, &(n as i32).to_be_bytes()),
        (Some(n), _) => with(0xd3, &n.to_be_bytes()),
        (None, Value::Number(n)) if f64::from(*n as f32) == *n => with(0xca, &(*n as f32).to_be_bytes()),
        (None, Value::Number(n)) => with(0xcb, &n.to_be_bytes()),
        (None, _) => out.push(0xc0),
    }
}

fn write_table(table: &Table, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    let (mut count, mut last, mut places) = (0, 0, true);
    table.for_each(|key: Value, _: Value| {
        count += 1;
        budget::spend(STEP)?;
        match whole(&key) {
            Some(at @ 1..) => last = last.max(at as usize),
            _ => places = false,
        }
        Ok(())
    })?;
    if places && last == count {
        head(count, (0x90, 15), None, 0xdc, out);
        return (1..=count).try_for_each(|at| write(&table.raw_get(at)?, depth + 1, out));
    }
    head(count, (0x80, 15), None, 0xde, out);
    table.for_each(|key: Value, value: Value| {
        write(&key, depth + 1, out)?;
        write(&value, depth + 1, out)
    })
}

/// Decodes up to `limit` values. They are preceded by the offset to continue from, which is -1 at the end.
fn part(text: &[u8], limit: f64, from: f64) -> Result<LightUserData> {
    let (limit, from) = (limit as i64, from as i64);
    let (Ok(most), Ok(start)) = (usize::try_from(limit), usize::try_from(from)) else {
        let len = text.len();
        return Err(Error::runtime(format!(
            "Invalid request to unpack with offset of {from} and limit of {len}."
        )));
    };
    if start > text.len() {
        let len = text.len();
        return Err(Error::runtime(format!("Start offset {from} greater than input length {len}.")));
    }
    tape::record(|tape| {
        tape.push(Token::Number(-1.0))?;
        if let left @ 1.. = read_some(tape, &text[start..], most)? {
            tape.tokens[0] = Token::Number((text.len() - left) as f64);
        }
        Ok(())
    })
}

/// Decodes up to `most` values, and returns the number of bytes after them.
fn read_some(tape: &mut Tape, mut rest: &[u8], mut most: usize) -> Result<usize> {
    while !rest.is_empty() && most > 0 {
        read(tape, &mut rest, 0)?;
        most -= 1;
    }
    Ok(rest.len())
}

fn take<'a>(rest: &mut &'a [u8], len: usize) -> Result<&'a [u8]> {
    let (taken, left) =
        rest.split_at_checked(len).ok_or_else(|| Error::runtime("Missing bytes in input."))?;
    *rest = left;
    Ok(taken)
}

fn unsigned(rest: &mut &[u8], bytes: usize) -> Result<u64> {
    Ok(take(rest, bytes)?.iter().fold(0, |all, byte| all << 8 | u64::from(*byte)))
}

fn read(tape: &mut Tape, rest: &mut &[u8], depth: usize) -> Result<()> {
    if depth > READ_DEPTH_MAX {
        return Err(budget::stop(Reason::NESTING).into());
    }
    budget::spend(STEP)?;
    let token = read_token(rest)?;
    let nested = match token {
        Token::String { len } => return Ok(tape.string(take(rest, len)?)?),
        Token::Array { len, .. } => u64::from(len),
        Token::Map { pairs } => 2 * u64::from(pairs),
        Token::Nil | Token::Boolean(_) | Token::Number(_) => 0,
    };
    tape.push(token)?;
    (0..nested).try_for_each(|_| read(tape, rest, depth + 1))
}

fn read_token(rest: &mut &[u8]) -> Result<Token> {
    let kind = take(rest, 1)?[0];
    Ok(match kind {
        0..=0x7f => Token::Number(kind.into()),
        0xe0.. => Token::Number((kind as i8).into()),
        0xc0 => Token::Nil,
        0xc2 | 0xc3 => Token::Boolean(kind == 0xc3),
        0xcc..=0xcf => Token::Number(unsigned(rest, 1 << (kind - 0xcc))? as f64),
        0xd0..=0xd3 => {
            let bytes = 1 << (kind - 0xd0);
            let unused = 64 - 8 * bytes as u32;
            Token::Number(((unsigned(rest, bytes)? << unused) as i64 >> unused) as f64)
        }
        0xca => Token::Number(f32::from_bits(unsigned(rest, 4)? as u32).into()),
        0xcb => Token::Number(f64::from_bits(unsigned(rest, 8)?)),
        0xa0..=0xbf => Token::String { len: usize::from(kind & 31) },
        0xd9..=0xdb => Token::String { len: unsigned(rest, 1 << (kind - 0xd9))? as usize },
        0x90..=0x9f => Token::Array { len: u32::from(kind & 15), capacity: 0 },
        0xdc | 0xdd => Token::Array { len: unsigned(rest, 2 << (kind - 0xdc))? as u32, capacity: 0 },
        0x80..=0x8f => Token::Map { pairs: u32::from(kind & 15) },
        0xde | 0xdf => Token::Map { pairs: unsigned(rest, 2 << (kind - 0xde))? as u32 },
        _ => return Err(Error::runtime("Bad data format in input.")),
    })
}
