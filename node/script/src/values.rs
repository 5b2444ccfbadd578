//! Lists of Lua values of any length.
//!
//! Every string or table that Rust holds takes one of about 8,000 slots on mlua's reference stack. Never collect a
//! script's values into a `Vec`: handle them one at a time, or use [`Values`].

use crate::budget::{self, STEP};
use mlua::{FromLuaMulti, IntoLuaMulti, LightUserData, Lua, MultiValue, Result, Table, Value};
use std::ffi::c_void;

/// Longer lists are kept in a Lua table.
pub(crate) const INLINE_MAX: usize = 256;

/// Marks an argument or result list as `(marker, table, length)`. Scripts cannot create this light userdata.
pub(crate) const PACKED: *mut c_void = std::ptr::without_provenance_mut(1);

/// A list of values. A function that takes or returns one must be wrapped by [`crate::native::variadic`].
pub(crate) enum Values {
    Inline(MultiValue),
    Packed(Table, usize),
}

impl Values {
    pub(crate) fn new() -> Values {
        Values::Inline(MultiValue::new())
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Values::Inline(values) => values.len(),
            Values::Packed(_, len) => *len,
        }
    }

    /// The value at `index`, counted from 0.
    pub(crate) fn get(&self, index: usize) -> Result<Option<Value>> {
        match self {
            Values::Inline(values) => Ok(values.get(index).cloned()),
            Values::Packed(table, len) => (index < *len).then(|| table.raw_get(index + 1)).transpose(),
        }
    }

    pub(crate) fn try_for_each(&self, mut visit: impl FnMut(&Value) -> Result<()>) -> Result<()> {
        match self {
            Values::Inline(values) => values.iter().try_for_each(visit),
            Values::Packed(table, len) => (1..=*len).try_for_each(|at| visit(&table.raw_get(at)?)),
        }
    }

    pub(crate) fn push(&mut self, lua: &Lua, value: Value) -> Result<()> {
        budget::spend(STEP)?;
        match self {
            Values::Inline(values) => {
                values.push_back(value);
                if values.len() > INLINE_MAX {
                    *self = Values::Packed(lua.create_sequence_from(std::mem::take(values))?, INLINE_MAX + 1);
                }
                Ok(())
            }
            Values::Packed(table, len) => {
                *len += 1;
                table.raw_set(*len, value)
            }
        }
    }

    pub(crate) fn pop(&mut self) -> Result<Option<Value>> {
        match self {
            Values::Inline(values) => Ok(values.pop_back()),
            Values::Packed(_, 0) => Ok(None),
            Values::Packed(table, len) => {
                *len -= 1;
                table.raw_get(*len + 1).map(Some)
            }
        }
    }
}

impl FromLuaMulti for Values {
    fn from_lua_multi(values: MultiValue, lua: &Lua) -> Result<Values> {
        if !matches!(values.front(), Some(Value::LightUserData(first)) if first.0 == PACKED) {
            return Ok(Values::Inline(values));
        }
        let (_, table, len) = <(Value, Table, usize)>::from_lua_multi(values, lua)?;
        Ok(Values::Packed(table, len))
    }
}

impl IntoLuaMulti for Values {
    fn into_lua_multi(self, lua: &Lua) -> Result<MultiValue> {
        match self {
            Values::Inline(values) => Ok(values),
            Values::Packed(table, len) => (LightUserData(PACKED), table, len).into_lua_multi(lua),
        }
    }
}
