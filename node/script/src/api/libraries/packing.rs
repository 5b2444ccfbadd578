//! `struct`: numbers and strings in the layout of C.

use super::{add_variadic, bad_argument, number, string, wrong_type};
use crate::budget::{self, STEP};
use crate::convert::truncated;
use crate::values::Values;
use mlua::{Error, Lua, Result, Table, Value};

/// Largest integer, in bytes.
const SIZE_MAX: usize = 32;

/// One element of a format.
enum Element {
    Pad,
    Integer {
        size: usize,
        signed: bool,
    },
    Float,
    Double,
    /// `c`: this many characters. 0 means the whole string when packing, and the previous number when unpacking.
    Chars(usize),
    /// `s`: a NUL-terminated string.
    Text,
}

/// Walks a format, and knows where in the data it is.
struct Format<'a> {
    rest: &'a [u8],
    function: &'static str,
    little: bool,
    align: usize,
}

impl Format<'_> {
    fn digits(&mut self, otherwise: usize) -> usize {
        let len = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let (digits, rest) = self.rest.split_at(len);
        self.rest = rest;
        let digits = std::str::from_utf8(digits).unwrap_or_default();
        if len == 0 { otherwise } else { digits.parse().unwrap_or(usize::MAX) }
    }

    /// Returns the next element, and the padding that it needs at the offset `at`.
    fn next(&mut self, at: usize) -> Result<Option<(Element, usize)>> {
        loop {
            budget::spend(STEP)?;
            let Some((&option, rest)) = self.rest.split_first() else { return Ok(None) };
            self.rest = rest;
            let integer = |size| Element::Integer { size, signed: option.is_ascii_lowercase() };
            let element = match option {
                b' ' => continue,
                b'<' | b'=' | b'>' => {
                    self.little = option != b'>';
                    continue;
                }
                b'!' => {
                    self.align = self.digits(8);
                    if !self.align.is_power_of_two() {
                        let align = self.align;
                        return Err(Error::runtime(format!("alignment {align} is not a power of 2")));
                    }
                    continue;
                }
                b'x' => Element::Pad,
                b'b' | b'B' => integer(1),
                b'h' | b'H' => integer(2),
                b'l' | b'L' | b'T' => integer(8),
                b'i' | b'I' => {
                    let size = self.digits(4);
                    if size > SIZE_MAX {
                        return Err(Error::runtime(format!(
                            "integral size {size} is larger than limit of {SIZE_MAX}"
                        )));
                    }
                    integer(size)
                }
                b'f' => Element::Float,
                b'd' => Element::Double,
                b'c' => Element::Chars(self.digits(1)),
                b's' => Element::Text,
                other => {
                    let why = format!("invalid format option '{}'", char::from(other));
                    return Err(bad_argument(1, self.function, &why));
                }
            };
            let size = match element {
                Element::Integer { size, .. } => size,
                Element::Float => 4,
                Element::Double => 8,
                _ => 1,
            };
            let align = size.min(self.align).max(1);
            return Ok(Some((element, (align - at % align) % align)));
        }
    }
}

fn format<'a>(text: &'a [u8], function: &'static str) -> Format<'a> {
    Format { rest: text, function, little: true, align: 1 }
}

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let library = lua.create_table()?;
    add_variadic(lua, &library, "pack", |lua, args: Values| pack(lua, &args))?;
    add_variadic(lua, &library, "unpack", |lua, args: Values| unpack(lua, &args))?;
    add_variadic(lua, &library, "size", |lua, args: Values| size(lua, &args))?;
    Ok(library)
}

fn pack(lua: &Lua, args: &Values) -> Result<mlua::LuaString> {
    let text = string(lua, args, 1, "pack")?;
    let mut format = format(&text, "pack");
    let (mut out, mut at) = (Vec::new(), 1);
    while let Some((element, before)) = format.next(out.len())? {
        budget::grow(out.len(), before)?;
        out.resize(out.len() + before, 0);
        if !matches!(element, Element::Pad) {
            at += 1;
        }
        // What is missing counts as nil.
        let missing = || wrong_type(at, "pack", "number", Some(&Value::Nil));
        let number = || if at > args.len() { Err(missing()) } else { number(lua, args, at, "pack") };
        let ordered = |mut bytes: Vec<u8>| {
            if !format.little {
                bytes.reverse();
            }
            bytes
        };
        match element {
            Element::Pad => out.push(0),
            Element::Integer { size, .. } => {
                let number = number()?;
                let whole = if number >= 0.0 && number < u64::MAX as f64 {
                    number as u64
                } else {
                    truncated(number) as u64
                };
                // Wider ones are filled with zeros, as Redis does.
                let mut bytes = whole.to_le_bytes().to_vec();
                bytes.resize(size, 0);
                out.extend(ordered(bytes));
            }
            Element::Float => out.extend(ordered((number()? as f32).to_le_bytes().to_vec())),
            Element::Double => out.extend(ordered(number()?.to_le_bytes().to_vec())),
            Element::Chars(len) => {
                let text = string(lua, args, at, "pack")?;
                let len = if len == 0 { text.len() } else { len };
                let text = text.get(..len).ok_or_else(|| bad_argument(at + 1, "pack", "string too short"))?;
                budget::grow(out.len(), len)?;
                out.extend_from_slice(text);
            }
            Element::Text => {
                let text = string(lua, args, at, "pack")?;
                budget::grow(out.len(), text.len())?;
                out.extend_from_slice(&text);
                out.push(0);
            }
        }
    }
    lua.create_string(out)
}

fn unpack(lua: &Lua, args: &Values) -> Result<Values> {
    let text = string(lua, args, 1, "unpack")?;
    let data = string(lua, args, 2, "unpack")?;
    let from = if args.len() > 2 { number(lua, args, 3, "unpack")? } else { 1.0 };
    if from < 1.0 {
        return Err(bad_argument(3, "unpack", "offset must be 1 or greater"));
    }
    let mut format = format(&text, "unpack");
    let (mut at, mut values) = (from as usize - 1, Values::new());
    let short = || bad_argument(2, "unpack", "data string too short");
    while let Some((element, before)) = format.next(at)? {
        at = at.saturating_add(before);
        let part = |size: usize| data.get(at..at.saturating_add(size)).ok_or_else(short);
        let little = |size: usize| {
            let mut bytes = part(size)?.to_vec();
            if !format.little {
                bytes.reverse();
            }
            bytes.resize(8, 0);
            Ok::<_, Error>(u64::from_le_bytes(bytes.try_into().unwrap_or_default()))
        };
        let (value, size) = match element {
            Element::Pad => {
                part(1)?;
                at += 1;
                continue;
            }
            Element::Integer { size, signed } => {
                let bits = little(size)?;
                let unused = 64 - 8 * size.min(8) as u32;
                let number = match signed {
                    true if unused < 64 => ((bits << unused) as i64 >> unused) as f64,
                    _ => bits as f64,
                };
                (Value::Number(number), size)
            }
            Element::Float => (Value::Number(f32::from_bits(little(4)? as u32).into()), 4),
            Element::Double => (Value::Number(f64::from_bits(little(8)?)), 8),
            Element::Chars(len) => {
                let len = match len {
                    0 => match values.pop()? {
                        Some(Value::Number(len)) => len.max(0.0) as usize,
                        Some(Value::Integer(len)) => len.max(0) as usize,
                        _ => return Err(Error::runtime("format 'c0' needs a previous size")),
                    },
                    len => len,
                };
                (Value::String(lua.create_string(part(len)?)?), len)
            }
            Element::Text => {
                let rest = data.get(at..).ok_or_else(short)?;
                let end = rest.iter().position(|byte| *byte == 0);
                let end = end.ok_or_else(|| Error::runtime("unfinished string in data"))?;
                (Value::String(lua.create_string(&rest[..end])?), end + 1)
            }
        };
        values.push(lua, value)?;
        at += size;
    }
    values.push(lua, Value::Integer(at as i64 + 1))?;
    Ok(values)
}

fn size(lua: &Lua, args: &Values) -> Result<usize> {
    let text = string(lua, args, 1, "size")?;
    let mut format = format(&text, "size");
    let mut size = 0usize;
    while let Some((element, before)) = format.next(size)? {
        let of_its_own = match element {
            Element::Pad => 1,
            Element::Integer { size, .. } => size,
            Element::Float => 4,
            Element::Double => 8,
            Element::Chars(0) => return Err(bad_argument(1, "size", "option 'c0' has no fixed size")),
            Element::Chars(len) => len,
            Element::Text => return Err(bad_argument(1, "size", "option 's' has no fixed size")),
        };
        size = size.saturating_add(before).saturating_add(of_its_own);
    }
    Ok(size)
}
