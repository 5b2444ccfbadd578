//! `bit`: operations on 32 bits.

use super::{add_variadic, number};
use crate::values::Values;
use mlua::{Lua, Result, Table};

type Unary = (&'static str, fn(i32) -> i32);
type Binary = (&'static str, fn(i32, i32) -> i32);
type Shift = (&'static str, fn(i32, u32) -> i32);

/// The lowest 32 bits of the nearest whole number.
fn bits(number: f64) -> i32 {
    // Adding 2^52 + 2^51 rounds to an integer, which ends up in the lowest bits of the mantissa.
    const ONES: f64 = 6_755_399_441_055_744.0;
    (number + ONES).to_bits() as i32
}

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let bit = lua.create_table()?;
    let one: [Unary; 3] = [("tobit", |a| a), ("bnot", |a| !a), ("bswap", i32::swap_bytes)];
    for (name, operation) in one {
        let function = move |lua: &Lua, args: Values| Ok(operation(bits(number(lua, &args, 1, name)?)));
        add_variadic(lua, &bit, name, function)?;
    }
    let many: [Binary; 3] = [("band", |a, b| a & b), ("bor", |a, b| a | b), ("bxor", |a, b| a ^ b)];
    for (name, operation) in many {
        let function = move |lua: &Lua, args: Values| {
            let first = bits(number(lua, &args, 1, name)?);
            (2..=args.len())
                .try_fold(first, |all, at| Ok(operation(all, bits(number(lua, &args, at, name)?))))
        };
        add_variadic(lua, &bit, name, function)?;
    }
    let shifts: [Shift; 5] = [
        ("lshift", |a, by| a << by),
        ("rshift", |a, by| (a as u32 >> by) as i32),
        ("arshift", |a, by| a >> by),
        ("rol", i32::rotate_left),
        ("ror", i32::rotate_right),
    ];
    for (name, operation) in shifts {
        let function = move |lua: &Lua, args: Values| {
            let (value, by) = (number(lua, &args, 1, name)?, number(lua, &args, 2, name)?);
            Ok(operation(bits(value), bits(by) as u32 & 31))
        };
        add_variadic(lua, &bit, name, function)?;
    }
    let tohex = |lua: &Lua, args: Values| {
        let value = bits(number(lua, &args, 1, "tohex")?);
        let digits = if args.len() > 1 { bits(number(lua, &args, 2, "tohex")?) } else { 8 };
        let all = if digits < 0 { format!("{value:08X}") } else { format!("{value:08x}") };
        Ok(all[8 - (digits.unsigned_abs() as usize).min(8)..].to_owned())
    };
    add_variadic(lua, &bit, "tohex", tohex)?;
    Ok(bit)
}
