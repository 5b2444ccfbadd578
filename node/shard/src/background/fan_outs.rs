//! The leader's task that lets a group's newest jobs pass its refused fan-outs. See ADR 0064.

use super::payload_work::{Source, filled};
use crate::planted;
use crate::request::{Answer, Submission, submit};
use crate::state::Core;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::mpsc::WeakUnboundedSender;
use weir_env::mark;
use weir_env::time::{Duration, Instant, sleep};
use weir_stream::delivery::JobSearch;
use weir_stream::{Budget, Command, EntryId, Machine, Reply};

/// The pause between two rounds.
const PAUSE: Duration = Duration::from_millis(5);
/// A search is repeated after this many times its duration, which bounds its share of the CPU and the disk.
const PAUSE_PER_SEARCH: u32 = 8;
/// The least pause after finding that no job can be expedited.
const IDLE_PAUSE: Duration = Duration::from_millis(50);

/// The state of one group.
struct Progress {
    search: Option<JobSearch>,
    /// Whether the search has expedited a job. If not, the next one tries older jobs.
    has_expedited: bool,
    repeat_at: Instant,
}

pub(crate) async fn run(core: Arc<Core>, writes: WeakUnboundedSender<Submission>) {
    let mut groups = BTreeMap::<Source, Progress>::new();
    while writes.upgrade().is_some() && !planted::expedites_no_jobs() {
        let refused = core.refused_fan_outs.recent();
        groups.retain(|source, _| core.serving() && refused.binary_search(source).is_ok());
        if refused.is_empty() {
            core.refused_fan_outs.wait().await;
            continue;
        }
        let mut pause = IDLE_PAUSE;
        for source in refused.into_iter().filter(|_| core.serving()) {
            let new = || Progress { search: None, has_expedited: false, repeat_at: Instant::now() };
            let progress = groups.entry(source.clone()).or_insert_with(new);
            progress.round(&core, &writes, &source).await;
            if progress.search.is_some() {
                pause = PAUSE;
            }
        }
        sleep(pause).await;
    }
}

impl Progress {
    async fn round(&mut self, core: &Core, writes: &WeakUnboundedSender<Submission>, source: &Source) {
        let began = Instant::now();
        if began >= self.repeat_at {
            let older = self.search.as_ref().filter(|_| !self.has_expedited).and_then(JobSearch::oldest);
            self.search = search(core, writes, source, older.unwrap_or(EntryId::MAX)).await;
            self.has_expedited = false;
            let least = if self.search.is_some() { Duration::ZERO } else { IDLE_PAUSE };
            self.repeat_at = Instant::now() + least.max(began.elapsed() * PAUSE_PER_SEARCH);
        }
        let next = self.search.as_mut().and_then(|search| {
            let (budget, machine) = view(core)?;
            search.next_command(&budget, &machine)
        });
        if let Some(command) = next {
            mark!("jobs pass refused fan-outs");
            self.has_expedited |= log(core, writes, command).await.is_some();
        }
    }
}

/// Returns a complete search that has found jobs.
async fn search(
    core: &Core,
    writes: &WeakUnboundedSender<Submission>,
    (database, key, group): &Source,
    before: EntryId,
) -> Option<JobSearch> {
    let mut search = view(core)
        .and_then(|(budget, machine)| JobSearch::start(&budget, &machine, (*database, key, group), before))?;
    loop {
        let read = view(core).map(|(budget, machine)| search.next_read(&budget, &machine))?;
        let Some(reply) = read else { return search.oldest().map(|_| search) };
        let Some(Reply::Entries(entries)) = filled(reply).await else { return None };
        match search.learn(&entries) {
            Some(skip) => log(core, writes, skip).await?,
            None => tokio::task::yield_now().await,
        }
    }
}

/// The budget and a clone of the state, while this node leads.
fn view(core: &Core) -> Option<(Budget, Machine)> {
    let budget = core.budget().filter(|_| core.serving())?;
    Some((budget, core.lock().machine.clone()))
}

/// Returns `None` unless the command is known to have been applied.
async fn log(core: &Core, writes: &WeakUnboundedSender<Submission>, command: Command) -> Option<()> {
    let answer = core.holds.unless_stopped(command, |command| submit(writes, command)).await;
    matches!(answer.flatten()?, Answer::Reply { reply: Reply::Ok, .. }).then_some(())
}
