//! `math.random`: the same seed gives the numbers that it gives in Redis.

use super::context::Now;
use super::redis::add;
use crate::convert::truncated;
use mlua::{Error, Lua, Result, Table};

/// `lrand48`.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Random(u64);

impl Random {
    fn seed(&mut self, seed: i64) {
        self.0 = (seed as u64 & 0xffff_ffff) << 16 | 0x330e;
    }

    /// Mixes the script's start time into the seed.
    pub(crate) fn stir(&mut self, now_ms: u64) {
        self.0 ^= now_ms.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16;
    }

    /// At least 0, less than 1.
    fn next(&mut self) -> f64 {
        const MAX: u64 = i32::MAX as u64;
        self.0 = self.0.wrapping_mul(0x5_deec_e66d).wrapping_add(11) & 0xffff_ffff_ffff;
        ((self.0 >> 17) % MAX) as f64 / MAX as f64
    }
}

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
