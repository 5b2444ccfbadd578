//! Job records: one row for each job of XSUBMIT, which changes in the same log entry as the job. See ADR 0053.
//!
//! | Module | Job |
//! |---|---|
//! | `part` | the parts of a record, and links to values that have left it |
//! | `record` | one record and its packed strings |
//! | `table` | stores the records, and derives every index from them |
//! | `details` | moves large values out of the records, so that they can leave memory |
//! | `release` | appends the held jobs whose fields have moved |
//! | `rows` | serialization |
//! | `journal` | collects what a group does to its entries |
//! | `ending` | ends and reopens a record, and updates the jobs that depend on it |
//! | `retention` | shrinks and removes ended records |
//! | `advance` | keeps the records and the queue in step |
//! | `adoption` | passes the jobs of a missing default group to another |
//! | `submit` | XSUBMIT and XPROMOTE |
//! | `validate` | checks the invariants |

mod adoption;
mod advance;
mod details;
mod ending;
mod journal;
mod part;
mod record;
mod release;
mod retention;
mod rows;
mod submit;
mod table;
mod validate;

pub use table::RecordStats;

pub(crate) use advance::{Pass, Work};
pub(crate) use journal::{EntryEvent, Journal};
pub(crate) use part::{Detail, Part};
pub(crate) use record::{Ending, JobRecord, Phase, merged_notes};
pub(crate) use rows::record_changes;
pub(crate) use table::{RecordDebris, Records};
