//! Empties block files that are sparse, small or damaged, by rewriting the blocks that they still hold.
//!
//! An emptied file is deleted once a newer snapshot has replaced the one that refers to it.

use super::rewrite::{self, Failed};
use crate::payloads::Stored;
use crate::state::Core;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Weak;
use std::time::Duration;
use weir_env::mark;
use weir_env::thresholds::shrunk;
use weir_env::time::{Instant, sleep};
use weir_store::FileUsage;
use weir_stream::Machine;
use weir_stream::cold::Extent;

const TICK: Duration = Duration::from_secs(1);
/// The pause after a round that could not repair everything.
const RETRY: Duration = Duration::from_secs(5);
/// The pause after a survey, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 50;
/// Small files are merged once there are this many.
const SMALL_FILES: usize = 16;
/// One round rewrites at most this many files' worth, apart from repairs.
const ROUND_FILES: u64 = 4;
/// Files that have not changed for this long are not about to be emptied by consumers or retention.
pub(super) const QUIET: Duration = Duration::from_secs(5);
/// The wasted space that is not worth freeing even then.
pub(super) const QUIET_WASTE_BYTES: u64 = 128 << 10;

/// Decides how much wasted space [`choose`] tolerates.
#[derive(Clone, Copy, PartialEq)]
enum Situation {
    Busy,
    Quiet,
    DiskFull,
}

/// The facts about a file from which [`choose`] decides whether to rewrite it.
#[derive(Clone, Copy)]
struct Candidate {
    number: u64,
    bytes: u64,
    /// An estimate of the file's size without the deleted blocks.
    useful_bytes: u64,
    damaged: bool,
}

pub(super) async fn run(core: Weak<Core>) {
    let (mut pause, mut surveyed) = (TICK, None);
    let (mut files, mut changed) = (None, Instant::now());
    loop {
        sleep(std::mem::replace(&mut pause, TICK)).await;
        let Some(core) = core.upgrade().filter(|core| !core.status.is_stopped()) else { return };
        rewrite::adopt_split_copies(&core).await;
        let usage = core.payloads.files.usage();
        let spare_files = (core.payloads.log.spare_bytes() / core.payloads.file_bytes()).min(ROUND_FILES);
        let cold_bytes = core.payloads.stats.lock().cold_bytes;
        if files.replace((cold_bytes, usage.clone())) != files {
            changed = Instant::now();
        }
        let situation = if core.node.space_low() {
            Situation::DiskFull
        } else if changed.elapsed() >= QUIET {
            mark!("compaction of a quiet shard");
            Situation::Quiet
        } else {
            Situation::Busy
        };
        let state = (changed, situation, spare_files);
        // While the group starts, the state is empty only because its snapshot is still being loaded.
        let has_damage = core.status.is_initialized() && usage.iter().any(|file| file.damaged);
        if cold_bytes == 0 && !has_damage || surveyed == Some(state) {
            continue;
        }
        match round(&core, usage, situation).await {
            Ok(Some(took)) => (pause, surveyed) = (TICK.max(took * PAUSE_FACTOR), Some(state)),
            Ok(None) | Err(Failed) => pause = RETRY,
        }
    }
}

/// Returns how long the survey took, or `None` if some damage remains.
async fn round(core: &Core, usage: Vec<FileUsage>, situation: Situation) -> Result<Option<Duration>, Failed> {
    let (payloads, machine, began) = (core.payloads.clone(), core.lock().machine.clone(), Instant::now());
    let survey = move || {
        let file_bytes = payloads.file_bytes();
        let affordable = payloads.log.spare_bytes().min(ROUND_FILES * file_bytes);
        let in_use = candidates(&machine, &usage);
        for file in usage.iter().filter(|file| file.damaged) {
            payloads.files.set_vacated(file.number, in_use.iter().all(|used| used.number != file.number));
        }
        let chosen = choose(in_use, file_bytes, affordable, situation);
        let is_chosen = |extent: &Extent| file_of(extent).is_some_and(|file| chosen.contains(&file));
        // The file that is being appended to may be among them.
        let ready = !chosen.is_empty() && payloads.files.seal().is_ok();
        VecDeque::from(if ready { machine.cold_stretches(is_chosen) } else { Vec::new() })
    };
    let mut stretches = core.payloads.blocking(survey).await.ok_or(Failed)?;
    let took = if stretches.is_empty() { began.elapsed() } else { Duration::ZERO };
    let mut complete = true;
    while !stretches.is_empty() && !core.status.is_stopped() {
        for run in rewrite::next_batch(core, &mut stretches).await? {
            complete &= rewrite::repair(core, run).await?;
        }
    }
    Ok(complete.then_some(took))
}

fn file_of(extent: &Extent) -> Option<u64> {
    Some(Stored::of(extent)?.record.get()?.address().file)
}

/// The files that hold blocks of `machine`.
fn candidates(machine: &Machine, usage: &[FileUsage]) -> Vec<Candidate> {
    let mut useful = BTreeMap::<u64, u64>::new();
    for extent in machine.extents() {
        if let Some((stored, record)) = Stored::of(extent).and_then(|one| Some((one, one.record.get()?))) {
            let share = u64::from(record.address().len) * extent.bytes() / u64::from(stored.len.max(1));
            *useful.entry(record.address().file).or_default() += share;
        }
    }
    let candidate = |&FileUsage { number, bytes, damaged, .. }: &FileUsage| {
        Some(Candidate { number, bytes, useful_bytes: bytes.min(*useful.get(&number)?), damaged })
    };
    usage.iter().filter_map(candidate).collect()
}

/// Selects files to empty, rewriting no more than `affordable` bytes for other reasons than damage.
///
/// Retention empties the oldest file of a stream by itself, so a half-empty file is rewritten only if much space is
/// wasted overall. That bounds the files at 1.5 times their useful size, plus two files while they keep changing.
fn choose(
    mut files: Vec<Candidate>,
    file_bytes: u64,
    mut affordable: u64,
    situation: Situation,
) -> BTreeSet<u64> {
    let total: u64 = files.iter().map(|file| file.bytes).sum();
    let wasted: u64 = files.iter().map(|file| file.bytes - file.useful_bytes).sum();
    let is_small = |file: &Candidate| file.bytes < file_bytes / 16;
    let merges_small = files.iter().filter(|file| is_small(file)).count() >= SMALL_FILES;
    let tolerated = if situation == Situation::Busy { 2 * file_bytes } else { shrunk(QUIET_WASTE_BYTES) };
    let is_worthwhile = |file: &Candidate| {
        file.useful_bytes < file.bytes / 16 && !is_small(file)
            || file.useful_bytes < file.bytes / 2 && wasted > (total / 4).max(2 * file_bytes)
            || file.useful_bytes < file.bytes / 3 * 2 && wasted > (total / 3).max(tolerated)
            || file.useful_bytes < file.bytes / 8 * 7
                && situation == Situation::DiskFull
                && file.bytes - file.useful_bytes > shrunk(QUIET_WASTE_BYTES).min(file_bytes / 8)
            || merges_small && is_small(file)
    };
    files.sort_by_key(|file| (file.useful_bytes, file.number));
    let mut affords = |bytes| affordable.checked_sub(bytes).map(|left| affordable = left).is_some();
    let chosen =
        files.iter().filter(|file| file.damaged || is_worthwhile(file) && affords(file.useful_bytes));
    chosen.map(|file| file.number).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(files: &[(u64, u64)], affordable: u64) -> Vec<u64> {
        let candidate =
            |(number, &(bytes, useful_bytes))| Candidate { number, bytes, useful_bytes, damaged: false };
        choose((0..).zip(files).map(candidate).collect(), 1600, affordable, Situation::Busy)
            .into_iter()
            .collect()
    }

    #[test]
    fn the_oldest_file_of_a_trimmed_stream_is_left_until_it_is_nearly_empty() {
        assert_eq!(chosen(&[(1600, 100), (1600, 1600), (900, 900)], 6400), [0u64; 0]);
        assert_eq!(chosen(&[(1600, 99), (1600, 1600), (900, 900)], 6400), [0]);
    }

    #[test]
    fn sparse_files_are_rewritten_sparsest_first_within_the_free_space() {
        let files = [(1600, 700), (1600, 200), (1600, 900), (1600, 400)];
        assert_eq!(chosen(&files, 6400), [0, 1, 2, 3]);
        assert_eq!(chosen(&files, 700), [1, 3]);
    }

    #[test]
    fn less_waste_is_tolerated_in_quiet_files_and_on_a_full_disk() {
        let is_chosen = |useful_bytes| {
            let file = Candidate { number: 1, bytes: 3_000_000, useful_bytes, damaged: false };
            [Situation::Busy, Situation::Quiet, Situation::DiskFull]
                .map(|situation| !choose(vec![file], 64 << 20, u64::MAX, situation).is_empty())
        };
        assert_eq!(is_chosen(1_900_000), [false, true, true]);
        assert_eq!(is_chosen(2_500_000), [false, false, true]);
        assert_eq!(is_chosen(2_700_000), [false; 3]);
    }

    #[test]
    fn many_small_files_are_merged() {
        assert_eq!(chosen(&[(50, 50); SMALL_FILES - 1], 6400).len(), 0);
        assert_eq!(chosen(&[(50, 50); SMALL_FILES], 6400).len(), SMALL_FILES);
    }

    #[test]
    fn a_damaged_file_is_rewritten_whatever_it_costs() {
        let file = Candidate { number: 7, bytes: 1600, useful_bytes: 1600, damaged: true };
        assert_eq!(choose(vec![file], 1600, 0, Situation::Busy), [7].into());
    }
}
