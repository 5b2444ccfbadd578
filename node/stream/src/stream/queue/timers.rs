//! The timers of XSCHEDULE. A timer is an entry that is stored with its stream, and is appended, with a new ID, when
//! it is due. A *series* is a timer that repeats.

mod fired;
mod overlap;
mod validate;

use crate::base::varint::{put_str, take_str};
use crate::command::{Cadence, Cron, Occurrence, Repeat, Settings, TimerRecord};
use crate::containers::{CowMap, Debris, Run, Start, differences};
use crate::stream::{Idempotence, Stream};
use alloc::{sync::Arc, vec::Vec};
use bytes::Bytes;
use core::slice::Iter;
use fired::{Fired, Time, Token};
use weir_types::EntryId;

/// The memory of a waiting timer besides its token and fields.
const TIMER_BYTES: u64 = 176;
/// One sweep stops firing timers after this many bytes.
const FIRED_BYTES_MAX: usize = 1 << 20;
/// How long a series waits for memory or disk space before it tries again.
const POSTPONED_MS: u64 = 1000;

type QueueKey = (Time, Token);
type Queue = CowMap<QueueKey, ()>;

#[derive(Clone, PartialEq)]
struct Timer {
    at: Time,
    /// The packed fields and values, each preceded by its length. `None` once the timer has fired: its token is then
    /// kept only to detect a repeated ADD.
    fields: Option<Arc<[u8]>>,
}

/// The timers of one stream. Invariant: each timer is either in `by_token` and `waiting`, or in `fired`.
#[derive(Clone, Default)]
pub(crate) struct Timers {
    by_token: CowMap<Token, Timer>,
    waiting: Queue,
    fired: Fired,
    /// The rule of each waiting timer that repeats.
    series: CowMap<Token, Arc<Repeat>>,
    /// The total size of the waiting timers' tokens, fields and rules.
    bytes: u64,
}

impl Timer {
    fn new(at: Time, fields: &[Bytes]) -> Timer {
        let mut packed = Vec::new();
        fields.iter().for_each(|field| put_str(&mut packed, field));
        Timer { at, fields: (!fields.is_empty()).then(|| packed.into()) }
    }

    fn fields(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = self.fields.as_deref().unwrap_or_default();
        core::iter::from_fn(move || (!rest.is_empty()).then(|| take_str(&mut rest)))
    }

    fn bytes(&self) -> usize {
        self.fields.as_ref().map_or(0, |fields| fields.len())
    }

    fn record(&self, token: &[u8]) -> TimerRecord {
        let fields = self.fields().map(Bytes::copy_from_slice).collect();
        TimerRecord { token: Bytes::copy_from_slice(token), at_ms: self.at.0, sequence: self.at.1, fields }
    }
}

impl Timers {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_token.is_empty() && self.fired.is_empty()
    }

    /// The number of timers that have not fired.
    pub(crate) fn waiting(&self) -> u64 {
        self.waiting.len() as u64
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.by_token.len() as u64 * TIMER_BYTES + self.bytes + self.fired_bytes()
    }

    /// The part of the memory that the tokens of fired timers use.
    pub(crate) fn fired_bytes(&self) -> u64 {
        self.fired.memory_bytes()
    }

    /// Whether the timer has fired. `None` if the token is unknown.
    pub(crate) fn has_fired(&self, token: &[u8]) -> Option<bool> {
        if self.by_token.contains_key(token) { Some(false) } else { self.fired.get(token).map(|_| true) }
    }

    /// Adds or replaces a timer. It fires after the others of its millisecond.
    pub(crate) fn schedule(&mut self, token: &[u8], due_ms: u64, fields: &[Bytes]) {
        self.remove(token);
        self.insert(token.into(), Timer::new((due_ms, self.next_sequence(due_ms)), fields));
    }

    /// The token, due time and fields of each timer that is due at `from_ms` or later, in firing order.
    pub(crate) fn waiting_from(
        &self,
        from_ms: u64,
    ) -> impl Iterator<Item = (&[u8], u64, impl Iterator<Item = &[u8]>)> {
        let due = self.waiting.iter_from(Start::At(&((from_ms, 0), Token::default())));
        due.map_while(|((at, token), ())| Some((&token[..], at.0, self.by_token.get(token)?.fields())))
    }

    /// The same for each series after the token `after`, by token.
    pub(crate) fn waiting_series<'a>(
        &'a self,
        after: &'a [u8],
    ) -> impl Iterator<Item = (&'a [u8], u64, impl Iterator<Item = &'a [u8]>)> {
        self.series.iter_from(Start::Beyond(after)).filter_map(|(token, _)| {
            let timer = self.by_token.get(token)?;
            Some((&token[..], timer.at.0, timer.fields()))
        })
    }

    /// All timers after the token `after`, by token.
    pub(crate) fn records<'a>(&'a self, after: Option<&[u8]>) -> impl Iterator<Item = TimerRecord> + use<'a> {
        let timers = self.by_token.iter_from(after.map_or(Start::Edge, Start::Beyond));
        merged(timers, self.fired.iter_after(after)).map(|(token, timer)| timer.record(&token))
    }

    /// Iterates over the timers that differ from those in `old`. A removed timer appears as `Err` with its token.
    pub(crate) fn differences<'a>(
        old: Option<&'a Timers>,
        new: Option<&'a Timers>,
    ) -> impl Iterator<Item = Result<TimerRecord, Bytes>> + Send + 'a {
        let side = |own: Option<&'a Timers>, other| own.into_iter().flat_map(move |own| own.unshared(other));
        differences(side(old, new), side(new, old)).map(|(token, timer)| {
            timer.map(|timer| timer.record(&token)).ok_or_else(|| Bytes::copy_from_slice(&token))
        })
    }

    /// The timers that may differ from those in `other`, by token.
    fn unshared<'a>(&'a self, other: Option<&'a Timers>) -> impl Iterator<Item = (Token, Timer)> {
        let pairs =
            self.by_token.diff(other.map(|other| &other.by_token)).filter(|(other, own)| other != own);
        let waiting = pairs.filter_map(|(_, own)| own.map(|(token, timer)| (token, timer)));
        merged(waiting, self.fired.unshared(other.map(|other| &other.fired)))
    }

    /// Adds or replaces a timer. Returns `false` if the record is malformed.
    pub(crate) fn restore(&mut self, record: &TimerRecord) -> bool {
        let is_sound = record.fields.len().is_multiple_of(2);
        if is_sound {
            self.discard(&record.token);
            self.insert(record.token[..].into(), Timer::new((record.at_ms, record.sequence), &record.fields));
        }
        is_sound
    }

    pub(crate) fn remove(&mut self, token: &[u8]) {
        self.set_repeat(token, None);
        self.discard(token);
    }

    pub(crate) fn due_ms(&self, token: &[u8]) -> Option<u64> {
        self.by_token.get(token).map(|timer| timer.at.0)
    }

    pub(crate) fn repeat(&self, token: &[u8]) -> Option<&Repeat> {
        self.series.get(token).map(|repeat| &**repeat)
    }

    /// Sets or removes the rule by which a timer repeats. Only a waiting timer can get a rule.
    pub(crate) fn set_repeat(&mut self, token: &[u8], repeat: Option<&Repeat>) {
        self.bytes -= self.series.remove(token).map_or(0, |old| old.bytes()) as u64;
        if let Some(repeat) = repeat
            && let Some((token, _)) = self.by_token.get_pair(token)
        {
            self.bytes += repeat.bytes() as u64;
            self.series.insert(token.clone(), Arc::new(repeat.clone()));
        }
    }

    /// All series after the token `after`, by token.
    pub(crate) fn series<'a>(
        &'a self,
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = (Bytes, &'a Repeat)> + use<'a> {
        let series = self.series.iter_from(after.map_or(Start::Edge, Start::Beyond));
        series.map(|(token, repeat)| (Bytes::copy_from_slice(token), &**repeat))
    }

    /// The series that differ from those in `old`. `None` for one that is gone.
    pub(crate) fn changed_series<'a>(
        &'a self,
        old: Option<&'a Timers>,
    ) -> impl Iterator<Item = (Bytes, Option<Repeat>)> + Send + 'a {
        let pairs = self.series.diff(old.map(|old| &old.series)).filter(|(old, new)| old != new);
        pairs.filter_map(|(old, new)| {
            Some((Bytes::copy_from_slice(&old.or(new)?.0), new.map(|(_, one)| Repeat::clone(one))))
        })
    }

    /// The token, due time and rule of the CRON timers among the first `limit` that are due.
    pub(crate) fn due_cron(&self, now_ms: u64, limit: usize) -> impl Iterator<Item = (&[u8], u64, &Cron)> {
        let first = self.waiting.iter().take(if self.series.is_empty() { 0 } else { limit });
        first.take_while(move |((at, _), ())| at.0 < now_ms).filter_map(|((at, token), ())| {
            match self.repeat(token)?.cadence() {
                Cadence::Cron(cron) => Some((&token[..], at.0, cron)),
                Cadence::Every(_) => None,
            }
        })
    }

    /// Whether more than `count` timers are due before `at_ms`.
    pub(crate) fn are_more_due(&self, count: usize, at_ms: u64) -> bool {
        self.waiting.iter().take_while(|((at, _), ())| at.0 < at_ms).nth(count).is_some()
    }

    /// Returns when a due timer fires next, skipping any times that have already passed, or `Some(None)` if it does
    /// not fire again.
    ///
    /// Only the leader evaluates CRON rules, and logs the results in `planned`. Returns `None` if those lack a usable
    /// time for this timer.
    fn next_ms(&self, token: &[u8], now_ms: u64, planned: &mut Iter<'_, Occurrence>) -> Option<Option<u64>> {
        let Some(repeat) = self.repeat(token) else { return Some(None) };
        let due_ms = self.due_ms(token)?;
        match repeat.cadence() {
            Cadence::Every(ms) => {
                Some((now_ms - due_ms).checked_next_multiple_of(ms).and_then(|ms| due_ms.checked_add(ms)))
            }
            Cadence::Cron(cron) => {
                let next_ms = planned
                    .find(|one| one.token == token && one.due_ms == due_ms && one.cron == *cron)?
                    .next_ms;
                next_ms.is_none_or(|next_ms| next_ms >= now_ms).then_some(next_ms)
            }
        }
    }

    pub(crate) fn into_debris(self) -> TimerDebris {
        let (runs, by_age) = self.fired.into_debris();
        TimerDebris(self.by_token.into_debris(), [self.waiting.into_debris(), by_age], runs)
    }

    fn insert(&mut self, token: Token, timer: Timer) {
        if timer.fields.is_none() {
            return self.fired.insert(&token, timer.at);
        }
        self.bytes += (token.len() + timer.bytes()) as u64;
        self.waiting.insert((timer.at, token.clone()), ());
        self.by_token.insert(token, timer);
    }

    /// Removes a waiting timer, but not its rule.
    fn take(&mut self, token: &[u8]) -> Option<Timer> {
        let (token, timer) = self.by_token.remove_pair(token)?;
        self.bytes -= (token.len() + timer.bytes()) as u64;
        self.waiting.remove(&(timer.at, token));
        Some(timer)
    }

    /// The same for a timer that may have fired.
    fn discard(&mut self, token: &[u8]) {
        if self.take(token).is_none() {
            self.fired.remove(token);
        }
    }

    fn next_sequence(&self, due_ms: u64) -> u64 {
        let last = self.waiting.floor(&((due_ms, u64::MAX), Token::default()));
        last.filter(|((at, _), ())| at.0 == due_ms).map_or(0, |((at, _), ())| at.1.saturating_add(1))
    }
}

/// Timers that are being freed.
pub(crate) struct TimerDebris(Debris<Token, Timer>, [Debris<QueueKey, ()>; 2], Debris<Token, Run>);

impl TimerDebris {
    /// As [`Debris::drop_slice`].
    pub(crate) fn drop_slice(&mut self, budget: &mut usize) -> bool {
        self.0.drop_slice(budget, drop)
            || self.1.iter_mut().any(|queue| queue.drop_slice(budget, drop))
            || self.2.drop_slice(budget, drop)
    }
}

/// Merges waiting and fired timers, both of which are sorted by token.
fn merged<'a>(
    waiting: impl Iterator<Item = (&'a Token, &'a Timer)>,
    fired: impl Iterator<Item = (Token, Time)>,
) -> impl Iterator<Item = (Token, Timer)> {
    let (mut waiting, mut fired) = (waiting.peekable(), fired.peekable());
    core::iter::from_fn(move || {
        match fired.next_if(|(token, _)| waiting.peek().is_none_or(|(next, _)| token < *next)) {
            Some((token, at)) => Some((token, Timer { at, fields: None })),
            None => waiting.next().map(|(token, timer)| (token.clone(), timer.clone())),
        }
    })
}

/// The first token of `queue`, if its time is before `now_ms`.
fn first_before(queue: &Queue, now_ms: u64) -> Option<Token> {
    queue.first().filter(|((at, _), ())| at.0 < now_ms).map(|((_, token), ())| token.clone())
}

impl Stream {
    /// How long the token of a fired timer is kept.
    fn token_lifetime_ms(&self) -> u64 {
        let seconds = self.idempotence.as_ref().map_or(Idempotence::DEFAULTS.0, |known| known.duration_s);
        u64::from(seconds) * 1000
    }

    /// The time at which the next timer fires, or old tokens are removed. Tokens are kept a sixteenth longer than
    /// their lifetime, so that one sweep removes many.
    pub(super) fn next_timer_work_ms(&self) -> Option<u64> {
        let timers = self.timers()?;
        let due_ms = timers.waiting.first().map(|((at, _), ())| at.0);
        let fires = due_ms.filter(|_| self.entries.last_id < EntryId::MAX);
        let forgets =
            timers.fired.oldest_ms().map(|ms| ms.saturating_add(self.token_lifetime_ms() / 16 * 17 + 16));
        fires.into_iter().chain(forgets).min().map(|ms| ms.saturating_add(1))
    }

    /// Appends the entries of up to `limit` timers that are due, and returns their number. A series that is
    /// [held](Stream::series_hold) only moves to its next time.
    ///
    /// A timer fires only once its millisecond has passed, because times are rounded down. If `planned` is `None`,
    /// the leader is out of memory or disk space, and series are postponed instead of fired. Without `admits`, the new
    /// entries are left for the leader to index.
    pub(crate) fn fire_timers(
        &mut self,
        now_ms: u64,
        limit: usize,
        planned: Option<&[Occurrence]>,
        admits: bool,
        settings: &Settings,
    ) -> u64 {
        let (mut fired, mut bytes, mut planned) = (0, 0, planned.map(<[_]>::iter));
        for _ in 0..limit {
            let token = self.timers().and_then(|timers| first_before(&timers.waiting, now_ms));
            let (Some(token), Some(next_id), ..FIRED_BYTES_MAX) = (token, self.entries.last_id.next(), bytes)
            else {
                break;
            };
            let is_held = self.series_hold(&token).is_some();
            let timers = &mut self.delivery_mut().timers;
            let is_postponed = planned.is_none() && timers.repeat(&token).is_some();
            let next_ms = match &mut planned {
                Some(planned) => timers.next_ms(&token, now_ms, planned),
                None => Some(is_postponed.then_some(now_ms.saturating_add(POSTPONED_MS))),
            };
            let Some((next_ms, timer)) = next_ms.and_then(|next_ms| Some((next_ms, timers.take(&token)?)))
            else {
                break;
            };
            if !is_postponed && is_held {
                timers.track(&token, None);
            } else if !is_postponed {
                let fields: Vec<&[u8]> = timer.fields().collect();
                let id = EntryId::new(now_ms, 0).max(next_id);
                timers.track(&token, Some(id));
                if admits {
                    self.append(id, &fields, settings, now_ms);
                } else {
                    self.entries.append(id, &fields, settings);
                }
                (fired, bytes) = (fired + 1, bytes + timer.bytes());
            }
            let timers = &mut self.delivery_mut().timers;
            if let Some(next_ms) = next_ms {
                timers.insert(token, Timer { at: (next_ms, timers.next_sequence(next_ms)), ..timer });
            } else {
                timers.set_repeat(&token, None);
                timers.insert(token, Timer { at: (now_ms, 0), fields: None });
            }
        }
        fired
    }

    /// Removes up to `limit` tokens of timers that fired long ago.
    pub(crate) fn forget_tokens(&mut self, now_ms: u64, limit: usize) {
        let oldest_ms = now_ms.saturating_sub(self.token_lifetime_ms());
        for _ in 0..limit {
            let Some(token) = self.timers().and_then(|timers| timers.fired.first_before(oldest_ms)) else {
                return;
            };
            self.delivery_mut().timers.remove(&token);
        }
    }
}
