//! Lua scripts.

use crate::arg::ToArg;
use crate::client::{Call, Client};
use crate::command::{Args, Cmd, Repeat};
use crate::reply::FromValue;
use sha1::{Digest, Sha1};
use std::sync::Arc;

/// A Lua script and its hash, for [`Client::eval`]. Cloning is cheap.
#[derive(Debug, Clone)]
pub struct Script {
    source: Arc<str>,
    hash: Arc<str>,
}

impl Script {
    /// Computes the hash of a script. Nothing is sent.
    pub fn new(source: impl AsRef<str>) -> Script {
        let source = source.as_ref();
        let hash: String = Sha1::digest(source).iter().map(|byte| format!("{byte:02x}")).collect();
        Script { source: source.into(), hash: hash.into() }
    }

    /// Returns the SHA-1 hash in hexadecimal, as `EVALSHA` takes it.
    pub fn hash(&self) -> &str {
        &self.hash
    }
}

/// A builder for running a script, created by [`Client::eval`].
#[must_use = "a call does nothing until it is sent"]
pub struct Eval {
    client: Client,
    script: Script,
    keys: Vec<Vec<u8>>,
    args: Args,
    repeat: Repeat,
}

impl Eval {
    /// Adds an element to `KEYS`. Keys determine which node runs the script.
    pub fn key(mut self, key: impl AsRef<[u8]>) -> Self {
        self.keys.push(key.as_ref().to_vec());
        self
    }

    /// Adds an element to `ARGV`.
    pub fn arg<K>(mut self, arg: impl ToArg<K>) -> Self {
        self.args.push(arg.to_arg());
        self
    }

    /// Runs the script with `EVALSHA_RO`, so that it cannot write and is retried after a lost reply.
    pub fn is_read(mut self) -> Self {
        self.repeat = Repeat::Read;
        self
    }

    /// Marks the script as idempotent, so that it is retried after a lost reply.
    pub fn is_idempotent(mut self) -> Self {
        self.repeat = Repeat::Idempotent;
        self
    }

    /// Returns a call that decodes the script's result as `T`.
    pub fn query<T: FromValue>(self) -> Call<T> {
        let read_only = self.repeat == Repeat::Read;
        let build = |name, script: &str| {
            let mut cmd = super::keys(Cmd::write(name).arg(script).int(self.keys.len()), &self.keys);
            cmd.args.append(&self.args);
            Cmd { repeat: self.repeat, ..cmd }
        };
        let by_source = build(if read_only { "EVAL_RO" } else { "EVAL" }, &self.script.source);
        let by_hash = build(if read_only { "EVALSHA_RO" } else { "EVALSHA" }, &self.script.hash);
        self.client.call(Cmd { on_noscript: Some(Arc::new(by_source)), ..by_hash })
    }
}

impl Client {
    /// Runs a script by its hash, and sends its source if the server does not have it.
    ///
    /// A transaction always contains the source, because it cannot be retried in part.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// let add = weir_client::Script::new("return redis.call('INCRBY', KEYS[1], ARGV[1])");
    /// let total: i64 = client.eval(&add).key("visits").arg(5).query().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`](crate::Error::Server) if the script fails; it keeps the writes that it made until
    /// then. Returns [`Error::Unknown`](crate::Error::Unknown) if the reply was lost.
    pub fn eval(&self, script: &Script) -> Eval {
        let (client, script) = (self.clone(), script.clone());
        Eval { client, script, keys: Vec::new(), args: Args::default(), repeat: Repeat::NotDone }
    }
}
