//! `weir config --check`.

use super::input::read_text;
use super::log_targets;
use super::output::report;
use std::path::Path;
use weir_cli::terminal::{print, printable};
use weir_config::{Config, Sources};
use weir_env::Env;
use weir_server::net::tls::Tls;

/// Runs the checks of `weir start` that need no port and no data directory. Variables are ignored.
pub(crate) fn run(file: &str) -> anyhow::Result<()> {
    let text = read_text("--check", Path::new(file))?;
    let mut config = Config::load(&Sources { file: Some((file.into(), text)), ..Sources::default() })?;
    log_targets::filter(&config.log)
        .map_err(|why| anyhow::anyhow!("{file}, key log: {why}; try error, warn, info, debug or trace"))?;
    Tls::open(&Env::system(), &config)?;
    let mut warnings = std::mem::take(&mut config.warnings);
    // Nodes often share one file, and get their name and directory from flags.
    if !config.name.is_empty() {
        if config.dir.as_os_str().is_empty() {
            config.dir = ".".into();
        }
        config.check_node()?;
        if config.join.is_empty() && !config.replace {
            warnings
                .extend(config.check_bootstrap().err().map(|why| format!("a first start would fail: {why}")));
        }
    }
    warnings.iter().for_each(|warning| report(&format!("warning: {warning}")));
    print(&format!("{} is valid", printable(file.as_bytes())))
}
