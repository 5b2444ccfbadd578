//! CONFIG REWRITE: updates settings in the file that the node was started with, and keeps the rest of its text.

use crate::error::RewriteError;
use crate::sources::{first_line, quote_bare_booleans};
use parking_lot::Mutex;
use std::path::Path;
use weir_env::Disk;

/// Writes `values`, which are in TOML syntax, into the file. The update is atomic: a crash leaves either the old file or
/// the new one. Blocks on disk IO.
///
/// # Errors
/// The file cannot be read or written, or is no longer valid TOML.
pub fn rewrite(disk: &dyn Disk, path: &Path, values: &[(&str, String)]) -> Result<(), String> {
    rewrite_file(disk, path, values).map_err(|error| error.to_string())
}

fn rewrite_file(disk: &dyn Disk, path: &Path, values: &[(&str, String)]) -> Result<(), RewriteError> {
    // Nodes of one process may share a file.
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _turn = ONE_AT_A_TIME.lock();
    // The parent directory must be synced, and a bare file name does not name one.
    let path =
        &if path.parent() == Some(Path::new("")) { Path::new(".").join(path) } else { path.to_owned() };
    let old = disk.read(path)?;
    let old = String::from_utf8(old).map_err(|_| RewriteError::NotUtf8)?;
    let new = with_values(&quote_bare_booleans(&old), values)?;
    if new == old {
        return Ok(());
    }
    Ok(disk.write_atomic(path, new.as_bytes())?)
}

/// Returns `text` with `values` replaced in place. Keys that are not in the text yet are appended.
fn with_values(text: &str, values: &[(&str, String)]) -> Result<String, RewriteError> {
    let table = toml::de::DeTable::parse(text).map_err(|e| RewriteError::NotToml(first_line(e.message())))?;
    let place = |wanted: &str| {
        let found = table.get_ref().iter().find(|(key, _)| key.get_ref() == wanted);
        found.map(|(_, value)| value.span())
    };
    let (mut there, missing): (Vec<_>, Vec<_>) =
        values.iter().map(|(key, value)| (place(key), key, value)).partition(|(place, ..)| place.is_some());
    there.sort_by_key(|(place, ..)| place.as_ref().map(|place| place.start));
    let mut new = text.to_owned();
    // Replace from the end, so that the offsets of earlier values stay valid.
    for (place, _, value) in there.into_iter().rev() {
        new.replace_range(place.unwrap_or_default(), value);
    }
    if !missing.is_empty() && !new.is_empty() && !new.ends_with('\n') {
        new.push('\n');
    }
    for (_, key, value) in missing {
        new.push_str(&format!("{key} = {value}\n"));
    }
    Ok(new)
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "who may read a file is not asked through env")]
mod tests {
    use super::*;
    use weir_env::Env;

    #[test]
    fn values_are_replaced_in_place_and_other_text_is_kept() {
        let text =
            "# mine\nport = 7001 # clients\n\n\"timeout\" = 5 # seconds\nmaxmemory = \"2gb\"\n# the end";
        let values = [("maxmemory", "7"), ("timeout", "30"), ("protected-mode", "false")];
        let new = with_values(text, &values.map(|(key, value)| (key, value.to_owned()))).unwrap();
        let wanted = "# mine\nport = 7001 # clients\n\n\"timeout\" = 30 # seconds\nmaxmemory = 7\n# the end\n\
                      protected-mode = false\n";
        assert_eq!(new, wanted);
        assert!(with_values("port = ", &[]).is_err());
    }

    #[test]
    fn the_file_keeps_its_permissions() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("weir.toml");
        std::fs::write(&path, "timeout = 1\n").unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
        rewrite(&*Env::system().disk, &path, &[("timeout", "2".to_owned())]).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "timeout = 2\n");
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
