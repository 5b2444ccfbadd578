//! Converts the usual results of scripts without mlua's reference stack. [`crate::convert::from_lua`] handles the
//! others. See the parent module for the safety rules.

use super::{State, string_at};
use crate::convert::truncated;
use bytes::Bytes;
use mlua::ffi;
use weir_stream::Reply;

/// A larger reply is charged to the budget while it is built.
const BYTES_MAX: usize = 8 << 10;
/// Each level takes two of the free stack slots.
const DEPTH_MAX: usize = 4;

/// Converts the top of the stack if it is small, and consists of strings, numbers and arrays. Also returns the memory
/// that the reply takes.
pub(super) unsafe fn small_reply(state: State) -> Option<(Reply, usize)> {
    unsafe {
        let (top, mut bytes) = (ffi::lua_gettop(state), 0);
        let reply = convert(state, 0, &mut bytes);
        ffi::lua_settop(state, top);
        Some((reply?, bytes))
    }
}

/// May leave values on the stack if it returns `None`.
unsafe fn convert(state: State, depth: usize, bytes: &mut usize) -> Option<Reply> {
    let mut count = |more: usize| {
        *bytes += more;
        (*bytes <= BYTES_MAX).then_some(())
    };
    count(size_of::<Reply>())?;
    // SAFETY: none of these calls allocates in Lua or raises an error, so no `longjmp` skips a destructor.
    unsafe {
        match ffi::lua_type(state, -1) {
            ffi::LUA_TNUMBER => Some(Reply::Int(truncated(ffi::lua_tonumber(state, -1)))),
            ffi::LUA_TSTRING => {
                let string = string_at(state, -1);
                count(string.len()).map(|()| Reply::Bulk(Bytes::copy_from_slice(string)))
            }
            ffi::LUA_TTABLE if depth < DEPTH_MAX => {
                let mut items = Vec::new();
                ffi::lua_pushnil(state);
                while ffi::lua_next(state, -2) != 0 {
                    let is_next_index = ffi::lua_type(state, -2) == ffi::LUA_TNUMBER
                        && ffi::lua_tonumber(state, -2) == (items.len() + 1) as f64;
                    if !is_next_index {
                        return None;
                    }
                    items.push(convert(state, depth + 1, bytes)?);
                    ffi::lua_pop(state, 1);
                }
                Some(Reply::Array(items))
            }
            _ => None,
        }
    }
}
