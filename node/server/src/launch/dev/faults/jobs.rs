//! Finds the jobs that are unfinished or dead.

use super::cluster::Cluster;
use anyhow::Context;
use serde::Serialize;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::io::DuplexStream;
use weir_admin::{Name, StreamList, StreamQuery};
use weir_env::time::{sleep, timeout};
use weir_resp::{Connection, Value};
use weir_stream::Database;

/// The time limit for a survey, which may have to wait for an election.
const SURVEY_MAX: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The most rows of each kind that are kept.
const ROWS_MAX: usize = 10_000;

#[derive(Default, Clone, Serialize)]
pub(super) struct Jobs {
    pub(super) unfinished_jobs: Vec<Unfinished>,
    pub(super) dead_jobs: Vec<Dead>,
    /// Why jobs may be missing.
    pub(super) jobs_error: Option<String>,
}

#[derive(Clone, Serialize)]
pub(super) struct Unfinished {
    pub(super) stream: Name,
    pub(super) db: u8,
    /// `None` if the stream has no group yet.
    pub(super) group: Option<Name>,
    pub(super) waiting: u64,
    pub(super) pending: u64,
}

#[derive(Clone, Serialize)]
pub(super) struct Dead {
    pub(super) stream: Name,
    pub(super) db: u8,
    pub(super) jobs: u64,
    /// The first line of the newest one's error, or else why it died.
    pub(super) last_error: Name,
}

impl Jobs {
    /// Adds those of a later survey.
    pub(super) fn add(&mut self, later: Jobs) {
        let known = self.unfinished_jobs.len();
        for new in later.unfinished_jobs {
            let is_same = |old: &&mut Unfinished| {
                (&old.stream, old.db, &old.group) == (&new.stream, new.db, &new.group)
            };
            match self.unfinished_jobs[..known].iter_mut().find(is_same) {
                Some(old) => {
                    (old.waiting, old.pending) =
                        (old.waiting.saturating_add(new.waiting), old.pending + new.pending)
                }
                None => self.unfinished_jobs.push(new),
            }
        }
        self.dead_jobs.extend(later.dead_jobs);
        self.unfinished_jobs.truncate(ROWS_MAX);
        self.dead_jobs.truncate(ROWS_MAX);
        self.jobs_error = self.jobs_error.take().or(later.jobs_error);
    }
}

/// Returns the jobs of one database or all.
pub(super) async fn survey(cluster: &Cluster, database: Option<Database>) -> Jobs {
    let mut last_error = anyhow::anyhow!("the cluster has not replied");
    let attempts = async {
        loop {
            match read(cluster, database).await {
                Ok(jobs) => return jobs,
                Err(error) => last_error = error,
            }
            sleep(RETRY_PAUSE).await;
        }
    };
    let jobs = timeout(SURVEY_MAX, attempts).await;
    jobs.unwrap_or_else(|_| Jobs { jobs_error: Some(last_error.to_string()), ..Jobs::default() })
}

async fn read(cluster: &Cluster, database: Option<Database>) -> anyhow::Result<Jobs> {
    let (stream, password) = cluster.connect_directly().context("no node is up")?;
    let mut connection = Connection::new(stream);
    if !password.is_empty() {
        call(&mut connection, &["AUTH", password]).await?;
    }
    // For Weir's tools, `plain-database` renumbers no database.
    call(&mut connection, &["HELLO", "2", "SETNAME", weir_admin::TOOL_NAME]).await?;
    let query = StreamQuery {
        db: database.map(Database::number),
        count: StreamQuery::ROWS_MAX,
        ..StreamQuery::default()
    };
    let reply = call(&mut connection, &query.command()).await?;
    if let Some(error) = reply.error() {
        return Ok(Jobs { jobs_error: Some(String::from_utf8_lossy(error).into_owned()), ..Jobs::default() });
    }
    let list: StreamList = serde_json::from_slice(reply.bytes().context("the reply is not a string")?)?;
    anyhow::ensure!(list.missing_shards.is_empty(), "a shard has no leader");

    let (mut jobs, mut seen) = (Jobs::default(), BTreeSet::new());
    if list.totals.streams > list.streams.len() as u64 {
        jobs.jobs_error =
            Some(format!("only the {} streams with the largest backlogs were read", list.streams.len()));
    }
    for row in &list.streams {
        let (stream, db) = (&row.key, row.db);
        let unfinished =
            |group, waiting, pending| Unfinished { stream: stream.clone(), db, group, waiting, pending };
        let groups =
            row.groups.iter().map(|group| unfinished(Some(group.name.clone()), group.lag, group.pending));
        let without_group = row.groups.is_empty().then(|| unfinished(None, row.lag, 0));
        jobs.unfinished_jobs
            .extend(groups.chain(without_group).filter(|jobs| jobs.waiting > 0 || jobs.pending > 0));
        // Several streams may share one for their dead letters.
        for letters in row.dead_letters.iter().filter(|letters| letters.length > 0) {
            if seen.insert((db, letters.key.clone())) {
                let last_error = last_error(&mut connection, db, &letters.key).await?;
                jobs.dead_jobs.push(Dead { stream: stream.clone(), db, jobs: letters.length, last_error });
            }
        }
    }
    Ok(jobs)
}

/// Empty if the letter cannot be read.
async fn last_error(connection: &mut Connection<DuplexStream>, db: u8, key: &Name) -> anyhow::Result<Name> {
    call(connection, &["SELECT", &db.to_string()]).await?;
    let letters = call(connection, &[&b"XREVRANGE"[..], &key.0, b"+", b"-", b"COUNT", b"1"]).await?;
    let fields =
        letters.items().first().and_then(|letter| letter.items().get(1)).map_or(&[][..], Value::items);
    let value = |name: &str| {
        let pair = fields
            .as_chunks::<2>()
            .0
            .iter()
            .rfind(|pair| pair[0].bytes().is_some_and(|field| field == name))?;
        pair[1].bytes().and_then(|value| value.split(|byte| *byte == b'\n').next()).map(Name::from)
    };
    Ok(value("dead-error").or_else(|| value("dead-reason")).unwrap_or_default())
}

async fn call(
    connection: &mut Connection<DuplexStream>,
    command: &[impl AsRef<[u8]>],
) -> anyhow::Result<Value> {
    connection.send(command).await?;
    Ok(connection.receive().await?)
}
