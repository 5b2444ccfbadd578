//! The bit commands.

use super::*;
use weir_stream::{
    BitEdit, BitField, BitOperation, BitQuery, BitRange, Command, FieldAction, Overflow, Query,
};

const BAD_OFFSET: &str = "ERR bit offset is not an integer or out of range";
const BAD_BIT: &str = "ERR bit is not an integer or out of range";
const BAD_TYPE: &str =
    "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.";

fn edit(keys: &[Bytes], edit: BitEdit) -> Parsed {
    Ok(Request::write(Command::EditBits { keys: keys.to_vec(), edit }))
}

fn read(args: &[Bytes], query: BitQuery) -> Parsed {
    Ok(Request::read(Query::Bits { key: args[1].clone(), query }))
}

/// An offset in units of `unit_bits`. 32 bits address the longest string.
fn offset(arg: &[u8], unit_bits: u8) -> Parsed<u32> {
    let offset = int_or(arg, BAD_OFFSET)?.checked_mul(unit_bits.into());
    offset.and_then(|offset| offset.try_into().ok()).ok_or_else(|| Refused::from(BAD_OFFSET))
}

fn bit(number: i64, otherwise: &'static str) -> Parsed<bool> {
    bool::try_from(number).map_err(|_| Refused::from(otherwise))
}

/// Returns the value that `choices` gives for the keyword `arg`, or the error `otherwise`.
fn choose<T: Copy>(arg: &[u8], choices: &[(&str, T)], otherwise: &'static str) -> Parsed<T> {
    let found = choices.iter().find(|(word, _)| is(arg, word));
    found.map(|(_, value)| *value).ok_or_else(|| Refused::from(otherwise))
}

fn in_bits(unit: Option<&Bytes>) -> Parsed<bool> {
    unit.map_or(Ok(false), |unit| choose(unit, &[("BYTE", false), ("BIT", true)], SYNTAX))
}

pub(crate) fn setbit(args: &[Bytes]) -> Parsed {
    let offset = offset(&args[2], 1)?;
    edit(&args[1..2], BitEdit::Set { offset, bit: bit(int_or(&args[3], BAD_BIT)?, BAD_BIT)? })
}

pub(crate) fn getbit(args: &[Bytes]) -> Parsed {
    read(args, BitQuery::Get { offset: offset(&args[2], 1)? })
}

pub(crate) fn bitcount(args: &[Bytes]) -> Parsed {
    let range = match &args[2..] {
        [] => BitRange::default(),
        [start, end] | [start, end, _] => {
            BitRange { start: int(start)?, end: Some(int(end)?), in_bits: in_bits(args.get(4))? }
        }
        _ => return Err(Refused::from(SYNTAX)),
    };
    read(args, BitQuery::Count(range))
}

pub(crate) fn bitpos(args: &[Bytes]) -> Parsed {
    let bit = bit(int(&args[2])?, "ERR The bit argument must be 1 or 0.")?;
    if args.len() > 6 {
        return Err(Refused::from(SYNTAX));
    }
    let number = |at: usize| args.get(at).map(|arg| int(arg)).transpose();
    let range = BitRange { start: number(3)?.unwrap_or(0), in_bits: in_bits(args.get(5))?, end: number(4)? };
    read(args, BitQuery::Position { bit, range })
}

pub(crate) fn bitop(args: &[Bytes]) -> Parsed {
    use BitOperation::{And, AndOr, Diff, Diff1, Not, One, Or, Xor};
    let operations = [
        ("AND", And),
        ("OR", Or),
        ("XOR", Xor),
        ("NOT", Not),
        ("DIFF", Diff),
        ("DIFF1", Diff1),
        ("ANDOR", AndOr),
        ("ONE", One),
    ];
    match (choose(&args[1], &operations, SYNTAX)?, args.len() - 3) {
        (Not, 2..) => Err(Refused::from("ERR BITOP NOT must be called with a single source key.")),
        (Diff | Diff1 | AndOr, 1) => Err(Refused::from(format!(
            "ERR BITOP {} must be called with at least two source keys.",
            text(&args[1]).to_ascii_uppercase()
        ))),
        (operation, _) => edit(&args[2..], BitEdit::Combine(operation)),
    }
}

pub(crate) fn bitfield(args: &[Bytes]) -> Parsed {
    let fields = fields(&args[2..])?;
    match reads_only(&fields) {
        Some(query) => read(args, query),
        None => edit(&args[1..2], BitEdit::Fields(fields)),
    }
}

pub(crate) fn bitfield_ro(args: &[Bytes]) -> Parsed {
    let query = reads_only(&fields(&args[2..])?);
    read(args, query.ok_or_else(|| Refused::from("ERR BITFIELD_RO only supports the GET subcommand"))?)
}

fn reads_only(fields: &[(BitField, FieldAction)]) -> Option<BitQuery> {
    let read = |(field, action): &(BitField, FieldAction)| (*action == FieldAction::Get).then_some(*field);
    fields.iter().map(read).collect::<Option<_>>().map(BitQuery::Fields)
}

fn fields(mut args: &[Bytes]) -> Parsed<Vec<(BitField, FieldAction)>> {
    let (mut fields, mut overflow) = (Vec::new(), Overflow::Wrap);
    loop {
        args = match args {
            [] => return Ok(fields),
            [word, kind, at, rest @ ..] if is(word, "GET") => {
                fields.push((field(kind, at)?, FieldAction::Get));
                rest
            }
            [word, kind, at, value, rest @ ..] if is(word, "SET") => {
                fields.push((field(kind, at)?, FieldAction::Set(int(value)?, overflow)));
                rest
            }
            [word, kind, at, by, rest @ ..] if is(word, "INCRBY") => {
                fields.push((field(kind, at)?, FieldAction::Increment(int(by)?, overflow)));
                rest
            }
            [word, mode, rest @ ..] if is(word, "OVERFLOW") => {
                let modes = [("WRAP", Overflow::Wrap), ("SAT", Overflow::Saturate), ("FAIL", Overflow::Fail)];
                overflow = choose(mode, &modes, "ERR Invalid OVERFLOW type specified")?;
                rest
            }
            _ => return Err(Refused::from(SYNTAX)),
        };
    }
}

/// A type such as `i16` or `u8`, and an offset in bits or, after `#`, in fields of that type.
fn field(kind: &[u8], at: &[u8]) -> Parsed<BitField> {
    let (signed, width) = match kind.split_first().map(|(sign, width)| (sign, weir_resp::parse_i64(width))) {
        Some((b'i', Some(width @ 1..=64))) => (true, width as u8),
        Some((b'u', Some(width @ 1..=63))) => (false, width as u8),
        _ => return Err(Refused::from(BAD_TYPE)),
    };
    let offset = at.strip_prefix(b"#").map_or_else(|| offset(at, 1), |index| offset(index, width))?;
    Ok(BitField { offset, width, signed })
}
