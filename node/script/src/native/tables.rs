//! `unpack` and the `table` library. See the parent module for the safety rules.

use super::{State, abort, call_upvalue, enforce, int_or, original, raise, spend, string_len};
use crate::budget::{self, Reason, STEP};
use mlua::ffi;
use std::ffi::c_int;

/// `LUAI_MAXCSTACK`: arguments and results of one C function. Redis has the same limit.
pub(super) const STACK_SLOTS_MAX: i64 = 8000;
/// Work of moving one element.
const MOVE_WORK: usize = 4;

pub(super) unsafe extern "C-unwind" fn unpack(state: State) -> c_int {
    unsafe {
        let len = table_len(state);
        push_range(state, 1, int_or(state, 2, 1), int_or(state, 3, len))
    }
}

/// Pushes `table[first..=last]` and returns the number of values.
pub(super) unsafe fn push_range(state: State, table: c_int, first: c_int, last: c_int) -> c_int {
    // CVE-2025-46817: this overflows in an `int`.
    let count = (i64::from(last) - i64::from(first) + 1).max(0);
    unsafe {
        if count + i64::from(ffi::lua_gettop(state)) > STACK_SLOTS_MAX {
            raise(state, "too many results to unpack");
        }
        if ffi::lua_checkstack(state, count as c_int) == 0 {
            abort(state, budget::stop(Reason::HEAP));
        }
        spend(state, count as usize * MOVE_WORK);
        for index in first..=last {
            ffi::lua_rawgeti_(state, table, index);
        }
    }
    count as c_int
}

/// The heap does not bound this loop: a negative position or a sparse table makes it billions of steps long.
pub(super) unsafe extern "C-unwind" fn insert(state: State) -> c_int {
    unsafe {
        if ffi::lua_gettop(state) != 3 {
            return original(state);
        }
        let len = table_len(state);
        let position = ffi::luaL_checkinteger(state, 2) as c_int;
        for index in (position..len.saturating_add(1)).rev() {
            move_element(state, index, index + 1);
        }
        ffi::lua_rawseti_(state, 1, position);
        0
    }
}

pub(super) unsafe extern "C-unwind" fn remove(state: State) -> c_int {
    unsafe {
        let len = table_len(state);
        let position = int_or(state, 2, len);
        if !(1..=len).contains(&position) {
            return 0;
        }
        ffi::lua_rawgeti_(state, 1, position);
        for index in position..len {
            move_element(state, index + 1, index);
        }
        ffi::lua_pushnil(state);
        ffi::lua_rawseti_(state, 1, len);
        1
    }
}

/// Measures the result before it is built.
pub(super) unsafe extern "C-unwind" fn concat(state: State) -> c_int {
    unsafe {
        let (len, separator) = (table_len(state), string_len(state, 2));
        let mut total = 0;
        for index in int_or(state, 3, 1)..=int_or(state, 4, len) {
            ffi::lua_rawgeti_(state, 1, index);
            let valid = ffi::lua_isstring(state, -1) != 0;
            let bytes = string_len(state, -1) + separator;
            ffi::lua_pop(state, 1);
            if !valid {
                break;
            }
            enforce(state, budget::grow(total, bytes));
            total += bytes;
        }
        original(state)
    }
}

/// Lua's own algorithm, so equal elements end up in the same order as in Redis, with every comparison charged.
pub(super) unsafe extern "C-unwind" fn sort(state: State) -> c_int {
    unsafe {
        table_len(state);
        if ffi::lua_type(state, 2) > ffi::LUA_TNIL {
            return with_callback(state);
        }
        ffi::lua_settop(state, 1);
        ffi::lua_pushcfunction(state, less_than);
        original(state)
    }
}

/// For functions that call their second argument in a loop. The instruction hook sees only callbacks written in Lua.
pub(super) unsafe extern "C-unwind" fn with_callback(state: State) -> c_int {
    unsafe {
        if ffi::lua_iscfunction(state, 2) != 0 {
            ffi::lua_settop(state, 2);
            ffi::lua_pushcclosure(state, charged_callback, 1);
        }
        original(state)
    }
}

unsafe extern "C-unwind" fn charged_callback(state: State) -> c_int {
    unsafe {
        spend(state, 2 * STEP);
        call_upvalue(state)
    }
}

unsafe extern "C-unwind" fn less_than(state: State) -> c_int {
    unsafe {
        spend(state, STEP + string_len(state, 1).min(string_len(state, 2)) / 256);
        ffi::lua_pushboolean(state, ffi::lua_lessthan(state, 1, 2));
        1
    }
}

unsafe fn move_element(state: State, from: c_int, to: c_int) {
    unsafe {
        spend(state, MOVE_WORK);
        ffi::lua_rawgeti_(state, 1, from);
        ffi::lua_rawseti_(state, 1, to);
    }
}

/// Length of the first argument; raises an error unless it is a table.
unsafe fn table_len(state: State) -> c_int {
    unsafe {
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        ffi::lua_objlen(state, 1) as c_int
    }
}
