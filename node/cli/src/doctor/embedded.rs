//! Runs the checks within a node, for the console.

use super::collect::Inspector;
use super::gap::Gap;
use super::report::{Report, Severity};
use super::{STALE_AFTER, checks, judge};
use weir_admin::Name;
use weir_env::BoxStream;

/// Returns the document of `weir doctor --json` for the `streams` worst streams, or for `only` that database and key.
///
/// `plain` is a logged-in connection to a plain port. `own` is one to the client port of the same node, unless the user may not
/// inspect the cluster. No other connection is opened, so the other nodes' own checks are reported as not run.
pub async fn diagnose(
    plain: BoxStream,
    own: Option<BoxStream>,
    only: Option<(u8, Name)>,
    streams: usize,
) -> String {
    let mut inspector = Inspector::over(plain, own.is_some()).await;
    let (status, nodes) = match own {
        Some(own) => Inspector::own_node(own, only.is_none()).await,
        None => (Err(Gap::new("this user may not run WEIR STATUS and INFO")), Vec::new()),
    };
    let is_ignored = |code: &&str| only.is_some() && !checks::stream_codes().any(|kept| kept == *code);
    let mut report =
        Report::new(checks::codes(), checks::codes().into_iter().filter(is_ignored).map(str::to_owned));
    let listing = match &only {
        Some((db, key)) => inspector.list_one(*db, key).await,
        None => inspector.list(streams, None).await,
    };
    judge(&mut inspector, status, nodes, listing, STALE_AFTER, &mut report).await;
    report.finish(report.findings.iter().all(|finding| finding.severity < Severity::Warning));
    serde_json::to_string(&report).unwrap_or_default()
}
