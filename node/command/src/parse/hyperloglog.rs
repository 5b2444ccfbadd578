//! PFADD, PFCOUNT and PFMERGE.

use super::*;
use weir_stream::{Command, HyperLogLogEdit, Query};

pub(crate) fn pfadd(args: &[Bytes]) -> Parsed {
    let edit = HyperLogLogEdit::Add(args[2..].to_vec());
    Ok(Request::write(Command::EditHyperLogLog { keys: args[1..2].to_vec(), edit }))
}

pub(crate) fn pfcount(args: &[Bytes]) -> Parsed {
    Ok(Request::read(Query::Cardinality { keys: args[1..].to_vec() }))
}

pub(crate) fn pfmerge(args: &[Bytes]) -> Parsed {
    Ok(Request::write(Command::EditHyperLogLog { keys: args[1..].to_vec(), edit: HyperLogLogEdit::Merge }))
}
