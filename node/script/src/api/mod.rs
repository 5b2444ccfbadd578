//! The globals that scripts see: `redis`, `math.random`, `cjson`, `cmsgpack`, `struct` and `bit`.

mod binding;
pub(crate) mod context;
pub(crate) mod declare;
pub(crate) mod json_config;
pub(crate) mod libraries;
pub(crate) mod random;
pub(crate) mod redis;
