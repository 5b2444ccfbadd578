//! The `string` library. See the parent module for the safety rules.

use super::{State, abort, bytes_at, enforce, int_or, original, push_bytes, raise, spend, string_len};
use crate::budget::{self, Stopped};
use crate::pattern::{self, Capture, Error, Matcher};
use mlua::ffi;
use std::ffi::c_int;
use std::mem::MaybeUninit;
use std::ops::Range;

/// For functions that make one pass over their string arguments.
pub(super) unsafe extern "C-unwind" fn linear(state: State) -> c_int {
    unsafe {
        spend(state, (1..=ffi::lua_gettop(state)).map(|index| string_len(state, index)).sum());
        original(state)
    }
}

pub(super) unsafe extern "C-unwind" fn rep(state: State) -> c_int {
    unsafe {
        let len = bytes_at(state, 1).len();
        let count = ffi::luaL_checkinteger(state, 2) as c_int;
        let total = len.saturating_mul(count.max(0) as usize);
        if total == 0 {
            push_bytes(state, b"");
            return 1;
        }
        enforce(state, budget::grow(0, total));
        original(state)
    }
}

pub(super) unsafe extern "C-unwind" fn find(state: State) -> c_int {
    unsafe {
        let (subject, pattern, from) = search_arguments(state);
        if ffi::lua_toboolean(state, 4) != 0 || check(state, pattern::is_plain(pattern)) {
            return match check(state, pattern::find_plain(subject, pattern, from)) {
                Some(found) => push_bounds(state, &found),
                None => push_nil(state),
            };
        }
        let mut matcher = check(state, Matcher::new(subject, pattern, true));
        match check(state, matcher.find(from)) {
            Some(found) if matcher.captures().is_empty() => push_bounds(state, &found),
            Some(found) => push_bounds(state, &found) + push_captures(state, &matcher, &found),
            None => push_nil(state),
        }
    }
}

pub(super) unsafe extern "C-unwind" fn first_match(state: State) -> c_int {
    unsafe {
        let (subject, pattern, from) = search_arguments(state);
        let mut matcher = check(state, Matcher::new(subject, pattern, true));
        match check(state, matcher.find(from)) {
            Some(found) => push_captures(state, &matcher, &found),
            None => push_nil(state),
        }
    }
}

pub(super) unsafe extern "C-unwind" fn gmatch(state: State) -> c_int {
    unsafe {
        ffi::lua_settop(state, ffi::lua_gettop(state).min(2));
        let (_, _, from) = search_arguments(state);
        ffi::lua_pushnumber(state, from as f64);
        ffi::lua_pushcclosure(state, next_match, 3);
        1
    }
}

unsafe extern "C-unwind" fn next_match(state: State) -> c_int {
    unsafe {
        let [subject, pattern, cursor] = [1, 2, 3].map(ffi::lua_upvalueindex);
        let mut matcher =
            check(state, Matcher::new(bytes_at(state, subject), bytes_at(state, pattern), false));
        let Some(found) = check(state, matcher.find(ffi::lua_tonumber(state, cursor) as usize)) else {
            return 0;
        };
        ffi::lua_pushnumber(state, resume_at(&found) as f64);
        ffi::lua_replace(state, cursor);
        push_captures(state, &matcher, &found)
    }
}

pub(super) unsafe extern "C-unwind" fn gsub(state: State) -> c_int {
    unsafe {
        let (subject, pattern) = (bytes_at(state, 1), bytes_at(state, 2));
        let limit = int_or(state, 4, c_int::MAX);
        let template = match ffi::lua_type(state, 3) {
            ffi::LUA_TSTRING | ffi::LUA_TNUMBER => Some(bytes_at(state, 3)),
            ffi::LUA_TFUNCTION | ffi::LUA_TTABLE => None,
            _ => return ffi::luaL_argerror(state, 3, c"string/function/table expected".as_ptr()),
        };
        let mut matcher = check(state, Matcher::new(subject, pattern, true));
        let limit = if matcher.anchored { limit.min(1) } else { limit };
        let mut buffer = MaybeUninit::uninit();
        let mut out = Output { state, buffer: buffer.as_mut_ptr(), len: 0 };
        ffi::luaL_buffinit(state, out.buffer);
        let (mut count, mut copied, mut from) = (0, 0, 0);
        while count < limit
            && let Some(found) = check(state, matcher.find(from))
        {
            out.append(&subject[copied..found.start]);
            match template {
                Some(template) => out.expand(template, &matcher, &found),
                None => out.look_up(&matcher, &found),
            }
            (count, copied, from) = (count + 1, found.end, resume_at(&found));
        }
        out.append(&subject[copied..]);
        ffi::luaL_pushresult(out.buffer);
        ffi::lua_pushnumber(state, count.into());
        2
    }
}

/// The result of `gsub`. It is built on the Lua stack, so an error leaks nothing.
struct Output {
    state: State,
    buffer: *mut ffi::luaL_Buffer,
    len: usize,
}

impl Output {
    /// Appends a replacement string, with `%0` to `%9` substituted.
    unsafe fn expand(&mut self, mut template: &[u8], matcher: &Matcher<'_>, found: &Range<usize>) {
        unsafe {
            while let Some(at) = template.iter().position(|byte| *byte == b'%') {
                self.append(&template[..at]);
                // Lua 5.1 turns a trailing `%` into a zero byte.
                match template.get(at + 1).copied().unwrap_or(0) {
                    b'0' => self.append(&matcher.subject[found.clone()]),
                    digit @ b'1'..=b'9' => {
                        push_capture(self.state, matcher, found, usize::from(digit - b'1'));
                        self.append_top();
                    }
                    literal => self.append(&[literal]),
                }
                template = template.get(at + 2..).unwrap_or_default();
            }
            self.append(template);
        }
    }

    /// Appends what the replacement function or table gives for a match.
    unsafe fn look_up(&mut self, matcher: &Matcher<'_>, found: &Range<usize>) {
        let state = self.state;
        unsafe {
            if ffi::lua_type(state, 3) == ffi::LUA_TTABLE {
                push_capture(state, matcher, found, 0);
                ffi::lua_gettable(state, 3);
            } else {
                ffi::lua_pushvalue(state, 3);
                ffi::lua_call(state, push_captures(state, matcher, found), 1);
            }
            if ffi::lua_isstring(state, -1) != 0 {
                self.append_top();
            } else if ffi::lua_toboolean(state, -1) == 0 {
                ffi::lua_pop(state, 1);
                self.append(&matcher.subject[found.clone()]);
            } else {
                ffi::luaL_error(
                    state,
                    c"invalid replacement value (a %s)".as_ptr(),
                    ffi::luaL_typename(state, -1),
                );
            }
        }
    }

    unsafe fn append(&mut self, bytes: &[u8]) {
        unsafe {
            self.charge(bytes.len());
            ffi::luaL_addlstring(self.buffer, bytes.as_ptr().cast(), bytes.len());
        }
    }

    unsafe fn append_top(&mut self) {
        unsafe {
            self.charge(string_len(self.state, -1));
            ffi::luaL_addvalue(self.buffer);
        }
    }

    unsafe fn charge(&mut self, bytes: usize) {
        unsafe { enforce(self.state, budget::grow(self.len, bytes)) };
        self.len += bytes;
    }
}

/// Where the search continues. An empty match must not be found again.
fn resume_at(found: &Range<usize>) -> usize {
    found.end + usize::from(found.is_empty())
}

/// Subject, pattern, and a start offset that is within the subject.
unsafe fn search_arguments<'a>(state: State) -> (&'a [u8], &'a [u8], usize) {
    let (subject, pattern, start) =
        unsafe { (bytes_at(state, 1), bytes_at(state, 2), ffi::luaL_optinteger(state, 3, 1)) };
    let len = subject.len() as ffi::lua_Integer;
    let from = if start < 0 { len + start } else { start - 1 };
    (subject, pattern, from.clamp(0, len) as usize)
}

/// Pushes all captures, or the whole match if there are none.
unsafe fn push_captures(state: State, matcher: &Matcher<'_>, found: &Range<usize>) -> c_int {
    let count = matcher.captures().len().max(1);
    unsafe {
        ffi::luaL_checkstack(state, count as c_int + 2, c"too many captures".as_ptr());
        for index in 0..count {
            push_capture(state, matcher, found, index);
        }
    }
    count as c_int
}

unsafe fn push_capture(state: State, matcher: &Matcher<'_>, found: &Range<usize>, index: usize) {
    unsafe {
        match matcher.captures().get(index) {
            Some(&Capture::Text(start, end)) => push_bytes(state, &matcher.subject[start..end]),
            Some(&Capture::Position(at)) => ffi::lua_pushnumber(state, (at + 1) as f64),
            Some(Capture::Open(_)) => raise(state, "unfinished capture"),
            None if index == 0 => push_bytes(state, &matcher.subject[found.clone()]),
            None => raise(state, "invalid capture index"),
        }
    }
}

unsafe fn push_bounds(state: State, found: &Range<usize>) -> c_int {
    unsafe {
        ffi::lua_pushnumber(state, (found.start + 1) as f64);
        ffi::lua_pushnumber(state, found.end as f64);
    }
    2
}

unsafe fn push_nil(state: State) -> c_int {
    unsafe { ffi::lua_pushnil(state) };
    1
}

unsafe fn check<T>(state: State, result: Result<T, Error>) -> T {
    match result {
        Ok(value) => value,
        Err(Error::Invalid(text)) => unsafe { raise(state, text) },
        Err(Error::Stopped) => unsafe { abort(state, Stopped) },
    }
}
