//! The steps that every script takes, without mlua's reference stack. See the parent module for the safety rules.

use super::replies::small_reply;
use super::{State, call_packed, call_upvalue, push_bytes, string_at};
use crate::budget;
use crate::convert::write_number;
use bytes::Bytes;
use mlua::{Function, Lua, Result, Value, ffi};
use std::cell::RefCell;
use std::ffi::c_int;
use weir_stream::Reply;

/// Longer argument lists take the general path, which charges for them as it copies.
const ARGUMENTS_MAX: c_int = 64;
const ARGUMENT_BYTES_MAX: usize = 16 << 10;

/// The arguments of a command, end to end, and where each ends.
#[derive(Default)]
struct Copied {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

thread_local! {
    static COPIED: RefCell<Copied> = RefCell::default();
}

/// Wraps `redis.call` or `redis.pcall`. `function` gets no arguments if [`take_arguments`] has them.
pub(crate) fn command(lua: &Lua, function: Function) -> Result<Function> {
    super::wrap(lua, function, copy_arguments)
}

/// The arguments of the current call, in one allocation.
pub(crate) fn take_arguments() -> Option<Vec<Bytes>> {
    COPIED.with_borrow_mut(|Copied { bytes, ends }| {
        ends.first()?;
        let (all, mut start) = (Bytes::copy_from_slice(bytes), 0);
        Some(ends.drain(..).map(|end| all.slice(std::mem::replace(&mut start, end)..end)).collect())
    })
}

unsafe extern "C-unwind" fn copy_arguments(state: State) -> c_int {
    // SAFETY: reading a string or a number raises no error, so the borrow is not skipped by a `longjmp`.
    let copy = |Copied { bytes, ends }: &mut Copied| unsafe {
        let count = ffi::lua_gettop(state);
        bytes.clear();
        ends.clear();
        let copied = count <= ARGUMENTS_MAX
            && (1..=count).all(|index| {
                match ffi::lua_type(state, index) {
                    ffi::LUA_TSTRING => match string_at(state, index) {
                        string if bytes.len() + string.len() <= ARGUMENT_BYTES_MAX => {
                            bytes.extend_from_slice(string)
                        }
                        _ => return false,
                    },
                    ffi::LUA_TNUMBER => write_number(ffi::lua_tonumber(state, index), bytes),
                    _ => return false,
                }
                ends.push(bytes.len());
                true
            });
        if !copied {
            ends.clear();
        }
        copied
    };
    unsafe {
        if !COPIED.with_borrow_mut(copy) {
            return call_packed(state);
        }
        ffi::lua_settop(state, 0);
        call_upvalue(state)
    }
}

/// How a script has ended.
pub(crate) enum Ending {
    /// It has returned a small value, which is already converted.
    Replied(Reply),
    Returned(Value),
    Raised(Value),
}

/// Calls `entry(script, keys, args)`, with the two lists as tables. The caller has charged for them.
pub(crate) fn run(lua: &Lua, entry: &Function, script: &Function, lists: [&[Bytes]; 2]) -> Result<Ending> {
    let mut small = None;
    // SAFETY: `exec_raw` has pushed both functions, protects the call, and returns what is left on the stack.
    let (fine, value) = unsafe {
        lua.exec_raw((entry, script), |state| {
            for list in lists {
                ffi::lua_createtable(state, list.len() as c_int, 0);
                for (index, string) in (1..).zip(list) {
                    push_bytes(state, string);
                    ffi::lua_rawseti_(state, -2, index);
                }
            }
            ffi::lua_call(state, 3, 2);
            if ffi::lua_toboolean(state, -2) != 0 {
                small = small_reply(state);
            }
        })
    }?;
    Ok(match small {
        Some((reply, bytes)) => {
            budget::retain(bytes)?;
            Ending::Replied(reply)
        }
        None if fine => Ending::Returned(value),
        None => Ending::Raised(value),
    })
}

/// Whether every table in the list that is the first argument is empty.
pub(super) unsafe extern "C-unwind" fn all_empty(state: State) -> c_int {
    unsafe {
        let is_empty = |index| {
            ffi::lua_settop(state, 1);
            ffi::lua_rawgeti_(state, 1, index);
            ffi::lua_pushnil(state);
            ffi::lua_next(state, 2) == 0
        };
        let empty = (1..=ffi::lua_objlen(state, 1) as c_int).all(is_empty);
        ffi::lua_pushboolean(state, empty.into());
    }
    1
}
