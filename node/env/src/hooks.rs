//! Environment variables with which tests change the clock, the disk and the behaviour of a real process.
//!
//! Builds without debug assertions, including release builds, have no hooks and refuse to start if one is set. A test
//! that relied on a missing hook would prove nothing.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

#[cfg(target_os = "linux")]
use crate::forgetful::ForgetfulDisk;
use crate::planted::{self, Bug};
use crate::{Clock, Env};

/// Every hook's name begins like this.
pub const PREFIX: &str = "WEIR_TEST_";
/// How often the file with the clock's offset is read.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The hooks that are set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hooks {
    /// `WEIR_TEST_CLOCK=FILE`: the wall clock is this many milliseconds off; the file may change.
    clock: Option<PathBuf>,
    /// `WEIR_TEST_DISK=forgetful` or `torn`: unsynced data is lost when the process exits. With `torn` (`true`), some
    /// of it survives.
    disk: Option<bool>,
    /// `WEIR_TEST_BUG=NAME`: a bug is planted.
    bug: Option<Bug>,
    /// `WEIR_TEST_CACHE=BYTES`: the memory for stream entries. With 0, one block is cached.
    stream_cache_bytes: Option<u64>,
}

/// Why a `WEIR_TEST_...` variable is rejected.
#[derive(Debug, thiserror::Error)]
enum HookError {
    #[error(
        "{name} is a test hook and this build has none; unset it, or use a build with debug assertions (cargo \
         profile dev or ci)"
    )]
    CompiledOut { name: String },
    #[error("{name} needs Linux")]
    NeedsLinux { name: String },
    #[error("{name}={value}: expected forgetful or torn")]
    UnknownDisk { name: String, value: String },
    #[error("{name}={value}: expected a number of bytes")]
    NotBytes { name: String, value: String },
    #[error("{name}={value}: expected one of {}", Bug::ALL.map(|(known, _)| known).join(", "))]
    UnknownBug { name: String, value: String },
    #[error("{name}={value}: the hooks are WEIR_TEST_CLOCK, WEIR_TEST_DISK, WEIR_TEST_CACHE, WEIR_TEST_BUG")]
    UnknownHook { name: String, value: String },
}

impl Hooks {
    /// Reads the hooks from the environment variables of a process.
    ///
    /// # Errors
    /// A hook is unknown, has an invalid value, or is set in a build without hooks.
    pub fn of(variables: impl Iterator<Item = (String, String)>) -> Result<Hooks, String> {
        let mut hooks = Hooks::default();
        for (name, value) in variables.filter(|(name, _)| name.starts_with(PREFIX)) {
            hooks.set(name, value).map_err(|error| error.to_string())?;
        }
        Ok(hooks)
    }

    fn set(&mut self, name: String, value: String) -> Result<(), HookError> {
        if !cfg!(debug_assertions) {
            return Err(HookError::CompiledOut { name });
        }
        match (name.as_str(), value.as_str()) {
            ("WEIR_TEST_CLOCK", file) if !file.is_empty() => self.clock = Some(file.into()),
            ("WEIR_TEST_DISK", _) if !cfg!(target_os = "linux") => {
                return Err(HookError::NeedsLinux { name });
            }
            ("WEIR_TEST_DISK", "forgetful") => self.disk = Some(false),
            ("WEIR_TEST_DISK", "torn") => self.disk = Some(true),
            ("WEIR_TEST_DISK", _) => return Err(HookError::UnknownDisk { name, value }),
            ("WEIR_TEST_CACHE", bytes) => match bytes.parse() {
                Ok(bytes) => self.stream_cache_bytes = Some(bytes),
                Err(_) => return Err(HookError::NotBytes { name, value }),
            },
            ("WEIR_TEST_BUG", wanted) => match Bug::ALL.iter().find(|(known, _)| *known == wanted) {
                Some((_, bug)) => self.bug = Some(*bug),
                None => return Err(HookError::UnknownBug { name, value }),
            },
            _ => return Err(HookError::UnknownHook { name, value }),
        }
        Ok(())
    }

    /// Whether any is set.
    pub fn any(&self) -> bool {
        *self != Hooks::default()
    }

    /// The memory for stream entries, if a test has set it.
    pub fn stream_cache_bytes(&self) -> Option<u64> {
        self.stream_cache_bytes
    }

    /// Returns the system environment with these hooks applied, and plants the bug.
    pub fn env(&self) -> Env {
        let mut env = Env::system();
        if let Some(file) = &self.clock {
            env.clock = Arc::new(OffClock::new(env.clock, file.clone()));
        }
        #[cfg(target_os = "linux")]
        if let Some(torn) = self.disk {
            env.disk = Arc::new(ForgetfulDisk::new(env.disk, torn));
        }
        if self.bug.is_some() {
            planted::plant(self.bug);
        }
        env
    }
}

/// A wall clock with an offset that is read from a file.
struct OffClock {
    below: Arc<dyn Clock>,
    file: PathBuf,
    /// When the file is next read, and the offset that it last contained.
    seen: Mutex<(Duration, i64)>,
}

impl OffClock {
    fn new(below: Arc<dyn Clock>, file: PathBuf) -> Self {
        Self { below, file, seen: Mutex::new((Duration::ZERO, 0)) }
    }
}

impl Clock for OffClock {
    fn wall_ms(&self) -> u64 {
        let now = self.below.mono();
        let mut seen = self.seen.lock();
        if now >= seen.0 {
            let said = std::fs::read_to_string(&self.file).ok();
            let offset = said.and_then(|text| text.trim().parse().ok()).unwrap_or(seen.1);
            *seen = (now + LOOK_EVERY, offset);
        }
        self.below.wall_ms().saturating_add_signed(seen.1)
    }

    fn mono(&self) -> Duration {
        self.below.mono()
    }
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use super::*;

    fn hooks(variables: &[(&str, &str)]) -> Result<Hooks, String> {
        Hooks::of(variables.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())))
    }

    #[test]
    fn other_variables_are_ignored_and_an_unknown_hook_is_rejected() {
        assert_eq!(hooks(&[("WEIR_PORT", "7001"), ("HOME", "/")]), Ok(Hooks::default()));
        for (name, value) in [
            ("WEIR_TEST_X", "1"),
            ("WEIR_TEST_DISK", "perfect"),
            ("WEIR_TEST_BUG", "moth"),
            ("WEIR_TEST_CLOCK", ""),
        ] {
            let refused = hooks(&[(name, value)]).unwrap_err();
            assert!(refused.starts_with(name), "{refused}");
        }
        assert_eq!(hooks(&[("WEIR_TEST_BUG", "fsync")]).unwrap().bug, Some(Bug::NoSync));
    }

    #[test]
    fn a_clock_is_off_by_what_its_file_says() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("clock");
        std::fs::write(&file, "-5000\n").unwrap();
        let path = file.display().to_string();
        let clock = hooks(&[("WEIR_TEST_CLOCK", &path)]).unwrap().env().clock;
        let real = Env::system().clock;
        let off = |clock: &dyn Clock| clock.wall_ms() as i64 - real.wall_ms() as i64;
        assert!((-5_100..-4_900).contains(&off(&*clock)));
        std::fs::write(&file, "60000").unwrap();
        std::thread::sleep(LOOK_EVERY * 2);
        assert!((59_900..60_100).contains(&off(&*clock)));
    }
}

#[cfg(all(test, not(debug_assertions)))]
mod tests_without {
    use super::*;

    #[test]
    fn a_build_without_hooks_refuses_to_run_when_one_is_set() {
        let set = [("WEIR_TEST_DISK".to_owned(), "forgetful".to_owned())];
        let refused = Hooks::of(set.into_iter()).unwrap_err();
        assert!(refused.contains("this build has none"), "{refused}");
        assert_eq!(Hooks::of(std::iter::empty()), Ok(Hooks::default()));
    }
}
