//! The commands that read the jobs of one group.

use super::Job;
use crate::auth::Caller;
use crate::entries::{Detail, Fields, IN_PAGE, parts};
use crate::error::ApiError;
use crate::link::{Link, array, command, field, id};
use crate::statuses;
use crate::tasks::Task;
use weir_admin::Name;
use weir_admin::repair::{Pending, PendingFilter};
use weir_resp::Value;
use weir_stream::EntryId;

pub(super) struct Group<'a> {
    pub(super) link: Link,
    key: &'a Name,
    name: &'a Name,
    /// The `last-delivered-id`, which the server keeps below all waiting entries. In an indexed group, later entries
    /// may be in any state.
    pub(super) position: EntryId,
    /// Whether XINFO ENTRY is available. Otherwise states are estimated from the pending list and the position.
    pub(super) has_states: bool,
}

impl<'a> Group<'a> {
    pub(super) async fn open(
        caller: &Caller,
        db: u8,
        key: &'a Name,
        name: &'a Name,
    ) -> Result<Self, ApiError> {
        let mut link = caller.connect(db).await?;
        let groups = link.call(&command!["XINFO", "GROUPS", key]).await?;
        let is_named =
            |row: &&Value| field(row, "name").and_then(Value::bytes).is_some_and(|it| *it == name.0);
        let Some(row) = array(&groups)?.iter().find(is_named) else {
            return Err(ApiError::not_found(format!(
                "the stream has no group {name}; its page lists the groups"
            )));
        };
        let position = id(field(row, "last-delivered-id").ok_or_else(ApiError::unexpected_reply)?)?;
        let has_states = caller.may(&command!["XINFO", "ENTRY", key, name, position]);
        Ok(Group { link, key, name, position, has_states })
    }

    pub(super) async fn pending(
        &mut self,
        first: EntryId,
        last: EntryId,
        min_idle_ms: u64,
        count: usize,
    ) -> Result<Vec<Pending>, ApiError> {
        let filter = PendingFilter { key: self.key, group: self.name, consumer: None, min_idle_ms };
        Ok(Pending::list(&self.link.call(&filter.command(first, last, count).into_words()).await?)?)
    }

    pub(super) async fn fields(&mut self, id: EntryId, detail: Detail) -> Result<Option<Fields>, ApiError> {
        let reply = self.link.call(&command!["XRANGE", self.key, id, id]).await?;
        array(&reply)?.first().map(|row| Fields::of_reply(parts(row)?.1, detail)).transpose()
    }

    /// Reads the fields and tasks of those `jobs` that the stream still has, and returns their size.
    pub(super) async fn add_contents(&mut self, jobs: &mut [Job]) -> Result<usize, ApiError> {
        let reads = Vec::from_iter(jobs.iter().map(|job| command!["XRANGE", self.key, job.id, job.id]));
        let parse = |reply: &Value| {
            let Some(row) = array(reply)?.first() else { return Ok(None) };
            let (_, items) = parts(row)?;
            Ok(Some((Fields::of_reply(items, IN_PAGE)?, Task::of_reply(items))))
        };
        let mut bytes = 0;
        for (job, contents) in jobs.iter_mut().zip(self.link.call_all(&reads, parse).await?) {
            if let Some((fields, task)) = contents {
                bytes += fields.bytes;
                job.fields = Some(fields);
                job.task = task;
            }
        }
        Ok(bytes)
    }

    /// Replaces the estimated states of `jobs` with those of XINFO ENTRY, if that is available.
    pub(super) async fn add_states(&mut self, jobs: &mut [Job]) -> Result<(), ApiError> {
        if !self.has_states {
            return Ok(());
        }
        let ids = Vec::from_iter(jobs.iter().map(|job| job.id));
        let exact = statuses::read(&mut self.link, self.key, self.name, &ids, |status| status).await?;
        self.has_states = exact.is_some();
        for (job, mut status) in jobs.iter_mut().zip(exact.unwrap_or_default()) {
            // The group knows the ordering key only while the entry is in its index.
            status.key = status.key.or_else(|| job.status.key.take());
            job.status = status;
        }
        Ok(())
    }
}
