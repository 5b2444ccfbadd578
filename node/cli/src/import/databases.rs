//! Which databases of the source are imported, and into which databases of the cluster.

use crate::flags::InvalidValue;
use anyhow::{Result, ensure};
use std::collections::BTreeMap;
use weir_cluster::level::{Feature, Level};
use weir_rdb::Options;
use weir_stream::Database;

/// One `--map-db`: a database of the source, and its destination.
pub(super) type Mapping = (u64, Database);

/// No two databases have the same destination.
#[derive(Debug, Default)]
pub(crate) struct DatabaseMap {
    destinations: BTreeMap<u64, Database>,
    /// The database that `--database` or the URL selects.
    only: Option<u64>,
    /// Why the cluster accepts only database 0.
    level_too_low: Option<String>,
}

pub(super) fn parse_mapping(text: &str) -> Result<Mapping, InvalidValue> {
    let numbers = text.split_once('=').and_then(|(from, to)| from.parse().ok().zip(to.parse::<u64>().ok()));
    let (from, to) = numbers.ok_or(InvalidValue::DatabaseMapping)?;
    let to = u8::try_from(to).ok().and_then(Database::new);
    Ok((from, to.ok_or(InvalidValue::DatabaseOutOfRange)?))
}

impl DatabaseMap {
    /// Without a mapping, a database keeps its number, except that `only` goes into database 0.
    pub(super) fn new(only: Option<u64>, mappings: &[Mapping]) -> Result<DatabaseMap> {
        for (at, (from, to)) in mappings.iter().enumerate() {
            for (other_from, other_to) in &mappings[..at] {
                ensure!(from != other_from, "--map-db names database {from} of the source twice");
                ensure!(
                    to != other_to,
                    "--map-db sends both {other_from} and {from} to database {to}: give each its own destination"
                );
            }
            ensure!(
                only.is_none_or(|only| only == *from),
                "--map-db {from}={to} has no effect, because --database or the URL selects another database"
            );
        }
        let defaults: Vec<Mapping> = match only {
            Some(only) => vec![(only, Database::ZERO)],
            None => Database::all().map(|database| (database.number().into(), database)).collect(),
        };
        let free = defaults.into_iter().filter(|(_, to)| mappings.iter().all(|(_, taken)| taken != to));
        let mut destinations: BTreeMap<_, _> = free.collect();
        destinations.extend(mappings.iter().copied());
        Ok(DatabaseMap { destinations, only, level_too_low: None })
    }

    /// Keeps the destinations that a cluster at `level` has. Fails if one of `mappings` is not among them.
    pub(super) fn limit_to(&mut self, level: Level, mappings: &[Mapping]) -> Result<()> {
        let Err(why) = level.require(Feature::Databases) else { return Ok(()) };
        ensure!(mappings.iter().all(|(_, to)| *to == Database::ZERO), "nothing was changed: {why}");
        self.destinations.retain(|_, to| *to == Database::ZERO);
        self.level_too_low = Some(why);
        Ok(())
    }

    /// `None` if the database is not imported.
    pub(super) fn destination(&self, source: u64) -> Option<Database> {
        self.destinations.get(&source).copied()
    }

    /// The database that `--database` or the URL selects.
    pub(super) fn only(&self) -> Option<u64> {
        self.only
    }

    /// Makes a reader skip the databases that are not imported.
    pub(super) fn reader_options(&self) -> Options {
        let mut sources = self.destinations.keys().copied();
        let database = sources.next().unwrap_or(0);
        Options { database, more_databases: sources.collect(), ..Options::default() }
    }

    /// Says why `source` is not imported, and how it can be.
    pub(super) fn explain(&self, source: u64) -> String {
        let taken_by = self.destinations.iter().find(|(_, to)| u64::from(to.number()) == source);
        match (self.only, &self.level_too_low, taken_by) {
            (Some(only), ..) => format!(
                "only database {only} is selected; pass --database {source} for this one, or select none to import all"
            ),
            (_, _, Some((other, _))) => {
                format!(
                    "--map-db {other}={source} takes its place; add --map-db {source}=N with a free number"
                )
            }
            (_, Some(why), _) => why.clone(),
            _ => format!("Weir has only the databases 0 to 15; add --map-db {source}=N with a free number"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mappings(text: &str) -> Vec<Mapping> {
        text.split_whitespace().map(|one| parse_mapping(one).unwrap()).collect()
    }

    /// The destinations of the databases 0, 1, 15 and 16.
    fn destinations(map: &DatabaseMap) -> [Option<u8>; 4] {
        [0, 1, 15, 16].map(|source| map.destination(source).map(Database::number))
    }

    #[test]
    fn a_database_keeps_its_number_unless_it_is_mapped_or_displaced() {
        for (only, text, expected) in [
            (None, "", [Some(0), Some(1), Some(15), None]),
            (None, "0=1", [Some(1), None, Some(15), None]),
            (None, "0=1 1=0 16=2", [Some(1), Some(0), Some(15), Some(2)]),
            (Some(15), "", [None, None, Some(0), None]),
            (Some(15), "15=3", [None, None, Some(3), None]),
        ] {
            assert_eq!(destinations(&DatabaseMap::new(only, &mappings(text)).unwrap()), expected, "{text}");
        }
    }

    #[test]
    fn bad_and_colliding_mappings_are_refused() {
        for text in ["", "1", "1=", "=1", "-1=2", "1=2=3", "a=b", "0=16", "0=256"] {
            assert!(parse_mapping(text).is_err(), "{text}");
        }
        for (only, text, cause) in
            [(None, "0=1 2=1", "both"), (None, "0=1 0=2", "twice"), (Some(1), "0=2", "effect")]
        {
            let error = DatabaseMap::new(only, &mappings(text)).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn a_cluster_at_level_3_takes_only_database_0() {
        let limited = |text| {
            let mut map = DatabaseMap::new(None, &mappings(text))?;
            map.limit_to(Level(3), &mappings(text)).map(|()| map)
        };
        assert_eq!(destinations(&limited("").unwrap()), [Some(0), None, None, None]);
        assert_eq!(destinations(&limited("1=0").unwrap()), [None, Some(0), None, None]);
        assert!(limited("").unwrap().explain(1).contains("weir upgrade finalize"));
        assert!(limited("0=1").unwrap_err().to_string().contains("format level 4"));
    }
}
