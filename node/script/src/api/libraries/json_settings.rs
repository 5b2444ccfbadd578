//! The functions that change the settings of `cjson`.

use super::{add_variadic, bad_argument, number, string};
use crate::api::context::Now;
use crate::api::json_config::{Config, InvalidNumbers};
use crate::values::Values;
use mlua::{IntoLua, Lua, Result, Table, Value, Variadic};
use parking_lot::Mutex;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The largest value of an integer setting.
const INTEGER_MAX: usize = i32::MAX as usize;

/// Where a `cjson` table keeps its settings.
#[derive(Clone)]
pub(super) enum Instance {
    /// The global one, whose settings last until the script returns.
    Global(Now),
    /// One from `cjson.new()`.
    Own(Arc<Mutex<Config>>),
}

impl Instance {
    pub(super) fn config(&self) -> Config {
        match self {
            Instance::Global(now) => now.lock().as_ref().map(|running| running.json).unwrap_or_default(),
            Instance::Own(config) => *config.lock(),
        }
    }

    fn store(&self, config: Config) {
        match self {
            Instance::Global(now) => now.lock().iter_mut().for_each(|running| running.json = config),
            Instance::Own(own) => *own.lock() = config,
        }
    }
}

/// Adds the functions that change the settings they are given, and return the values in force.
pub(super) fn add_to(lua: &Lua, cjson: &Table, instance: &Instance) -> Result<()> {
    type Set = fn(&Call<'_>, &mut Config) -> Result<Vec<Value>>;
    let all: [(&str, usize, Set); 8] = [
        ("encode_number_precision", 1, |call, config| {
            Ok(vec![call.integer(1, &mut config.precision, 1..=14)?])
        }),
        ("encode_max_depth", 1, |call, config| {
            Ok(vec![call.integer(1, &mut config.encode_depth_max, 1..=INTEGER_MAX)?])
        }),
        ("decode_max_depth", 1, |call, config| {
            Ok(vec![call.integer(1, &mut config.decode_depth_max, 1..=INTEGER_MAX)?])
        }),
        ("encode_sparse_array", 3, |call, config| {
            Ok(vec![
                call.switch(&mut config.sparse_is_object)?,
                call.integer(2, &mut config.sparse_ratio, 0..=INTEGER_MAX)?,
                call.integer(3, &mut config.sparse_safe, 0..=INTEGER_MAX)?,
            ])
        }),
        ("encode_invalid_numbers", 1, |call, config| {
            Ok(vec![call.invalid_numbers(&mut config.encode_invalid_numbers)?])
        }),
        ("decode_invalid_numbers", 1, |call, config| {
            Ok(vec![call.switch(&mut config.decode_invalid_numbers)?])
        }),
        ("encode_keep_buffer", 1, |call, config| Ok(vec![call.switch(&mut config.keep_buffer)?])),
        ("decode_array_with_array_mt", 1, |call, config| Ok(vec![call.switch(&mut config.mark_arrays)?])),
    ];
    for (name, args_max, set) in all {
        let instance = instance.clone();
        let function = move |lua: &Lua, args: Values| {
            if args.len() > args_max {
                return Err(bad_argument(args_max + 1, name, "found too many arguments"));
            }
            let mut config = instance.config();
            let values = set(&Call { lua, name, args }, &mut config)?;
            instance.store(config);
            Ok(Variadic::from_iter(values))
        };
        add_variadic(lua, cjson, name, function)?;
    }
    Ok(())
}

/// The arguments of such a function. One that is nil or missing leaves its setting unchanged.
struct Call<'a> {
    lua: &'a Lua,
    name: &'static str,
    args: Values,
}

impl Call<'_> {
    fn integer(&self, at: usize, setting: &mut usize, range: RangeInclusive<usize>) -> Result<Value> {
        if self.args.get(at - 1)?.is_some_and(|value| !value.is_nil()) {
            let given = usize::try_from(number(self.lua, &self.args, at, self.name)? as i64).ok();
            *setting = given.filter(|given| range.contains(given)).ok_or_else(|| {
                let why = format!("expected integer between {} and {}", range.start(), range.end());
                bad_argument(1, self.name, &why)
            })?;
        }
        Ok(Value::Integer(*setting as i64))
    }

    fn switch(&self, setting: &mut bool) -> Result<Value> {
        *setting = self.choice(&[("off", false), ("on", true)])?.unwrap_or(*setting);
        Ok(Value::Boolean(*setting))
    }

    fn invalid_numbers(&self, setting: &mut InvalidNumbers) -> Result<Value> {
        use InvalidNumbers::{Null, Refused, Written};
        *setting = self.choice(&[("off", Refused), ("on", Written), ("null", Null)])?.unwrap_or(*setting);
        if *setting == Null { "null".into_lua(self.lua) } else { Ok(Value::Boolean(*setting == Written)) }
    }

    /// The option that the first argument names. `false` and `true` stand for the first two.
    fn choice<T: Copy>(&self, options: &[(&str, T)]) -> Result<Option<T>> {
        match self.args.get(0)? {
            None | Some(Value::Nil) => Ok(None),
            Some(Value::Boolean(on)) => Ok(Some(options[usize::from(on)].1)),
            Some(_) => {
                let given = string(self.lua, &self.args, 1, self.name)?;
                let found = options.iter().find(|(name, _)| name.as_bytes() == &*given);
                found.map(|(_, option)| Some(*option)).ok_or_else(|| {
                    let shown = String::from_utf8_lossy(&given[..given.len().min(128)]);
                    bad_argument(1, self.name, &format!("invalid option '{shown}'"))
                })
            }
        }
    }
}
