//! Progress in bytes and keys, on standard error: a bar on a terminal, plain lines elsewhere.

use crate::terminal::note;
use indicatif::{HumanBytes, HumanCount, ProgressBar, ProgressFinish, ProgressStyle};
use std::time::Duration;
use weir_env::time::Instant;

const SPINNER: &str = "{spinner} {elapsed} {msg}";
const BAR: &str = "{spinner} {bar:30.cyan} {percent:>3}% {elapsed} {msg}";
const BAR_INTERVAL: Duration = Duration::from_millis(100);
const LINE_INTERVAL: Duration = Duration::from_secs(2);

/// Clears its bar when dropped.
pub(crate) struct Throughput {
    bar: ProgressBar,
    verb: &'static str,
    bytes: u64,
    keys: u64,
    interval: Duration,
    shown: Instant,
}

impl Throughput {
    pub(crate) fn new(verb: &'static str, total_bytes: Option<u64>) -> Throughput {
        let (bar, template) = match total_bytes {
            Some(total) => (ProgressBar::new(total), BAR),
            None => (ProgressBar::no_length(), SPINNER),
        };
        let style = ProgressStyle::with_template(template).expect("the templates are valid");
        let bar = bar.with_style(style).with_finish(ProgressFinish::AndClear).with_message(verb);
        bar.enable_steady_tick(BAR_INTERVAL);
        let interval = if bar.is_hidden() { LINE_INTERVAL } else { BAR_INTERVAL };
        Throughput { bar, verb, bytes: 0, keys: 0, interval, shown: Instant::now() }
    }

    pub(crate) fn advance(&mut self, bytes: u64, keys: u64) {
        self.bytes += bytes;
        self.keys += keys;
        if self.shown.elapsed() >= self.interval {
            self.shown = Instant::now();
            self.show();
        }
    }

    fn show(&self) {
        let elapsed = self.bar.elapsed();
        let rate = HumanBytes((self.bytes as f64 / elapsed.as_secs_f64().max(0.001)) as u64);
        let keys = if self.keys > 0 { format!("{} keys, ", HumanCount(self.keys)) } else { String::new() };
        let text = format!("{}: {keys}{} ({rate}/s)", self.verb, HumanBytes(self.bytes));
        if !self.bar.is_hidden() {
            self.bar.set_position(self.bytes);
            return self.bar.set_message(text);
        }
        let percent = self.bar.length().map(|total| (self.bytes * 100 / total.max(1)).min(99));
        let percent = percent.map(|percent| format!("{percent:>2}% ")).unwrap_or_default();
        note(&format!("[{:>3}s] {percent}{text}", elapsed.as_secs()));
    }
}
