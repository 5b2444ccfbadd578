//! Tests of a complete server that runs inside the test process. They form one binary, so that the server is linked
//! only once.

mod acl;
mod budget;
mod connection;
mod deliveries;
mod empty_polls;
mod formats;
mod founding;
mod index_memory;
mod lua_libraries;
mod memory;
mod metadata_in_multi;
mod observe;
mod patterns;
mod paused_slots;
mod pops;
mod pubsub;
mod recipes;
mod refusals;
mod released_paths;
mod resp3_types;
mod script_flags;
mod scripts;
mod stream_settings;
mod waits;
