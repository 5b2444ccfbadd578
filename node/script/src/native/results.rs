//! Builds the Lua values that a [`Tape`] describes. See the parent module for the safety rules.

use super::tables::STACK_SLOTS_MAX;
use super::{State, abort, check_limits, push_bytes, raise};
use crate::budget::{self, Reason};
use crate::tape::{self, TAPE, Tape, Token};
use mlua::ffi;
use std::ffi::c_int;

/// The script's limits are checked once per this many values.
const CHECK_EVERY: usize = 1024;
/// The stack slots that results leave free.
const RESERVED_SLOTS: i64 = 3;

/// The rest of a tape.
struct Cursor<'a> {
    tokens: &'a [Token],
    bytes: &'a [u8],
}

/// Replaces the stack with the values on this thread's tape, and returns their number.
pub(super) unsafe fn push_tape(state: State) -> c_int {
    // SAFETY: a `longjmp` would skip the end of a checked borrow. Nothing changes the tape meanwhile, because building
    // values runs no code of the script, and the collector's finalizers do not use the tape.
    unsafe {
        let Tape { tokens, bytes } = &*TAPE.with(|tape| tape.as_ptr());
        let mut cursor = Cursor { tokens, bytes };
        ffi::lua_settop(state, 0);
        while !cursor.tokens.is_empty() {
            if i64::from(ffi::lua_gettop(state)) + RESERVED_SLOTS >= STACK_SLOTS_MAX {
                // The error needs free slots.
                ffi::lua_settop(state, 0);
                raise(state, "too many results to unpack");
            }
            cursor.push_value(state);
        }
        tape::clear();
        ffi::lua_gettop(state)
    }
}

impl Cursor<'_> {
    /// The writers of a tape limit its nesting, and so this recursion.
    unsafe fn push_value(&mut self, state: State) {
        unsafe {
            if ffi::lua_checkstack(state, 2) == 0 {
                ffi::lua_settop(state, 0);
                abort(state, budget::stop(Reason::NESTING));
            }
            if self.tokens.len().is_multiple_of(CHECK_EVERY) {
                check_limits(state);
            }
            match *self.tokens.split_off_first().unwrap_or(&Token::Nil) {
                Token::Nil => ffi::lua_pushnil(state),
                Token::Boolean(yes) => ffi::lua_pushboolean(state, yes.into()),
                Token::Number(number) => ffi::lua_pushnumber(state, number),
                Token::String { len } => push_bytes(state, self.bytes.split_off(..len).unwrap_or_default()),
                Token::Array { len, capacity } => {
                    ffi::lua_createtable(state, capacity as c_int, 0);
                    for index in 1..=len {
                        self.push_value(state);
                        ffi::lua_rawseti_(state, -2, index as c_int);
                    }
                }
                Token::Map { pairs } => {
                    // The table grows as in Redis, so that it has the same order of iteration.
                    ffi::lua_createtable(state, 0, 0);
                    for _ in 0..pairs {
                        self.push_value(state);
                        self.push_value(state);
                        ffi::lua_rawset(state, -3);
                    }
                }
            }
        }
    }
}
