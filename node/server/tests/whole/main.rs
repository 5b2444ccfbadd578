//! A whole server without a process around it. One program, so that it is linked once.

mod acl;
mod connection;
mod deliveries;
mod empty_polls;
mod formats;
mod founding;
mod lua_libraries;
mod memory;
mod metadata_in_multi;
mod observe;
mod patterns;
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
