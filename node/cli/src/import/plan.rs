//! The two passes of an import: check everything, then load.

use super::Request;
use super::file::Files;
use super::functions::Mismatches;
use super::live::{Follower, Replication};
use super::report::{Report, counted};
use super::streams;
use crate::terminal::{CheckFailed, note, print, print_json};
use crate::transfer::{Check, Comparison, Existing, LoadOptions, Loader, Sink, Target};
use anyhow::Result;
use serde::Serialize;
use serde_json::{Value, json};
use weir_env::Env;
use weir_stream::transfer::Fragment;

/// The result of the first pass.
#[derive(Serialize)]
struct Plan {
    #[serde(flatten)]
    report: Report,
    /// How the source's keys compare with the cluster's.
    comparison: Comparison,
    libraries: Mismatches,
    /// The identical streams that differ in state that Redis does not replicate.
    #[serde(skip)]
    unreplicated: Comparison,
}

/// Imports or verifies, or shows the plan.
pub(super) async fn run(
    request: &Request,
    files: Files,
    replication: Option<Replication>,
    target: &Target,
) -> Result<()> {
    // A follower needs the expired keys too, because the source may have extended their TTLs since its snapshot.
    let now_ms = if request.follows() { 0 } else { Env::system().clock.wall_ms() };
    let mut check = Check::deferring(target, request.ignored, request.strictness.defer()).await?;
    let report = scan(request, &files, now_ms, &mut check).await?;
    let (mut comparison, libraries) = (check.finish().await?, report.functions.compare(target).await?);
    let unreplicated = streams::compare(request, &files, target, &mut comparison).await?;
    let plan = Plan { report, comparison, libraries, unreplicated };
    if request.verify {
        return verify(request, &plan, target).await;
    }
    let existing = match plan.decide(request) {
        decision if request.dry_run => {
            return finish_dry_run(request, &plan, &plan.outlook(), decision.err());
        }
        Err(refusal) => return refuse(request, &plan, &refusal),
        Ok(existing) => existing,
    };
    if request.follows() {
        warn_of_other_keys(&plan.comparison, target).await?;
    }
    let following = replication.as_ref().map(|replication| replication.following(request, &plan.report));
    let streams = plan.comparison.streams.clone();
    let mut loader =
        Loader::open(target, LoadOptions { existing, following, ignored: request.ignored, streams }).await?;
    if !plan.libraries.is_empty() {
        plan.report.functions.load(target).await?;
    }
    let (loaded, followed) = match replication {
        Some(replication) => {
            let mut follower = Follower::new(request, target, replication, loader);
            (follower.load(files).await?, Some(Box::pin(follower.run()).await?))
        }
        None => {
            files
                .feed("importing", &request.databases, &mut Report::new(request, now_ms), &mut loader)
                .await?;
            (loader.finish().await?, None)
        }
    };
    let mut text = format!("Imported {}", counted(loaded.keys, "key", "keys"));
    if loaded.skipped > 0 {
        text += &format!("; {} there already", counted(loaded.skipped, "was", "were"));
    }
    if plan.report.unsupported_keys() > 0 {
        text += &format!("; {} left behind", counted(plan.report.unsupported_keys(), "was", "were"));
    }
    let (mut result, mut text) = (json!({ "imported": loaded.keys }), format!("{text}."));
    if let Some(followed) = followed {
        text += &format!("\n{}", followed.text());
        result["followed"] = serde_json::to_value(followed)?;
    }
    show(request, &plan, result, &text)
}

async fn warn_of_other_keys(comparison: &Comparison, target: &Target) -> Result<()> {
    let others = target.key_count().await?.saturating_sub(comparison.identical + comparison.different);
    if others > 0 {
        note(&format!("the cluster has {} that the source lacks; they stay", counted(others, "key", "keys")));
    }
    Ok(())
}

/// A dry run without a cluster.
pub(super) async fn assess(request: &Request, files: &Files) -> Result<()> {
    let report = scan(request, files, Env::system().clock.wall_ms(), &mut Nowhere).await?;
    finish_dry_run(request, &report, "", report.check(request).err())
}

async fn scan(request: &Request, files: &Files, now_ms: u64, sink: &mut impl Sink) -> Result<Report> {
    let mut report = Report::new(request, now_ms);
    files.feed("checking", &request.databases, &mut report, sink).await?;
    files.ensure_disjoint(&request.databases, &report).await?;
    Ok(report)
}

impl Plan {
    fn decide(&self, request: &Request) -> Result<Existing> {
        self.report.check(request)?;
        let existing = self.comparison.decide(request.replace)?;
        self.libraries.decide(request.replace)?;
        Ok(existing)
    }

    fn outlook(&self) -> String {
        let Comparison { missing, identical, different, .. } = self.comparison;
        format!(
            "Keys: {missing} new, {identical} identical in the cluster, {different} different in the cluster.\n"
        )
    }
}

/// Something that is printed as tables, or as the fields of the JSON result.
trait Printed: Serialize {
    fn tables(&self) -> String;
}

impl Printed for Report {
    fn tables(&self) -> String {
        self.text()
    }
}

impl Printed for Plan {
    fn tables(&self) -> String {
        self.report.text()
    }
}

fn show(request: &Request, findings: &impl Printed, mut result: Value, conclusion: &str) -> Result<()> {
    if !request.json {
        return print(format!("{}\n\n{conclusion}", findings.tables()).trim_end());
    }
    if let (Some(result), Value::Object(fields)) = (result.as_object_mut(), serde_json::to_value(findings)?) {
        result.extend(fields);
    }
    print_json(&result)
}

/// Prints the findings that explain the refusal, in the one document that `--json` allows.
fn refuse(request: &Request, plan: &Plan, refusal: &anyhow::Error) -> Result<()> {
    let message = refusal.to_string();
    show(request, plan, json!({ "error": message }), "")?;
    Err(anyhow::Error::new(CheckFailed("the import was refused")).context(message))
}

fn finish_dry_run(
    request: &Request,
    findings: &impl Printed,
    outlook: &str,
    refusal: Option<anyhow::Error>,
) -> Result<()> {
    let refusal =
        refusal.map(|error| error.to_string().trim_start_matches("nothing was changed: ").to_owned());
    let verdict =
        refusal.as_ref().map(|why| format!("The import would be refused: {why}\n")).unwrap_or_default();
    let result = json!({ "dry_run": true, "refusal": refusal });
    show(request, findings, result, &format!("{outlook}{verdict}Dry run: nothing was changed."))
}

async fn verify(request: &Request, plan: &Plan, target: &Target) -> Result<()> {
    let Plan { report, comparison, libraries, unreplicated } = plan;
    let Comparison { missing, identical, different, .. } = *comparison;
    let only_in_cluster = target.key_count().await?.saturating_sub(identical + different);
    let failure = if missing + different > 0 || !libraries.is_empty() {
        Some(
            "the cluster differs from the source, or --map-db and --database differ from those of the import",
        )
    } else {
        (report.unsupported_keys() > 0 && !request.skip_unsupported)
            .then_some("the source has keys that cannot be imported: pass --skip-unsupported to ignore them")
    };
    let mut lines = vec![format!(
        "Keys: {identical} identical, {different} different, {missing} missing, {only_in_cluster} only in the cluster."
    )];
    lines.extend(comparison.differences.iter().map(|difference| format!("  different: {difference}")));
    lines.extend(comparison.last_id_advice().map(|advice| format!("  {advice}")));
    lines.extend(comparison.missing_examples.iter().map(|key| format!("  missing: {key}")));
    lines.extend(libraries.different.iter().map(|name| format!("  different: function library {name}")));
    lines.extend(libraries.missing.iter().map(|name| format!("  missing: function library {name}")));
    if unreplicated.different > 0 {
        lines.push(format!(
            "As on a replica, {} only in state that Redis does not replicate, such as delivery counts and unused consumers:",
            counted(unreplicated.different, "stream differs", "streams differ")
        ));
        lines.extend(unreplicated.differences.iter().map(|difference| format!("  {difference}")));
    }
    let result = json!({
        "verified": failure.is_none(),
        "only_in_cluster": only_in_cluster,
        "unreplicated": { "count": unreplicated.different, "differences": unreplicated.differences },
    });
    show(request, plan, result, &lines.join("\n"))?;
    failure.map_or(Ok(()), |failure| Err(CheckFailed(failure).into()))
}

struct Nowhere;

impl Sink for Nowhere {
    async fn push(&mut self, _: Fragment) -> Result<()> {
        Ok(())
    }
}
