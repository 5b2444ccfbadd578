//! Configures a queue and one of its groups, with the script that the Python and TypeScript libraries use.

use super::Queue;
use super::new_job::DEFAULT_GROUP;
use crate::command::Cmd;
use crate::commands::millis;
use crate::error::Error;
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use std::time::Duration;
use weir_resp::Value;

const SCRIPT: &str = concat!(include_str!("common.lua"), include_str!("setup.lua"));
/// On a full node, the script only creates a missing group, because only workers can drain the node.
const MODES: [Option<&str>; 3] = [None, Some("memory-full"), Some("disk-full")];

/// A call of [`Queue::set_up`]. Await it to run it.
#[derive(Debug)]
#[must_use = "a call does nothing until it is awaited"]
pub struct SetUp {
    queue: Queue,
    group: String,
    /// The arguments of `XGROUP POLICY`, by option.
    options: BTreeMap<&'static str, [String; 1]>,
}

impl Queue {
    /// Creates the stream and `group` as a Python or TypeScript worker does. Call it at every start.
    ///
    /// The group follows the jobs' keys and priorities, and dead-letters a job after ten attempts. Finished jobs are deleted.
    /// An option is applied only when its value in the program changes, so a restart keeps an operator's change.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// client.queue("books").set_up("workers").attempts(5).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`] if an option is invalid, and [`Error::Invalid`] if the queue's name has a stray brace.
    pub fn set_up(&self, group: impl Into<String>) -> SetUp {
        SetUp { queue: self.clone(), group: group.into(), options: BTreeMap::new() }
    }

    pub(super) fn default_group(&self) -> String {
        let groups = self.groups.lock();
        groups
            .first()
            .filter(|_| !groups.contains(DEFAULT_GROUP))
            .map_or(DEFAULT_GROUP, String::as_str)
            .to_owned()
    }

    /// The start of the names of its other keys, which puts those into the stream's slot.
    fn prefix(&self) -> Result<Vec<u8>, Error> {
        let after_brace = self.stream.splitn(2, |byte| *byte == b'{').nth(1).unwrap_or_default();
        match after_brace.iter().position(|byte| *byte == b'}') {
            Some(1..) => Ok(self.stream.to_vec()),
            _ if self.stream.contains(&b'}') => Err(Error::Invalid(
                "braces in the name of a queue must enclose a hash tag, as in {shop}:orders".into(),
            )),
            _ => Ok([b"{", &self.stream[..], b"}"].concat()),
        }
    }
}

impl SetUp {
    /// Dead-letters a job after this many attempts.
    pub fn attempts(self, attempts: u32) -> Self {
        self.with("maxdeliver", attempts.to_string())
    }

    /// Retries the jobs of a dead worker after this time. The default is 30 seconds.
    pub fn lease(self, lease: Duration) -> Self {
        self.with("ackwait", millis(lease.max(Duration::from_secs(1))).to_string())
    }

    /// Sets the waits between attempts, of which the last repeats. The default rises from one second to five minutes.
    pub fn backoff(self, waits: impl IntoIterator<Item = Duration>) -> Self {
        let waits = Vec::from_iter(waits.into_iter().map(|wait| millis(wait).to_string()));
        self.with("backoff", if waits.is_empty() { "0".to_owned() } else { waits.join(",") })
    }

    fn with(mut self, option: &'static str, value: String) -> Self {
        self.options.insert(option, [value]);
        self
    }

    async fn run(self) -> Result<(), Error> {
        let SetUp { queue, group, options } = self;
        let (prefix, options) = (queue.prefix()?, serde_json::json!(options).to_string());
        let mut result = Ok((Value::Null, Vec::<String>::new()));
        for mode in MODES {
            let flags = mode.map_or("", |_| "#!lua flags=allow-oom\n");
            let cmd = Cmd::write("EVAL").arg([flags, SCRIPT].concat()).int(3).key(&queue.stream);
            let cmd = cmd.key([&prefix[..], b":dead"].concat()).key([&prefix[..], b":options"].concat());
            let cmd = mode.into_iter().fold(cmd.arg(&group).arg(&options), Cmd::arg);
            result = queue.client.call(cmd.idempotent()).await;
            if !matches!(&result, Err(Error::Server(error)) if error.code() == "OOM") {
                break;
            }
        }
        for warning in result?.1 {
            tracing::warn!(target: "weir_client", stream = ?queue.stream, group, warning, "setting up a queue");
        }
        queue.groups.lock().insert(group);
        Ok(())
    }
}

impl IntoFuture for SetUp {
    type Output = Result<(), Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}
