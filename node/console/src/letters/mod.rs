//! Dead letters: pages of them, and their counts by error, ordering key and task.

pub(crate) mod list;
pub(crate) mod summary;

use crate::error::ApiError;
use crate::extract::optional_id;
use crate::link::{Argument, Link};
use crate::tasks::Task;
use serde::Deserialize;
use weir_admin::Name;
use weir_admin::dlq::{ContentFilter, Filter, KeyFields, Letter, Scan};

/// The most entries that one request searches.
const EXAMINED_MAX: u64 = 10_000;
/// A longer ordering key is left out, because a shortened one would select other letters.
const KEY_BYTES_MAX: usize = 1024;

/// Letters of a dead-letter stream. All filters apply.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Query {
    key: Name,
    #[serde(default)]
    db: u8,
    stream: Option<Name>,
    group: Option<Name>,
    ordering_key: Option<Name>,
    task: Option<Name>,
    error: Option<Name>,
    error_line: Option<Name>,
    error_pattern: Option<Name>,
    source_id: Option<String>,
    /// One letter, in more detail.
    id: Option<String>,
    min_id: Option<String>,
    count: Option<usize>,
    /// The most entries to search.
    examine: Option<u64>,
}

impl Query {
    fn examined_max(&self) -> Result<u64, ApiError> {
        match self.examine.unwrap_or(EXAMINED_MAX) {
            count @ 1..=EXAMINED_MAX => Ok(count),
            _ => Err(ApiError::invalid(format!("`examine` must be between 1 and {EXAMINED_MAX}"))),
        }
    }

    /// The one filter that the scan does not apply.
    fn matches_task(&self, letter: &Letter) -> bool {
        Task::of(letter.payload()).matches(self.task.as_ref())
    }

    async fn scan(&self, link: &mut Link) -> Result<Scan, ApiError> {
        let bytes = |name: &Option<Name>| name.as_ref().map(Argument::to_bytes);
        let filter = Filter {
            ids: optional_id("id", &self.id)?.map(|id| [id].into()),
            first: optional_id("min_id", &self.min_id)?,
            last: None,
            stream: bytes(&self.stream),
            group: bytes(&self.group),
        };
        let contents = ContentFilter::new(bytes(&self.ordering_key), bytes(&self.error))
            .with_error_line(bytes(&self.error_line))
            .with_error_pattern(bytes(&self.error_pattern))
            .with_source_id(optional_id("source_id", &self.source_id)?);
        Ok(Scan::start(link, self.key.to_bytes(), filter).await?.matching(contents))
    }
}

async fn ordering_key(
    link: &mut Link,
    key_fields: &mut KeyFields,
    letter: &Letter,
) -> Result<Option<Name>, ApiError> {
    let value = key_fields.get(link, letter).await?.and_then(|field| letter.value(&field));
    Ok(value.filter(|key| key.len() <= KEY_BYTES_MAX).map(|key| Name::from(&key[..])))
}
