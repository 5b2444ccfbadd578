//! Progress on standard error: a bar on a terminal, plain lines elsewhere.

use crate::terminal::{note, printable};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use std::time::Duration;
use weir_admin::{Progress, SlotMove, Task, abbreviate_slots, group_name};
use weir_env::time::Instant;

/// Shorter work shows no progress.
pub(crate) const PROGRESS_AFTER: Duration = Duration::from_secs(1);
const SPINNER: &str = "{spinner} {elapsed} {msg}";
const BAR: &str = "{spinner} {bar:40.cyan} {pos:>3}% {elapsed}\n  {msg}";
const TICK: Duration = Duration::from_millis(100);
/// The shortest time between plain lines.
const LINE_INTERVAL: Duration = Duration::from_secs(1);
/// An unchanged plain line is repeated this often.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

/// Clears its bar when dropped.
pub(crate) struct Meter {
    bar: ProgressBar,
    /// The most moves seen at once. Finished ones leave the status.
    moves: usize,
    last_line: Option<(String, Instant)>,
}

impl Meter {
    pub(crate) fn new(moves: usize) -> Meter {
        let bar = ProgressBar::new(100).with_style(style(SPINNER)).with_finish(ProgressFinish::AndClear);
        bar.enable_steady_tick(TICK);
        Meter { bar, moves, last_line: None }
    }

    /// Shows the overall progress, and what a blocked or else the most advanced move is waiting for.
    pub(crate) fn show(&mut self, operations: &[Progress]) {
        let is_move = |operation: &&Progress| matches!(operation.task, Task::Move(_) | Task::Migrate(_));
        let Some(current) = operations.iter().rev().max_by_key(|o| (is_move(o), o.blocked, o.percent)) else {
            return;
        };
        let running = operations.iter().filter(is_move);
        self.moves = self.moves.max(running.clone().count());
        let left: usize = running.map(|operation| 100usize.saturating_sub(operation.percent.into())).sum();
        let percent = ((100 - left / self.moves.max(1)) as u64).max(self.bar.position()).min(99);
        self.bar.set_style(style(BAR));
        self.bar.set_position(percent);
        let text = format!("{}: waiting for {}", task_name(&current.task), current.waiting_for);
        self.say(&if self.bar.is_hidden() { format!("{percent:>2}% {text}") } else { text });
    }

    pub(crate) fn say(&mut self, text: &str) {
        let text = printable(text.as_bytes());
        if !self.bar.is_hidden() {
            return self.bar.set_message(text);
        }
        let interval = |last: &str| if last == text { REPEAT_INTERVAL } else { LINE_INTERVAL };
        if self.last_line.as_ref().is_none_or(|(last, at)| at.elapsed() >= interval(last)) {
            note(&format!("[{:>3}s] {text}", self.bar.elapsed().as_secs()));
            self.last_line = Some((text, Instant::now()));
        }
    }
}

/// A [`Meter`] that appears only once the work has taken [`PROGRESS_AFTER`].
pub(crate) struct LateMeter {
    started: Instant,
    meter: Option<Meter>,
}

impl LateMeter {
    pub(crate) fn new() -> LateMeter {
        LateMeter { started: Instant::now(), meter: None }
    }

    pub(crate) fn say(&mut self, text: &str) {
        if self.started.elapsed() >= PROGRESS_AFTER {
            self.meter.get_or_insert_with(|| Meter::new(0)).say(text);
        }
    }
}

pub(crate) fn task_name(task: &Task) -> String {
    match task {
        Task::Move(step) => format!("move {} to {}", group_name(step.shard), step.to.join(", ")),
        Task::Replace { node } => format!("replace {node}"),
        Task::Remove { node } => format!("remove {node}"),
        Task::Migrate(SlotMove { slots, source, destination, .. }) => {
            format!("move slots {} from shard {source} to {destination}", abbreviate_slots(slots))
        }
        Task::Retire { shard } => format!("remove shard {shard}"),
    }
}

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).expect("the templates are valid")
}
