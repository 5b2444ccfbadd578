//! Logs, messages and command output. A running node never waits for standard output or standard error.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::time::Duration;
use weir_cli::terminal::printable;
use weir_config::Config;
use weir_env::console::{STDERR, STDOUT};

/// How long an exiting process waits for the reader of each stream.
const DRAIN_MAX: Duration = Duration::from_secs(1);
/// How long a panicking thread waits for its message to be written, in case the process aborts next.
const PANIC_DRAIN_MAX: Duration = Duration::from_millis(100);

/// Queues a running node's message for standard output.
pub(crate) fn announce(text: &str) {
    STDOUT.write_urgent(text);
}

/// Queues one line for standard error, whatever the log level is.
pub(crate) fn report(message: &str) {
    STDERR.write_urgent(&format!("weir: {}", printable(message.as_bytes())));
}

/// Writes out what is queued, before the process exits.
pub(crate) fn drain() {
    STDERR.drain(DRAIN_MAX);
    STDOUT.drain(DRAIN_MAX);
}

/// Sends logs and panic messages to standard error, and logs the warnings about `config`.
pub(crate) fn start_logging(config: &Config) -> anyhow::Result<()> {
    use std::io::IsTerminal;
    use tracing_subscriber::{layer::SubscriberExt, util::SubscriberInitExt};
    let filter = super::log_targets::filter(&config.log)
        .map_err(|e| anyhow::anyhow!("--log {}: {e}; try error, warn, info, debug or trace", config.log))?;
    // Logs go to standard error, because standard output is reserved for the `ready` line and the hints after it.
    let log = tracing_subscriber::fmt().with_max_level(tracing::Level::TRACE).with_writer(|| &*STDERR);
    match config.log_json {
        true => log.json().finish().with(filter).init(),
        false => {
            log.with_ansi(std::io::stderr().is_terminal()).with_target(false).finish().with(filter).init();
        }
    }
    std::sync::LazyLock::force(&STDERR);
    std::panic::set_hook(Box::new(report_panic));
    for warning in &config.warnings {
        tracing::warn!("{}", printable(warning.as_bytes()));
    }
    Ok(())
}

/// Replaces the default panic hook, which blocks on a full pipe.
fn report_panic(panic: &std::panic::PanicHookInfo<'_>) {
    let mut text = format!("thread '{}' {panic}", std::thread::current().name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        text.push_str(&format!("\n{backtrace}"));
    }
    STDERR.write_urgent(&text);
    STDERR.drain(PANIC_DRAIN_MAX);
}
