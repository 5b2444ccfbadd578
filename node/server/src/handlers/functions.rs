//! The FUNCTION command, which manages the cluster's function libraries.
//!
//! Cluster clients send a change to one node of each shard, but Weir has one set of libraries for all shards. A change
//! that another node has just made therefore succeeds again.

use super::error_reply;
use super::scripts::kill;
use crate::client::binding::Binding;
use crate::control::error::ChangeError;
use crate::node::Node;
use bytes::Bytes;
use std::sync::Arc;
use weir_cluster::functions::{Declared, FunctionLibrary, Functions, FunctionsChange, Libraries, check};
use weir_cluster::map::{ClusterMap, MetaCommand};
use weir_command::request::functions::{Change, FunctionCall, Policy};
use weir_env::time::Instant;
use weir_script::progress::STEPS_PER_SECOND;
use weir_script::source::library_name;
use weir_script::{Invocation, Reach, Source};
use weir_stream::glob::fits;
use weir_stream::{DumpError, Reply, dump_functions, load_functions};

/// Why a change of the function libraries failed. The text is the complete error reply.
#[derive(Debug, thiserror::Error)]
enum FunctionError {
    /// The first line of the library's source does not declare a valid name.
    #[error("{0}")]
    InvalidHeader(String),
    /// Lua could not load the library.
    #[error("{0}")]
    Load(String),
    /// The task that was loading the library did not finish.
    #[error("ERR the library could not be loaded")]
    LoadAborted,
    #[error(transparent)]
    InvalidDump(#[from] DumpError),
    /// The libraries that would result from the change conflict with each other, or are too large.
    #[error("{0}")]
    InvalidLibraries(String),
    /// Redis quotes the name for FUNCTION LOAD, but not for FUNCTION RESTORE.
    #[error("ERR Library '{0}' already exists")]
    LoadedLibraryExists(String),
    #[error("ERR Library {0} already exists")]
    RestoredLibraryExists(String),
    #[error("ERR Library not found")]
    NoSuchLibrary,
    #[error(transparent)]
    Change(#[from] ChangeError),
}

/// Executes a subcommand that needs no other node. Returns any other as the error, to be passed to [`change`].
pub(super) fn now(node: &Node, call: FunctionCall) -> Result<Reply, FunctionCall> {
    let functions = node.topology.map().functions.clone();
    Ok(match call {
        FunctionCall::List { pattern, with_code } => list(&functions, pattern.as_ref(), with_code),
        FunctionCall::Dump => {
            let texts = functions.libraries().values().map(|library| &library.text[..]);
            Reply::Bulk(dump_functions(texts).into())
        }
        FunctionCall::Stats => stats(node, &functions),
        FunctionCall::Kill => kill(node),
        change @ FunctionCall::Change(_) => return Err(change),
    })
}

fn text(text: impl Into<Bytes>) -> Reply {
    Reply::Bulk(text.into())
}

fn list(functions: &Functions, pattern: Option<&Bytes>, with_code: bool) -> Reply {
    let function = |function: &Declared| {
        Reply::Map(vec![
            (text("name"), text(function.name.clone())),
            (text("description"), function.description.clone().map_or(Reply::NilBulk, text)),
            (text("flags"), Reply::Set(function.flags().map(Reply::Simple).collect())),
        ])
    };
    let library = |(name, library): (&String, &FunctionLibrary)| {
        let mut about = vec![
            (text("library_name"), text(name.clone())),
            (text("engine"), text("LUA")),
            (text("functions"), Reply::Array(library.functions.iter().map(function).collect())),
        ];
        if with_code {
            about.push((text("library_code"), text(library.text.clone())));
        }
        Reply::Map(about)
    };
    let wanted = |(name, _): &(&String, _)| pattern.is_none_or(|pattern| fits(pattern, name.as_bytes()));
    Reply::Array(functions.libraries().iter().filter(wanted).map(library).collect())
}

pub(super) fn stats(node: &Node, functions: &Functions) -> Reply {
    let running = node.scripts.running().map_or(Reply::NilBulk, |(job, steps)| {
        let name = job.source.function.clone().unwrap_or_default();
        let count = job.keys.len().to_string();
        let words = [Bytes::from("FCALL"), name.clone().into(), count.into()];
        let command = words.into_iter().chain(job.keys.iter().chain(&job.args).cloned());
        Reply::Map(vec![
            (text("name"), text(name)),
            (text("command"), Reply::Array(command.map(Reply::Bulk).collect())),
            (text("duration_ms"), Reply::Int((steps / (STEPS_PER_SECOND / 1000)) as i64)),
        ])
    });
    let libraries = functions.libraries();
    let count = |count: usize| Reply::Int(count as i64);
    let lua = Reply::Map(vec![
        (text("libraries_count"), count(libraries.len())),
        (text("functions_count"), count(libraries.values().map(|library| library.functions.len()).sum())),
    ]);
    Reply::Map(vec![
        (text("running_script"), running),
        (text("engines"), Reply::Map(vec![(text("LUA"), lua)])),
    ])
}

/// Changes the libraries of the whole cluster. A client of the plain port sends a change only once, so it gets the
/// errors of a standalone Redis for a repeated one.
pub(super) async fn change(
    node: &Arc<Node>,
    change: Change,
    is_plain_port: bool,
    session: Option<&Binding>,
) -> Reply {
    try_change(node, change, is_plain_port, session).await.unwrap_or_else(error_reply)
}

async fn try_change(
    node: &Arc<Node>,
    change: Change,
    is_plain_port: bool,
    session: Option<&Binding>,
) -> Result<Reply, FunctionError> {
    let (given, policy) = match &change {
        Change::Load { text, replace } => {
            let current = node.topology.map().functions.clone();
            let name = library_name(text).map_err(FunctionError::InvalidHeader)?;
            if !replace
                && current
                    .libraries()
                    .get(&name)
                    .is_some_and(|existing| is_plain_port || existing.text != *text)
            {
                return Err(FunctionError::LoadedLibraryExists(name));
            }
            let policy = if *replace { Policy::Replace } else { Policy::Append };
            (vec![load_library(node, text.clone()).await?], policy)
        }
        Change::Restore { payload, policy } => {
            let mut given = Vec::new();
            for text in load_functions(payload)? {
                given.push(load_library(node, text).await?);
            }
            (given, *policy)
        }
        Change::Delete(_) | Change::Flush => (Vec::new(), Policy::Flush),
    };
    let queued_at = (Instant::now(), node.topology.map().epoch);
    let turn = node.metadata.function_change.lock().await;
    let until = node.metadata.deadline(queued_at);
    loop {
        if node.topology.map().pairing.is_read_only() {
            return Err(ChangeError::ReadOnly.into());
        }
        let functions = node.metadata.map_for(session)?.functions.clone();
        let (libraries, deleted) = match &change {
            Change::Delete(name) => {
                let name = String::from_utf8_lossy(name).into_owned();
                let mut left = functions.libraries().clone();
                if left.remove(&name).is_none() {
                    let done = !is_plain_port && functions.has_just_deleted(&name);
                    return if done { Ok(Reply::Ok) } else { Err(FunctionError::NoSuchLibrary) };
                }
                (left, Some(name))
            }
            _ => (merge_libraries(functions.libraries(), &given, policy, is_plain_port, &change)?, None),
        };
        if libraries != *functions.libraries() {
            check(&libraries).map_err(FunctionError::InvalidLibraries)?;
            let (id, base) = (node.env.rng.u64(), functions.version());
            let command = MetaCommand::ChangeFunctions(FunctionsChange { id, base, libraries, deleted });
            let is_decided = |map: &ClusterMap| map.functions.version() != base || map.pairing.is_read_only();
            node.metadata.propose_until_seen(&command, until, is_decided).await?;
            if !node.topology.map().functions.made(id) {
                // A concurrent change was applied first, so compute this one again from the new state.
                continue;
            }
        }
        drop(turn);
        node.metadata.wait_for_map(node.topology.map().epoch).await;
        return Ok(match (&change, given.first()) {
            (Change::Load { .. }, Some((name, _))) => text(name.clone()),
            _ => Reply::Ok,
        });
    }
}

/// Combines the existing libraries with the `given` ones, according to `policy`.
fn merge_libraries(
    existing: &Libraries,
    given: &[(String, FunctionLibrary)],
    policy: Policy,
    is_plain_port: bool,
    change: &Change,
) -> Result<Libraries, FunctionError> {
    let mut libraries = if policy == Policy::Flush { Libraries::new() } else { existing.clone() };
    for (name, library) in given {
        let before = libraries.insert(name.clone(), library.clone());
        if policy == Policy::Append && before.is_some_and(|before| is_plain_port || before != *library) {
            return Err(match change {
                Change::Load { .. } => FunctionError::LoadedLibraryExists(name.clone()),
                _ => FunctionError::RestoredLibraryExists(name.clone()),
            });
        }
    }
    Ok(libraries)
}

/// Runs a library's source to find out which functions it registers.
async fn load_library(node: &Arc<Node>, text: Bytes) -> Result<(String, FunctionLibrary), FunctionError> {
    let name = library_name(&text).map_err(FunctionError::InvalidHeader)?;
    let job = Arc::new(Invocation {
        source: Arc::new(Source::function(text.clone(), String::new(), false)),
        keys: Vec::new(),
        args: Vec::new(),
        read_only: true,
        user: node.acl.default_user(),
        reach: Reach::Unknown,
        out_of_memory: false,
        database: None,
    });
    let scripts = node.scripts.clone();
    let load = move || scripts.with_vm(|vm| vm.declared(&job)).flatten();
    let ended = node.env.spawn.compute("script", load);
    let functions = ended.await.map_err(|_| FunctionError::LoadAborted)?.map_err(FunctionError::Load)?;
    Ok((name, FunctionLibrary { text, functions }))
}
