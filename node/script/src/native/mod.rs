//! Guards around Lua's standard library, written against the C API.
//!
//! They make library calls interruptible and close the interpreter's known defects (`docs/security.md`). mlua's safe
//! API cannot do this: it fails on long argument lists, and changes error values and their positions.
//!
//! # Safety
//!
//! Every `unsafe fn` in this module and its children relies on these rules:
//!
//! * `state` is the running Lua thread, inside a protected call, with `LUA_MINSTACK` (20) free stack slots.
//! * Lua raises errors with `longjmp`, so no value with a destructor is alive across a call of the C API.
//! * A slice of a Lua string is used only while that string is on the stack or in an upvalue.

mod calls;
mod load;
mod read_only;
mod replies;
mod results;
mod strings;
mod tables;

pub(super) use calls::{Ending, command, run, take_arguments};
pub(super) use load::compile;

use crate::budget::{self, CHECK_INTERVAL, STEP, Stopped};
use crate::tape::ON_TAPE;
use crate::values::{INLINE_MAX, PACKED};
use mlua::{Function, Lua, Result, Table, ffi, lua_CFunction};
use std::ffi::c_int;

type State = *mut ffi::lua_State;

/// Replaces the unguarded library functions and installs the instruction hook.
pub(crate) fn install(lua: &Lua) -> Result<()> {
    let guards: &[(&str, &[&str], lua_CFunction)] = &[
        ("_G", &["loadstring"], load::loadstring),
        ("_G", &["collectgarbage"], collectgarbage),
        ("_G", &["next", "rawget"], read_only::reader),
        ("_G", &["unpack"], tables::unpack),
        ("_G", &["tonumber"], strings::linear),
        // A new coroutine counts instructions from zero, so a tree of short ones would never reach the hook.
        ("coroutine", &["create"], checked),
        ("string", &["find"], strings::find),
        ("string", &["match"], strings::first_match),
        ("string", &["gmatch", "gfind"], strings::gmatch),
        ("string", &["gsub"], strings::gsub),
        ("string", &["rep"], strings::rep),
        ("string", &["format", "lower", "reverse", "upper"], strings::linear),
        ("string", &["dump"], checked),
        ("table", &["concat"], tables::concat),
        ("table", &["foreach", "foreachi"], tables::with_callback),
        ("table", &["insert"], tables::insert),
        ("table", &["maxn"], checked),
        ("table", &["remove"], tables::remove),
        ("table", &["sort"], tables::sort),
    ];
    for &(library, names, guard) in guards {
        let library: Table = lua.globals().raw_get(library)?;
        for &name in names {
            library.raw_set(name, wrap(lua, library.raw_get(name)?, guard)?)?;
        }
    }
    lua.globals().raw_set("pairs", wrap(lua, lua.globals().raw_get("next")?, read_only::pairs)?)?;
    // SAFETY: the stack is not touched. Coroutines inherit the hook.
    unsafe {
        lua.exec_raw((), |state| {
            ffi::lua_sethook(state, Some(hook), ffi::LUA_MASKCOUNT, (CHECK_INTERVAL / STEP) as c_int);
        })
    }
}

/// Lets `function` take and return [`crate::values::Values`].
pub(crate) fn variadic(lua: &Lua, function: Function) -> Result<Function> {
    wrap(lua, function, call_packed)
}

/// A function that tells whether all tables of a list are empty. Scripts must not reach it: it checks no types.
pub(crate) fn all_empty(lua: &Lua) -> Result<Function> {
    // SAFETY: only the prelude calls it, with a list of tables.
    unsafe { lua.create_c_function(calls::all_empty) }
}

/// Creates a closure of `guard` whose only upvalue is `inner`.
fn wrap(lua: &Lua, inner: Function, guard: lua_CFunction) -> Result<Function> {
    // SAFETY: `exec_raw` has pushed `inner` and protects the call.
    unsafe { lua.exec_raw(inner, |state| ffi::lua_pushcclosure(state, guard, 1)) }
}

unsafe extern "C-unwind" fn hook(state: State, _: *mut ffi::lua_Debug) {
    unsafe { check_limits(state) }
}

unsafe fn check_limits(state: State) {
    unsafe {
        let heap_bytes = (ffi::lua_gc(state, ffi::LUA_GCCOUNT, 0) as usize) << 10;
        enforce(state, budget::observe_heap(heap_bytes));
        spend(state, CHECK_INTERVAL);
    }
}

/// Checks the limits before a function whose cost is bounded by the heap but not known in advance.
unsafe extern "C-unwind" fn checked(state: State) -> c_int {
    unsafe {
        spend(state, CHECK_INTERVAL);
        original(state)
    }
}

/// Scripts share the collector, so they may run it, but requests to tune or stop it are only hints.
unsafe extern "C-unwind" fn collectgarbage(state: State) -> c_int {
    unsafe {
        let option = if ffi::lua_isnoneornil(state, 1) != 0 { b"collect" } else { bytes_at(state, 1) };
        // Lua compares the option as a C string.
        match option.split(|byte| *byte == 0).next().unwrap_or_default() {
            b"stop" | b"setpause" | b"setstepmul" => {
                ffi::lua_pushinteger(state, 0);
                return 1;
            }
            b"collect" | b"step" => spend(state, (ffi::lua_gc(state, ffi::LUA_GCCOUNT, 0) as usize) << 10),
            _ => {}
        }
        original(state)
    }
}

unsafe extern "C-unwind" fn call_packed(state: State) -> c_int {
    unsafe {
        let count = ffi::lua_gettop(state);
        if count as usize > INLINE_MAX {
            ffi::lua_createtable(state, count, 0);
            ffi::lua_insert(state, 1);
            for index in (1..=count).rev() {
                ffi::lua_rawseti_(state, 1, index);
            }
            ffi::lua_pushlightuserdata(state, PACKED);
            ffi::lua_insert(state, 1);
            ffi::lua_pushnumber(state, count.into());
        }
        let results = call_upvalue(state);
        if results != 3 || ffi::lua_touserdata(state, 1) != PACKED {
            return results;
        }
        tables::push_range(state, 2, 1, ffi::lua_tonumber(state, 3) as c_int)
    }
}

/// Calls the wrapped function with the whole stack and returns the number of results.
unsafe fn call_upvalue(state: State) -> c_int {
    unsafe {
        ffi::lua_pushvalue(state, ffi::lua_upvalueindex(1));
        ffi::lua_insert(state, 1);
        ffi::lua_call(state, ffi::lua_gettop(state) - 1, ffi::LUA_MULTRET);
        match ffi::lua_gettop(state) {
            1 if ffi::lua_touserdata(state, 1) == ON_TAPE => results::push_tape(state),
            results => results,
        }
    }
}

/// Runs the wrapped C function in the current frame, so that its errors keep their name and position.
/// That function must have no upvalues of its own.
unsafe fn original(state: State) -> c_int {
    unsafe {
        match ffi::lua_tocfunction(state, ffi::lua_upvalueindex(1)) {
            Some(function) => function(state),
            None => call_upvalue(state),
        }
    }
}

unsafe fn spend(state: State, work: usize) {
    unsafe { enforce(state, budget::spend(work)) }
}

unsafe fn enforce(state: State, charged: std::result::Result<(), Stopped>) {
    if let Err(stopped) = charged {
        unsafe { abort(state, stopped) }
    }
}

/// Unwinds a stopped script. The error value is never shown.
unsafe fn abort(state: State, _: Stopped) -> ! {
    unsafe {
        ffi::lua_pushnil(state);
        ffi::lua_error(state)
    }
}

/// Raises an ordinary error, prefixed with the caller's position.
unsafe fn raise(state: State, text: &str) -> ! {
    unsafe {
        ffi::luaL_where(state, 1);
        push_bytes(state, text.as_bytes());
        ffi::lua_concat(state, 2);
        ffi::lua_error(state)
    }
}

unsafe fn push_bytes(state: State, bytes: &[u8]) {
    unsafe { ffi::lua_pushlstring(state, bytes.as_ptr().cast(), bytes.len()) };
}

/// The string or number at `index`; raises an error for other types.
unsafe fn bytes_at<'a>(state: State, index: c_int) -> &'a [u8] {
    unsafe {
        let mut len = 0;
        let start = ffi::luaL_checklstring(state, index, &mut len);
        std::slice::from_raw_parts(start.cast(), len)
    }
}

/// The value at `index`, which must be a string. Raises no error.
unsafe fn string_at<'a>(state: State, index: c_int) -> &'a [u8] {
    unsafe {
        let mut len = 0;
        let start = ffi::lua_tolstring(state, index, &mut len);
        std::slice::from_raw_parts(start.cast(), len)
    }
}

/// Length of the value at `index` if it is a string, otherwise 0.
unsafe fn string_len(state: State, index: c_int) -> usize {
    unsafe { if ffi::lua_type(state, index) == ffi::LUA_TSTRING { ffi::lua_objlen(state, index) } else { 0 } }
}

/// An optional argument, narrowed to `int` as the standard library does.
unsafe fn int_or(state: State, index: c_int, default: c_int) -> c_int {
    unsafe { ffi::luaL_optinteger(state, index, default.into()) as c_int }
}
