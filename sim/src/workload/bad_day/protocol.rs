//! The commands of a bad day and their replies. Each parser returns `None` for a malformed reply.

use rand::{RngExt, SeedableRng, distr::Alphanumeric, rngs::StdRng};
use weir_resp::Value;

use super::{BadDay, GROUP};
use crate::workload::{
    command,
    values::{field, parse, text},
    words,
};

/// The timeout of a blocking take.
pub(super) const BLOCK_MS: u64 = 200;

pub(super) struct Attempt {
    pub(super) job: u64,
    /// The jobs of the healthy queue have none.
    pub(super) payload: Option<String>,
    receipt: String,
}

/// Text that neither compresses nor repeats.
pub(super) fn noise(rng: &mut StdRng, bytes: usize) -> String {
    rng.sample_iter(Alphanumeric).take(bytes).map(char::from).collect()
}

pub(super) fn payload(day: &BadDay, job: u64) -> String {
    noise(&mut StdRng::seed_from_u64(job), day.payload_bytes)
}

/// The job's number is its ID, so a repeat adds nothing.
pub(super) fn add(key: &str, day: &BadDay, job: u64) -> Vec<String> {
    let (customer, priority, data) = (day.key_of(job), 2 + job % 3, payload(day, job));
    command(&format!("XADD {key} {job}-0 job {job} customer {customer} priority {priority} data {data}"))
}

pub(super) fn settle(key: &str, action: &str, attempts: &[Attempt]) -> String {
    let receipts = Vec::from_iter(attempts.iter().map(|attempt| attempt.receipt.as_str()));
    format!("XSETTLE {key} {GROUP} {action} RECEIPTS {} {}", receipts.len(), receipts.join(" "))
}

/// Finishes jobs under a guard, and appends their numbers to a string.
pub(super) fn commit(key: &str, attempts: &[Attempt]) -> [Vec<String>; 2] {
    let jobs: String = attempts.iter().map(|attempt| format!("{},", attempt.job)).collect();
    [settle(key, "GUARD DONE", attempts), format!("APPEND {key}:commits {jobs}")].map(|line| command(&line))
}

/// Parses the string that [`commit`] appends to.
pub(super) fn commits(reply: &Value) -> Option<Vec<u64>> {
    let jobs = if reply.is_nil() { "" } else { text(reply)? };
    jobs.split_terminator(',').map(|job| job.parse().ok()).collect()
}

/// Replays the oldest dead letters, as far as the group has room. It replies with the number of letters that it has
/// replayed, and the number that it has read.
pub(super) fn replay(key: &str) -> Vec<String> {
    const SCRIPT: &str = "local letters = redis.call('XRANGE', KEYS[2], '-', '+', 'COUNT', 20) \
        for i, letter in ipairs(letters) do \
            local reply = redis.pcall('XGROUP', 'REPLAY', KEYS[1], ARGV[1], letter[2][2] .. '-0', unpack(letter[2], 1, 8)) \
            if type(reply) == 'table' and reply.err:find(\"^OOM the group's replayed\") then return {i - 1, #letters} end \
            if reply ~= 1 then return reply end \
            redis.call('XDEL', KEYS[2], letter[1]) \
        end return {#letters, #letters}";
    words(&["EVAL", SCRIPT, "2", key, &format!("{key}:dead"), GROUP])
}

/// Parses a reply of XTAKE.
pub(super) fn attempts(reply: &Value) -> Option<Vec<Attempt>> {
    let attempt = |row: &Value| {
        let row = row.array()?;
        let fields = field(row, "fields")?.array()?;
        let (job, payload) = (parse(field(fields, "job")?)?, field(fields, "data").and_then(parse));
        Some(Attempt { job, payload, receipt: parse(field(row, "receipt")?)? })
    };
    if reply.is_nil() { Some(Vec::new()) } else { reply.array()?.iter().map(attempt).collect() }
}
