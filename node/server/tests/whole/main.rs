//! A whole server without a process around it. One program, so that it is linked once.

mod acl;
mod connection;
mod deliveries;
mod founding;
mod memory;
mod observe;
mod patterns;
mod pops;
mod pubsub;
mod recipes;
mod refusals;
mod released_paths;
mod scripts;
mod waits;
