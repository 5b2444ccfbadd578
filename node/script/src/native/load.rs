//! The only way from a user's text to Lua's parser. See the parent module for the safety rules.

use super::{State, abort, bytes_at, push_bytes, spend};
use crate::budget::{self, CHECK_INTERVAL, Reason};
use crate::error::SyntaxError;
use mlua::{Function, Lua, LuaString, Result, ffi};
use std::ffi::{c_char, c_int, c_void};

/// The parser can take quadratic time, so it gets its input in pieces with a check of the limits before each.
const PIECE_BYTES: usize = 512;
/// Lua takes a chunk that starts with this byte for bytecode, which it does not verify reliably.
const BYTECODE_MARK: u8 = 0x1b;

/// Compiles source text. The inner error is a syntax error.
pub(crate) fn compile(
    lua: &Lua,
    text: &[u8],
    name: &str,
) -> Result<std::result::Result<Function, SyntaxError>> {
    // SAFETY: `exec_raw` protects the call, and the name stays on the stack until `load` returns.
    let (_, function, error): (LuaString, Option<Function>, Option<LuaString>) = unsafe {
        lua.exec_raw((), |state| {
            push_bytes(state, name.as_bytes());
            load(state, text, ffi::lua_tostring(state, -1));
        })?
    };
    Ok(function.ok_or_else(|| SyntaxError(error.map(|text| text.to_string_lossy()).unwrap_or_default())))
}

pub(super) unsafe extern "C-unwind" fn loadstring(state: State) -> c_int {
    unsafe {
        let text = bytes_at(state, 1);
        // Lua strings end with a zero byte.
        load(state, text, ffi::luaL_optlstring(state, 2, text.as_ptr().cast(), std::ptr::null_mut()))
    }
}

/// Pushes the function, or nil and a message, and returns the number of values.
unsafe fn load(state: State, text: &[u8], name: *const c_char) -> c_int {
    unsafe {
        // CVE-2025-49844: the parser interns the name without protecting it from the collector. This pushes the same
        // object. The caller's string would not do: it is a different one if it contains a zero byte.
        ffi::lua_pushstring(state, name);
        let mut input = Input { rest: text, pad: text.first() == Some(&BYTECODE_MARK) };
        let status = ffi::lua_load(state, read, (&raw mut input).cast(), name);
        ffi::lua_remove(state, -2);
        // If the script was stopped, the parser has seen only part of the text.
        spend(state, 0);
        match status {
            ffi::LUA_OK => 1,
            ffi::LUA_ERRMEM => abort(state, budget::stop(Reason::HEAP)),
            _ => {
                ffi::lua_pushnil(state);
                ffi::lua_insert(state, -2);
                2
            }
        }
    }
}

struct Input<'a> {
    rest: &'a [u8],
    /// Start with a space, which turns bytecode into a syntax error.
    pad: bool,
}

unsafe extern "C-unwind" fn read(_: State, input: *mut c_void, len: *mut usize) -> *const c_char {
    // SAFETY: `load` passed its `Input`, and Lua passes a valid place for the length.
    let (input, len) = unsafe { (&mut *input.cast::<Input<'_>>(), &mut *len) };
    let piece: &[u8] = if std::mem::take(&mut input.pad) {
        b" "
    } else if budget::spend(CHECK_INTERVAL).is_ok() {
        input.rest.split_off(..input.rest.len().min(PIECE_BYTES)).unwrap_or_default()
    } else {
        b""
    };
    *len = piece.len();
    piece.as_ptr().cast()
}
