//! Results of a Rust function, written down in a flat list before they become Lua values.
//!
//! Through mlua, each string, table and assignment takes a protected call, which costs more than most commands.
//! [`crate::native`] instead builds all values of a tape after the function has returned.

use crate::budget::{self, HEAP_BYTES_MAX, Reason, STEP, Stopped};
use mlua::LightUserData;
use std::cell::RefCell;
use std::ffi::c_void;

/// A function returns this in place of the values on the tape. Scripts cannot create this light userdata.
pub(crate) const ON_TAPE: *mut c_void = std::ptr::without_provenance_mut(2);
/// The capacity that a thread keeps for its next tape.
const KEPT_BYTES: usize = 16 << 10;

/// One value. The contents of a table follow it.
#[derive(Clone, Copy)]
pub(crate) enum Token {
    Nil,
    Boolean(bool),
    Number(f64),
    /// The next bytes of [`Tape::bytes`].
    String {
        len: usize,
    },
    /// An array that is allocated with room for `capacity` items. That decides the length of one with holes.
    Array {
        len: u32,
        capacity: u32,
    },
    /// Alternating keys and values.
    Map {
        pairs: u32,
    },
}

#[derive(Default)]
pub(crate) struct Tape {
    pub(crate) tokens: Vec<Token>,
    pub(crate) bytes: Vec<u8>,
}

thread_local! {
    pub(crate) static TAPE: RefCell<Tape> = RefCell::default();
}

/// Lets `write` fill this thread's tape. Only a function that is wrapped by [`crate::native::variadic`] or
/// [`crate::native::command`] may return the result.
pub(crate) fn record(write: impl FnOnce(&mut Tape) -> mlua::Result<()>) -> mlua::Result<LightUserData> {
    clear();
    TAPE.with_borrow_mut(write).map(|()| LightUserData(ON_TAPE))
}

/// Empties this thread's tape, and frees it if it is large.
pub(crate) fn clear() {
    TAPE.with_borrow_mut(|Tape { tokens, bytes }| {
        tokens.clear();
        tokens.shrink_to(KEPT_BYTES / size_of::<Token>());
        bytes.clear();
        bytes.shrink_to(KEPT_BYTES);
    });
}

impl Tape {
    /// Adds a token, and charges the work. A tape may be as large as the heap that its values must fit into.
    pub(crate) fn push(&mut self, token: Token) -> Result<(), Stopped> {
        let more = if let Token::String { len } = token { len } else { 0 };
        if self.tokens.len() * size_of::<Token>() + self.bytes.len() + more > HEAP_BYTES_MAX {
            return Err(budget::stop(Reason::HEAP));
        }
        budget::spend(STEP)?;
        self.tokens.push(token);
        Ok(())
    }

    pub(crate) fn string(&mut self, bytes: &[u8]) -> Result<(), Stopped> {
        budget::spend(bytes.len() / 4)?;
        self.push(Token::String { len: bytes.len() })?;
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    /// Starts an array of `len` items.
    pub(crate) fn array(&mut self, len: usize) -> Result<(), Stopped> {
        self.push(Token::Array { len: len as u32, capacity: len as u32 })
    }

    /// Starts a table whose only field is `name`.
    pub(crate) fn field(&mut self, name: &str) -> Result<&mut Tape, Stopped> {
        self.push(Token::Map { pairs: 1 })?;
        self.string(name.as_bytes())?;
        Ok(self)
    }
}
