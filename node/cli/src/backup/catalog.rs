//! Restores users, function libraries and cluster settings.

use crate::connection::Failure;
use crate::terminal::{note, printable};
use crate::transfer::Target;
use anyhow::{Context, Result};
use serde::Serialize;
use std::collections::BTreeMap;
use weir_backup::Settings;
use weir_backup::backup::Catalog;
use weir_resp::Value;

/// The values of `--users`, `--functions` and `--settings`.
pub(super) const MODES: [&str; 3] = ["skip", "add", "replace"];
const NAMES_SHOWN_MAX: usize = 10;
const PLAIN_DATABASE: &str = "plain-database";

/// Definitions by name.
type Definitions = BTreeMap<Vec<u8>, Vec<u8>>;

/// Reads the settings that a backup carries. Returns `None`, with a note, if the node is too old or refuses the user.
pub(super) async fn cluster_settings(target: &Target) -> Result<Option<Settings>> {
    match read_settings(target).await {
        Ok(settings) => Ok(Some(settings)),
        Err(error) if error.downcast_ref::<Failure>().is_some_and(|failure| !failure.is_transient()) => {
            note(&format!(
                "cluster settings are left out, because they need nodes of 0.1.4 or later and +weir ~*: {error}"
            ));
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

async fn read_settings(target: &Target) -> Result<Settings> {
    let reply = target.call(&["WEIR", "BACKUP", "SETTINGS"]).await?;
    Ok(serde_json::from_slice(reply.bytes().context("unexpected reply to WEIR BACKUP SETTINGS")?)?)
}

/// What a restore does with the users, the libraries or the settings. Nothing is ever deleted.
#[derive(Default, Serialize)]
pub(super) struct Changes {
    added: Vec<String>,
    replaced: Vec<String>,
    /// Missing or different in the cluster, and left that way.
    skipped: Vec<String>,
    #[serde(skip)]
    writes: Vec<(Vec<u8>, Vec<u8>)>,
    /// How to restore the skipped ones, if no mode can.
    #[serde(skip)]
    remedy: Option<String>,
    /// A consequence that the names alone do not show.
    #[serde(skip)]
    warning: Option<&'static str>,
}

impl Changes {
    fn new(stored: Definitions, present: &Definitions, mode: &str) -> Changes {
        let mut changes = Changes::default();
        for (name, definition) in stored {
            let (list, write) = match (present.get(&name), mode) {
                (Some(same), _) if *same == definition => continue,
                (None, "add" | "replace") => (&mut changes.added, true),
                (Some(_), "replace") => (&mut changes.replaced, true),
                _ => (&mut changes.skipped, false),
            };
            list.push(printable(&name));
            changes.writes.extend(write.then_some((name, definition)));
        }
        changes
    }

    pub(super) async fn of_users(target: &Target, catalog: &Catalog, mode: &str) -> Result<Changes> {
        let lines = target.call(&["ACL", "LIST"]).await?;
        let parse = |line: &Value| {
            let mut words = line.bytes()?.splitn(3, |byte| *byte == b' ').skip(1);
            Some((words.next()?.to_vec(), words.next()?.to_vec()))
        };
        Ok(Changes::new(catalog.users.clone(), &lines.items().iter().filter_map(parse).collect(), mode))
    }

    pub(super) async fn of_libraries(target: &Target, catalog: &Catalog, mode: &str) -> Result<Changes> {
        let libraries = target.call(&["FUNCTION", "LIST", "WITHCODE"]).await?;
        let field = |library: &Value, name: &str| {
            let pair = library
                .items()
                .as_chunks::<2>()
                .0
                .iter()
                .find(|pair| pair[0].bytes().is_some_and(|key| key == name))?;
            Some(pair[1].bytes()?.to_vec())
        };
        let present = libraries
            .items()
            .iter()
            .filter_map(|one| Some((field(one, "library_name")?, field(one, "library_code")?)));
        let stored = catalog.libraries.iter().map(|(name, code)| (name.clone().into_bytes(), code.to_vec()));
        Ok(Changes::new(stored.collect(), &present.collect(), mode))
    }

    pub(super) async fn of_settings(target: &Target, stored: &Settings, mode: &str) -> Result<Changes> {
        let present = match stored.is_empty() {
            // Only the warning needs them, so a refusal is not worth a note.
            true => Some(read_settings(target).await.unwrap_or_default()),
            false => cluster_settings(target).await?,
        };
        Ok(match present {
            Some(present) => Changes::between_settings(stored.clone(), present, mode),
            None => Changes::of_manual_settings(stored),
        })
    }

    fn between_settings(stored: Settings, present: Settings, mode: &str) -> Changes {
        let database =
            |settings: &Settings| settings.get(PLAIN_DATABASE).filter(|value| *value != "0").cloned();
        let differs = database(&stored) != database(&present);
        let definitions = |settings: Settings| -> Definitions {
            settings.into_iter().map(|(name, value)| (name.into_bytes(), value.into_bytes())).collect()
        };
        let changes = Changes::new(definitions(stored), &definitions(present), mode);
        let warning = match changes.writes.iter().any(|(name, _)| name == PLAIN_DATABASE.as_bytes()) {
            true => {
                "plain-database changes, so database 0 of the plain port will not show any keys that it has now"
            }
            false => {
                "the backup does not have this cluster's plain-database, so database 0 of the plain port may not show the restored keys"
            }
        };
        Changes { warning: differs.then_some(warning), ..changes }
    }

    fn of_manual_settings(stored: &Settings) -> Changes {
        let commands: Vec<String> = stored
            .iter()
            .map(|(name, value)| format!("CONFIG SET {} {value:?}", printable(name.as_bytes())))
            .collect();
        Changes {
            skipped: stored.keys().map(|name| printable(name.as_bytes())).collect(),
            remedy: Some(format!("to restore them, run on a plain port: {}", commands.join("; "))),
            ..Changes::default()
        }
    }

    pub(super) async fn set_settings(&self, target: &Target) -> Result<()> {
        if self.writes.is_empty() {
            return Ok(());
        }
        let mut command = vec![&b"WEIR"[..], b"BACKUP", b"SETTINGS"];
        command.extend(self.writes.iter().flat_map(|(name, value)| [&name[..], &value[..]]));
        let set = target.call(&command).await;
        set.map_err(|error| {
            anyhow::anyhow!("cannot restore the settings: {error}; --settings skip leaves them out")
        })?;
        Ok(())
    }

    pub(super) async fn load_libraries(&self, target: &Target) -> Result<()> {
        for (name, code) in &self.writes {
            let loaded = target.call(&[&b"FUNCTION"[..], b"LOAD", b"REPLACE", code]).await;
            loaded.map_err(|error| {
                anyhow::anyhow!(
                    "cannot restore library {}: {error}; --functions skip leaves it out",
                    printable(name)
                )
            })?;
        }
        Ok(())
    }

    /// The caller's own user comes last, because its restored rules may lock the caller out.
    pub(super) async fn set_users(&self, target: &Target) -> Result<()> {
        if self.writes.is_empty() {
            return Ok(());
        }
        let own =
            target.call(&["ACL", "WHOAMI"]).await?.bytes().cloned().context("ACL WHOAMI returned no name")?;
        let mut writes: Vec<_> = self.writes.iter().collect();
        writes.sort_by_key(|(name, _)| *name == own);
        for (name, rules) in writes {
            let command = [&b"ACL"[..], b"SETUSER", name, b"reset"]
                .into_iter()
                .chain(rules.split(|byte| *byte == b' '));
            let set = target.call(&command.collect::<Vec<_>>()).await;
            set.map_err(|error| {
                anyhow::anyhow!("the keys are restored, but user {} is not: {error}", printable(name))
            })?;
        }
        Ok(())
    }

    /// One line of a plan, unless all are as in the source. `flag` is the one that chooses the mode.
    pub(super) fn describe(&self, title: &str, flag: &str) -> Option<String> {
        let hint = match &self.remedy {
            Some(remedy) => format!(" ({remedy})"),
            None => format!(" ({flag} replace restores them)"),
        };
        let parts =
            [("add", &self.added, ""), ("replace", &self.replaced, ""), ("skip", &self.skipped, &*hint)];
        let part = |(verb, names, hint): (&str, &Vec<String>, &str)| {
            let (shown, more) = names.split_at(names.len().min(NAMES_SHOWN_MAX));
            let more = if more.is_empty() { String::new() } else { format!(" and {} more", more.len()) };
            (!names.is_empty()).then(|| format!("{verb} {}{more}{hint}", shown.join(", ")))
        };
        let parts: Vec<String> =
            parts.into_iter().filter_map(part).chain(self.warning.map(str::to_owned)).collect();
        (!parts.is_empty()).then(|| format!("{title}: {}", parts.join("; ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_plan_says_which_keys_another_plain_database_hides() {
        let plan = |database: &str, mode| {
            let stored = Settings::from([(PLAIN_DATABASE.to_owned(), database.to_owned())]);
            Changes::between_settings(stored, Settings::new(), mode)
                .describe("Settings", "--settings")
                .unwrap()
        };
        assert!(plan("1", "add").ends_with("any keys that it has now"));
        assert!(plan("1", "skip").ends_with("may not show the restored keys"));
        let present = Settings::from([(PLAIN_DATABASE.to_owned(), "1".to_owned())]);
        assert!(Changes::between_settings(Settings::new(), present, "add").warning.is_some());
        assert_eq!(plan("0", "add"), "Settings: add plain-database");
    }

    #[test]
    fn settings_that_no_mode_can_restore_come_with_their_commands() {
        let stored = Settings::from([("plain-database".to_owned(), "1".to_owned())]);
        let line = Changes::of_manual_settings(&stored).describe("Settings", "--settings").unwrap();
        assert!(line.contains(r#"CONFIG SET plain-database "1""#) && !line.contains("--settings"), "{line}");
    }
}
