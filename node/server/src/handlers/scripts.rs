//! The SCRIPT command, and the lookup of the script that EVAL, EVALSHA or FCALL runs.

use super::error_reply;
use crate::control::error::ChangeError;
use crate::control::scripts;
use crate::node::Node;
use bytes::Bytes;
use std::sync::Arc;
use weir_command::error;
use weir_command::request::scripts::{ScriptCache, Scripting, Text};
use weir_script::Source;
use weir_stream::Reply;

pub(crate) const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";

/// Why SCRIPT LOAD or FLUSH failed. The text is the complete error reply.
#[derive(Debug, thiserror::Error)]
enum ScriptError {
    /// The script's `#!` line is invalid, or Lua could not compile the script.
    #[error("{0}")]
    Compile(String),
    /// The task that was compiling the script did not finish.
    #[error("ERR the script could not be compiled")]
    CompileAborted,
    /// This node's script cache rejected the script.
    #[error("{0}")]
    Cache(String),
    #[error(transparent)]
    Change(#[from] ChangeError),
}

/// Executes a subcommand that needs no other node. Returns any other as the error, to be passed to [`later`].
pub(super) fn now(node: &Node, call: Scripting) -> Result<Reply, Scripting> {
    Ok(match call {
        Scripting::Exists(names) => {
            let map = node.topology.map();
            let known = |name: &Bytes| Reply::Int(i64::from(node.scripts.find(name, &map.scripts).is_some()));
            Reply::Array(names.iter().map(known).collect())
        }
        Scripting::Kill => kill(node),
        call @ (Scripting::Load(_) | Scripting::Flush) => return Err(call),
    })
}

/// Stops the running script or function.
pub(super) fn kill(node: &Node) -> Reply {
    match node.scripts.kill() {
        true => Reply::Ok,
        false => error("NOTBUSY No scripts in execution right now."),
    }
}

/// Executes SCRIPT LOAD or FLUSH, which change the scripts of the whole cluster.
pub(super) async fn later(node: &Arc<Node>, call: Scripting) -> Reply {
    let changed = match call {
        Scripting::Load(text) => load(node, &text).await,
        _ => scripts::flush(&node.metadata).await.map(|()| Reply::Ok).map_err(ScriptError::Change),
    };
    changed.unwrap_or_else(error_reply)
}

async fn load(node: &Arc<Node>, text: &Bytes) -> Result<Reply, ScriptError> {
    let source = Arc::new(Source::new(text.clone()).map_err(ScriptError::Compile)?);
    let (scripts, compiled) = (node.scripts.clone(), source.clone());
    let compile = move || scripts.with_vm(|vm| vm.compile(&compiled).map(drop)).flatten();
    let ended = node.env.spawn.compute("script", compile);
    ended.await.map_err(|_| ScriptError::CompileAborted)?.map_err(ScriptError::Compile)?;
    node.scripts.remember(text, &node.topology.map().scripts).map_err(ScriptError::Cache)?;
    scripts::load(&node.metadata, &source).await?;
    Ok(Reply::Bulk(source.sha.clone().into()))
}

impl ScriptCache for Node {
    type Source = Arc<Source>;

    fn resolve(&self, text: &Text) -> Result<Arc<Source>, Reply> {
        match text {
            Text::Given(text) => self.scripts.admit(text, &self.topology.map().scripts).map_err(error),
            Text::Named(sha) => {
                self.scripts.find(sha, &self.topology.map().scripts).ok_or_else(|| error(NO_SCRIPT))
            }
            Text::Function(name) => self
                .scripts
                .function(name, &self.topology.map().functions)
                .ok_or_else(|| error("ERR Function not found")),
        }
    }
}
