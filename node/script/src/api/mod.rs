//! The globals that scripts see: `redis`, `math.random`, `cjson`, `cmsgpack`, `struct` and `bit`.

pub(crate) mod context;
pub(crate) mod declare;
pub(crate) mod libraries;
pub(crate) mod random;
pub(crate) mod redis;
