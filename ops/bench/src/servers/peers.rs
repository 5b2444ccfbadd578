//! Where the peers' programs are.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use super::Kind;

/// The programs that a comparison needs; those that are not there are left out.
#[derive(Debug)]
pub(crate) struct Programs {
    pub(crate) redis: PathBuf,
    valkey: Option<PathBuf>,
    nats: Option<PathBuf>,
}

impl Programs {
    /// Finds the programs that `ops/setup bench` installs.
    pub(crate) fn find(redis: Option<&Path>) -> Programs {
        let redis = redis.map(Path::to_owned).or_else(|| from_conda("redis-server"));
        Programs {
            redis: redis.unwrap_or_else(|| "redis-server".into()),
            valkey: from_conda("valkey-server"),
            nats: Some(repository().join(".venv/bin/nats-server")).filter(|path| path.exists()),
        }
    }

    pub(crate) fn valkey(&self) -> Result<PathBuf> {
        super::program(&self.valkey, "valkey-server")
    }

    pub(crate) fn nats(&self) -> Result<PathBuf> {
        super::program(&self.nats, "nats-server")
    }

    /// Whether a comparison with it is possible.
    pub(crate) fn has(&self, kind: Kind) -> bool {
        match kind {
            Kind::ValkeyCluster | Kind::ValkeyReplicas => self.valkey.is_some(),
            Kind::NatsAlways | Kind::NatsBatches | Kind::NatsDefault => self.nats.is_some(),
            _ => true,
        }
    }

    /// The version that each installed program reports.
    pub(crate) fn versions(&self, weir: &Path) -> BTreeMap<&'static str, String> {
        let programs = [
            ("Weir", Some(weir)),
            ("Redis", Some(&*self.redis)),
            ("Valkey", self.valkey.as_deref()),
            ("NATS", self.nats.as_deref()),
        ];
        let version = |program| version_in(&output(Command::new(program).arg("--version"))?);
        programs.into_iter().filter_map(|(name, program)| Some((name, version(program?)?))).collect()
    }
}

/// The checkout that the benchmark was built in.
pub(crate) fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// The pinned version of a conda-forge program, which is installed first if necessary.
fn from_conda(program: &str) -> Option<PathBuf> {
    let directory = output(Command::new(repository().join("ops/conda-install")).arg(program))?;
    Some(Path::new(directory.trim()).join(program))
}

fn output(command: &mut Command) -> Option<String> {
    let output = command.output().ok().filter(|output| output.status.success())?;
    String::from_utf8(output.stdout).ok()
}

fn version_in(text: &str) -> Option<String> {
    let mut words = text.split_whitespace().map(|word| word.trim_start_matches(['v', '=']));
    words.find(|word| word.starts_with(|c: char| c.is_ascii_digit())).map(str::to_owned)
}
