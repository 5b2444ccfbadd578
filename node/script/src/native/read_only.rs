//! Lets `next`, `pairs` and `rawget` see the contents of a read-only table. See the parent module for the safety rules.
//!
//! `prelude.lua` shows such a table as an empty proxy, whose hidden metatable has the real table under [`CONTENTS`].
//! These functions must never return the real table.

use super::{State, original};
use mlua::ffi;
use std::ffi::{CStr, c_int};

const CONTENTS: &CStr = c"__weir_contents";

/// For functions that only read the table in their first argument.
pub(super) unsafe extern "C-unwind" fn reader(state: State) -> c_int {
    unsafe {
        if ffi::lua_type(state, 1) == ffi::LUA_TTABLE
            && ffi::luaL_getmetafield_(state, 1, CONTENTS.as_ptr()) != 0
        {
            ffi::lua_replace(state, 1);
        }
        original(state)
    }
}

/// Its upvalue is the guarded `next`.
pub(super) unsafe extern "C-unwind" fn pairs(state: State) -> c_int {
    unsafe {
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        ffi::lua_pushvalue(state, ffi::lua_upvalueindex(1));
        ffi::lua_pushvalue(state, 1);
        ffi::lua_pushnil(state);
    }
    3
}
