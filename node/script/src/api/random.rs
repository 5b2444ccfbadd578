//! `math.random`: the same seed gives the numbers that it gives in Redis.

use super::binding::add;
use super::context::Now;
use crate::convert::truncated;
use mlua::{Error, Lua, Result, Table};

/// Adds `random` and `randomseed` to the table that the prelude gets.
pub(crate) fn random(lua: &Lua, now: &Now, host: &Table) -> Result<()> {
    let running = now.clone();
    let random = move |_: &Lua, (from, to): (Option<f64>, Option<f64>)| {
        let drawn = running.lock().as_mut().map_or(0.0, |running| running.random.next());
        let (from, to) = match (from, to) {
            (None, _) => return Ok(drawn),
            (Some(to), None) => (1.0, to.trunc()),
            (Some(from), Some(to)) => (from.trunc(), to.trunc()),
        };
        if from > to {
            return Err(Error::runtime("bad argument to 'random' (interval is empty)"));
        }
        Ok((drawn * (to - from + 1.0)).floor() + from)
    };
    add(lua, host, "random", random)?;
    let running = now.clone();
    let randomseed = move |_: &Lua, seed: f64| {
        if let Some(running) = running.lock().as_mut() {
            running.random.seed(truncated(seed));
        }
        Ok(())
    };
    host.raw_set("randomseed", lua.create_function(randomseed)?)
}
