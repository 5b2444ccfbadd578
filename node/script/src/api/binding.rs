//! Makes Rust functions callable from Lua, and builds the errors that they raise.

use crate::source::{FUNCTION, SCRIPT};
use crate::values::Values;
use crate::{budget, native};
use mlua::{Error, FromLuaMulti, IntoLuaMulti, Lua, Result, Table};

/// Error texts up to this length are not charged to the budget.
const ERROR_BYTES_FREE: usize = 256;

/// Stack levels searched for the script's position. Every past tail call counts as a level.
const LEVELS_MAX: usize = 1000;

/// An error that a script sees as a table with the field `err`.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Failure(pub(super) String);

pub(crate) fn refuse<T>(text: impl Into<String>) -> Result<T> {
    let text = text.into();
    // The text lives until the error is garbage-collected, and the collector does not know its size.
    budget::retain(text.len().saturating_sub(ERROR_BYTES_FREE))?;
    Err(Error::external(Failure(text)))
}

/// Adds a function whose errors begin with the line that called it, as those of Lua's own libraries.
pub(crate) fn add<A: FromLuaMulti, R: IntoLuaMulti>(
    lua: &Lua,
    table: &Table,
    name: &str,
    function: impl Fn(&Lua, A) -> Result<R> + Send + 'static,
) -> Result<()> {
    let placed = move |lua: &Lua, args: A| {
        function(lua, args).map_err(|e| match e {
            Error::RuntimeError(text) => {
                let (name, line) = place(lua);
                Error::runtime(format!("{name}:{line}: {text}"))
            }
            other => other,
        })
    };
    table.raw_set(name, lua.create_function(placed)?)
}

/// As [`add`], for a function with any number of arguments or results.
pub(crate) fn add_variadic<R: IntoLuaMulti>(
    lua: &Lua,
    table: &Table,
    name: &str,
    function: impl Fn(&Lua, Values) -> Result<R> + Send + 'static,
) -> Result<()> {
    add(lua, table, name, function)?;
    table.raw_set(name, native::variadic(lua, table.raw_get(name)?)?)
}

/// The chunk name of the running script or function, and its current line.
pub(super) fn place(lua: &Lua) -> (&'static str, usize) {
    let place = |level| {
        lua.inspect_stack(level, |debug| {
            let source = debug.source().short_src;
            let name = [SCRIPT, FUNCTION].into_iter().find(|name| source.as_deref() == Some(*name));
            name.zip(debug.current_line())
        })
    };
    (0..LEVELS_MAX).map_while(place).flatten().next().unwrap_or((SCRIPT, 1))
}
