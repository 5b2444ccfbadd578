//! Checks that features still work where they meet, against real processes and without test hooks.
//!
//! - [`commands`]: a command has the same replies and effects in every [`context`].
//! - [`limits`]: its limits hold in every context too.
//! - [`carriers`]: every kind of state survives everything that copies data.
//!
//! The lists of commands and of kinds of state come from the product, so a new one fails until it has an example here.

mod carriers;
mod commands;
mod context;
mod limits;
mod observe;
mod receipts;
mod wire;
