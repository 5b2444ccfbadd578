//! Rows of scripts.

use super::KeyUse::{Read, Update};
use super::*;
use crate::parse::{functions, scripts};

const SCRIPTING: &str = "scripting";
const RUNS: Flags = NOSCRIPT | STALE | MOVABLEKEYS;
/// The keys follow the script (or its name) and `numkeys`.
const KEYS: Keys = Keys::Counted { count: 2, target: false };
const COST: &str = "depends on the script";
const BY_TEXT: &str = "script numkeys [key ...] [arg ...]";
const BY_FUNCTION: &str = "function numkeys [key ...] [arg ...]";
const BY_NAME: &str = "sha1 numkeys [key ...] [arg ...]";

pub(super) const ROWS: &[Row] = &[
    row("eval", -3, RUNS, KEYS, Update, scripts::eval).doc(
        SCRIPTING,
        "2.6.0",
        COST,
        "Runs a Lua script and commits its writes atomically.",
        BY_TEXT,
    ),
    row("evalsha", -3, RUNS, KEYS, Update, scripts::evalsha).doc(
        SCRIPTING,
        "2.6.0",
        COST,
        "Runs a loaded Lua script, identified by its SHA-1 digest.",
        BY_NAME,
    ),
    row("eval_ro", -3, RUNS | READONLY, KEYS, Read, scripts::eval_ro).doc(
        SCRIPTING,
        "7.0.0",
        COST,
        "Runs a Lua script that is not allowed to write.",
        BY_TEXT,
    ),
    row("evalsha_ro", -3, RUNS | READONLY, KEYS, Read, scripts::evalsha_ro).doc(
        SCRIPTING,
        "7.0.0",
        COST,
        "Works like EVALSHA, but the script is not allowed to write.",
        BY_NAME,
    ),
    row("fcall", -3, RUNS, KEYS, Update, scripts::fcall).doc(
        SCRIPTING,
        "7.0.0",
        COST,
        "Calls a library function and commits its writes atomically.",
        BY_FUNCTION,
    ),
    row("fcall_ro", -3, RUNS | READONLY, KEYS, Read, scripts::fcall_ro).doc(
        SCRIPTING,
        "7.0.0",
        COST,
        "Calls a library function that is not allowed to write.",
        BY_FUNCTION,
    ),
    container("function", FUNCTION).doc(
        SCRIPTING,
        "7.0.0",
        "depends on the subcommand",
        "Manages the cluster's function libraries.",
        "",
    ),
    container("script", SCRIPT).doc(
        SCRIPTING,
        "2.6.0",
        "depends on the subcommand",
        "Manages the cluster's Lua scripts.",
        "",
    ),
];

const FUNCTION: &[Row] = &[
    plain("function|delete", 3, WRITE | NOSCRIPT, functions::delete).doc(
        SCRIPTING,
        "7.0.0",
        "O(1) and one consensus round",
        "Deletes a library.",
        "library-name",
    ),
    plain("function|dump", 2, NOSCRIPT, functions::dump).doc(
        SCRIPTING,
        "7.0.0",
        "O(N), N being the bytes of all libraries",
        "Returns all libraries as a payload for FUNCTION RESTORE.",
        "",
    ),
    plain("function|flush", -2, WRITE | NOSCRIPT, functions::flush).doc(
        SCRIPTING,
        "7.0.0",
        "O(N), N being the libraries, and one consensus round",
        "Deletes all libraries.",
        "[ASYNC|SYNC]",
    ),
    plain("function|help", 2, LOADING | STALE, functions::help).doc(
        SCRIPTING,
        "7.0.0",
        "O(1)",
        "Lists the subcommands.",
        "",
    ),
    plain("function|kill", 2, NOSCRIPT, functions::kill).doc(
        SCRIPTING,
        "7.0.0",
        "O(1)",
        "Aborts the long-running scripts and functions on this node, and discards their writes.",
        "",
    ),
    plain("function|list", -2, NOSCRIPT, functions::list).doc(
        SCRIPTING,
        "7.0.0",
        "O(N), N being the functions",
        "Lists the libraries and their functions.",
        "[LIBRARYNAME library-name-pattern] [WITHCODE]",
    ),
    plain("function|load", -3, WRITE | DENYOOM | NOSCRIPT, functions::load).doc(
        SCRIPTING,
        "7.0.0",
        "O(N), N being the bytes of the library, and one consensus round",
        "Loads a function library into the cluster and returns its name.",
        "[REPLACE] function-code",
    ),
    plain("function|restore", -3, WRITE | DENYOOM | NOSCRIPT, functions::restore).doc(
        SCRIPTING,
        "7.0.0",
        "O(N), N being the bytes of the payload, and one consensus round",
        "Loads the libraries of a FUNCTION DUMP payload into the cluster.",
        "serialized-value [FLUSH|APPEND|REPLACE]",
    ),
    plain("function|stats", 2, NOSCRIPT, functions::stats).doc(
        SCRIPTING,
        "7.0.0",
        "O(1)",
        "Reports any long-running function on this node, and counts the libraries and functions.",
        "",
    ),
];

const SCRIPT: &[Row] = &[
    plain("script|debug", 3, NOSCRIPT, scripts::debug).doc(
        SCRIPTING,
        "3.2.0",
        "O(1)",
        "Accepts only NO, because Weir has no script debugger.",
        "YES|SYNC|NO",
    ),
    plain("script|exists", -3, NOSCRIPT, scripts::exists).doc(
        SCRIPTING,
        "2.6.0",
        "O(N), N being the names",
        "Checks for each SHA-1 digest whether its script is loaded.",
        "sha1 [sha1 ...]",
    ),
    plain("script|flush", -2, NOSCRIPT, scripts::flush).doc(
        SCRIPTING,
        "2.6.0",
        "O(N), N being the scripts, and one consensus round",
        "Removes all loaded scripts.",
        "[ASYNC|SYNC]",
    ),
    plain("script|help", 2, LOADING | STALE, scripts::help).doc(
        SCRIPTING,
        "5.0.0",
        "O(1)",
        "Lists the subcommands.",
        "",
    ),
    plain("script|kill", 2, NOSCRIPT, scripts::kill).doc(
        SCRIPTING,
        "2.6.0",
        "O(1)",
        "Aborts the long-running scripts on this node, and discards their writes.",
        "",
    ),
    plain("script|load", 3, NOSCRIPT | STALE, scripts::load).doc(
        SCRIPTING,
        "2.6.0",
        "O(N), N being the length of the script, and one consensus round",
        "Loads a script into the cluster and returns its SHA-1 digest.",
        "script",
    ),
];
