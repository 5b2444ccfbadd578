//! Reads settings from the command line, the environment and files.

use super::output::report;
use clap::ArgMatches;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use weir_config::Sources;
use weir_config::environment::{is_service_link, key_of};

/// `weir dev --faults` sets this for its command, and the libraries' test servers then inject faults too. No node reads it.
pub(crate) const FAULT_SEED: &str = "WEIR_FAULT_SEED";
/// The program that those test servers run.
const TEST_SERVER_PROGRAM: &str = "WEIR_BIN";

/// Collects all sources of settings.
pub(crate) fn sources(matches: &ArgMatches) -> anyhow::Result<Sources> {
    let from_variable = || std::env::var_os("WEIR_CONFIG").filter(|path| !path.is_empty()).map(PathBuf::from);
    let file = match matches.get_one::<String>("config").map(PathBuf::from).or_else(from_variable) {
        Some(path) => Some((path.clone(), read_text("--config", &path)?)),
        None => None,
    };
    let mut flags = BTreeMap::new();
    for setting in weir_config::manual() {
        if let Ok(Some(values)) = matches.try_get_many::<String>(setting.key) {
            flags.insert(setting.key.to_owned(), values.cloned().collect::<Vec<_>>().join(" "));
        }
    }
    let (environment, others) = Sources::environment_of(variables());
    let is_known =
        |name: &str| weir_cli::VARIABLES.contains(&name) || [FAULT_SEED, TEST_SERVER_PROGRAM].contains(&name);
    for name in others.iter().filter(|name| !is_known(name)) {
        report(&format!("{name} is not a setting and is ignored; `weir config` lists all settings"));
    }
    for (name, _) in std::env::vars_os().filter(|(_, value)| value.to_str().is_none()) {
        let name = name.to_string_lossy();
        if key_of(&name).is_some_and(|key| environment.contains_key(&key) && !flags.contains_key(&key)) {
            anyhow::bail!("environment variable {name} is not valid UTF-8: correct or unset it");
        }
    }
    Ok(Sources { file, environment, flags })
}

/// The environment variables, without the service links that Kubernetes adds. Bytes that are not UTF-8 are replaced.
pub(crate) fn variables() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os()
        .map(|(name, value)| (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned()))
        .filter(|(name, value)| !is_service_link(name, value))
}

/// Reads the settings file that `flag` names.
pub(crate) fn read_text(flag: &str, path: &Path) -> anyhow::Result<String> {
    let bytes = weir_env::Env::system().disk.read(path).map_err(anyhow::Error::from);
    bytes
        .and_then(|bytes| decode(&bytes))
        .map_err(|e| anyhow::anyhow!("{flag} {} cannot be read: {e}", path.display()))
}

/// Decodes UTF-8, or UTF-16 with a byte order mark as PowerShell writes it. Comment lines may hold any bytes.
fn decode(bytes: &[u8]) -> anyhow::Result<String> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes.as_chunks();
        anyhow::ensure!(rest.is_empty(), "it mixes encodings; save it as UTF-8");
        Ok(String::from_utf16(&pairs.iter().copied().map(unit).collect::<Vec<_>>())?)
    };
    let bytes = match bytes {
        [0xff, 0xfe, rest @ ..] => return utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => return utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] => rest,
        _ => bytes,
    };
    for (line, number) in bytes.split(|byte| *byte == b'\n').zip(1..) {
        let readable = line.trim_ascii_start().starts_with(b"#") || str::from_utf8(line).is_ok();
        anyhow::ensure!(
            readable && !line.contains(&0),
            "line {number} is not UTF-8 text; save the file as UTF-8"
        );
    }
    Ok(String::from_utf8_lossy(bytes).into_owned())
}
