//! The worker's reactions to the results of its requests.

use super::policy::Mode;
use super::{Event, Job, Runner, State};
use crate::Entry;
use crate::error::Error;
use crate::router::jittered;
use crate::worker::ids_of;
use crate::worker::ops::{self, Whose};
use std::time::Duration;
use weir_env::time::Instant;

/// The lease to suggest after losing an entry, as a multiple of the observed stall.
const LEASE_OVER_SILENCE: u32 = 4;

impl Runner {
    pub(super) fn on_event(&mut self, event: Event) {
        match event {
            Event::Read { counted, result } => {
                self.reading = false;
                match result {
                    // The policy was set during this read, so these may be retries with unknown delivery counts.
                    Ok(entries) if !counted && !entries.is_empty() && self.policy().is_some() => {
                        self.look_up_counts(entries)
                    }
                    Ok(entries) => {
                        self.went_well();
                        entries.into_iter().for_each(|(entry, deliveries)| self.receive(entry, deliveries));
                    }
                    Err(error) => {
                        // Entries delivered by the lost reply are now pending for this consumer.
                        self.recover |= matches!(error, Error::Unknown { .. });
                        self.failed(&error);
                    }
                }
            }
            Event::Receipt(event) => self.on_receipt_event(event),
            Event::Policy(result) => self.policy_checked(result),
            Event::Released(entries, result) => self.released(&entries, result),
            Event::ReleasedStrays(result) => self.strays_released(result),
            Event::Took(whose, result) => {
                self.taking = false;
                match result {
                    Ok((taken, more)) => {
                        self.went_well();
                        if self.recover && (whose == Whose::Own || self.config.exclusive) {
                            self.recover = more || !taken.is_empty();
                            self.resumed |= !self.recover;
                        }
                        if more && matches!(whose, Whose::Idle(_)) {
                            // The rest follows as soon as there is room. A little later if nothing was left to take:
                            // others are faster, or the entries are gone from the stream.
                            let options = self.client.options();
                            let pause = if taken.is_empty() { options.backoff_max } else { Duration::ZERO };
                            self.next_claim = Instant::now() + pause;
                        }
                        if !taken.is_empty() {
                            self.done.claimed += taken.len() as u64;
                            self.client.options().observer.claimed(&self.config.stream, taken.len());
                            tracing::info!(target: "weir_client", ids = ?ids_of(&taken), "claimed pending entries");
                        }
                        taken.into_iter().for_each(|(entry, deliveries)| self.receive(entry, deliveries));
                    }
                    Err(error) => {
                        self.recover |= matches!(error, Error::Unknown { .. });
                        self.failed(&error);
                    }
                }
            }
            Event::Acked(ids, result) => {
                self.acking = false;
                match result {
                    Ok(()) => {
                        self.went_well();
                        self.count_acknowledged(ids.len());
                        ids.iter().for_each(|id| {
                            self.to_ack.remove(id);
                        });
                    }
                    Err(error) => {
                        self.failed(&error);
                        if self.fatal.is_some() {
                            // It will not be done any more; the entries stay pending.
                            self.to_ack.clear();
                        }
                    }
                }
            }
            Event::Renewed(ids, at, result) => {
                self.renewing = false;
                if let Ok(lost) = result {
                    let server_retries = self.policy().is_some();
                    for id in ids {
                        let Some(job) = self.jobs.get_mut(&id) else { continue };
                        if server_retries && job.held_since > at {
                            // It was delivered again after the renewal began.
                            continue;
                        }
                        if lost.contains(&id) {
                            // The idle time at which others claim entries must exceed the longest pause of a consumer.
                            let silent = at.saturating_duration_since(job.held_since);
                            let lease = silent * LEASE_OVER_SILENCE;
                            tracing::warn!(
                                target: "weir_client", %id, ?silent, lease_proposed = ?lease,
                                "entry claimed by another consumer; consider a longer lease"
                            );
                            self.client.options().observer.lost(&self.config.stream, id, silent);
                            job.ownership.set_lost(true);
                            if !matches!(job.state, State::Running(_)) {
                                self.jobs.remove(&id);
                            }
                        } else {
                            job.held_since = at;
                        }
                    }
                } else {
                    self.next_renewal = Instant::now() + self.lease() / 12;
                }
            }
            Event::DeliveredAgain(id, result) => {
                let Some(job) = self.jobs.get_mut(&id) else { return };
                match result {
                    Ok(Some(entry)) => {
                        *job = Job { deliveries: job.deliveries + 1, ..Job::new(entry, job.deliveries) };
                    }
                    Ok(None) => {
                        // A policy refuses the claim if no attempts are left, and waits for the release.
                        if self.mode != Mode::Client {
                            self.to_release.insert(id, u64::MAX);
                        }
                        self.jobs.remove(&id);
                    }
                    Err(error) => {
                        job.state = State::Waits(Instant::now() + self.config.retry.0);
                        self.failed(&error);
                    }
                }
            }
            Event::DeadLettered(id, reason, result) => match result {
                Ok(()) => {
                    self.jobs.remove(&id);
                    self.done.dead_lettered += 1;
                    self.client.options().observer.dead_lettered(&self.config.stream, id, &reason);
                    tracing::warn!(target: "weir_client", %id, reason, "moved entry to the dead-letter stream");
                }
                Err(error) => {
                    if let Some(job) = self.jobs.get_mut(&id) {
                        job.state = State::Exhausted(reason, Instant::now() + self.config.retry.0);
                    }
                    self.failed(&error);
                    if self.fatal.is_some() {
                        self.jobs.remove(&id);
                    }
                }
            },
            Event::Forgot(Ok(0)) => {}
            Event::Forgot(Ok(count)) => {
                tracing::info!(target: "weir_client", count, "removed idle consumers");
            }
            // Housekeeping: an old server has no such script, and what failed now is done later.
            Event::Forgot(Err(error)) => {
                tracing::debug!(target: "weir_client", %error, "failed to remove idle consumers");
            }
            Event::GaveBack(result) => {
                self.giving_back -= 1;
                if let Err(error) = result {
                    tracing::debug!(target: "weir_client", %error, "failed to release entries before lease expiry");
                }
            }
            Event::GroupMade(result) => {
                self.taking = false;
                match result {
                    Ok(()) => self.recover = true,
                    Err(error) => self.failed(&error),
                }
            }
        }
    }

    /// Records an entry that was delivered to this consumer.
    fn receive(&mut self, entry: Entry, deliveries: u64) {
        let id = entry.id;
        let server_retries = self.policy().is_some();
        self.to_release.remove(&id);
        if let Some(job) = self.jobs.get_mut(&id).filter(|_| server_retries) {
            // The entry timed out during a stall and came back to this worker, whose handler takes over the attempt.
            (job.deliveries, job.counted, job.held_since) = (deliveries, true, Instant::now());
            job.ownership.set_lost(false);
        }
        if self.jobs.contains_key(&id) || self.to_ack.contains(&id) {
            return;
        }
        self.received += 1;
        let mut job = Job { counted: server_retries, arrival: self.received, ..Job::new(entry, deliveries) };
        if !server_retries && self.config.dead_letters.is_some() && deliveries > self.config.deliveries_max {
            // The earlier consumers exited without reporting a failure.
            job.state = State::Exhausted("delivered too often without success".to_owned(), Instant::now());
        }
        self.jobs.insert(id, job);
    }

    pub(super) fn went_well(&mut self) {
        self.failed_in_a_row = 0;
    }

    pub(super) fn count_acknowledged(&mut self, entries: usize) {
        self.done.acknowledged += entries as u64;
        self.client.options().observer.acknowledged(&self.config.stream, entries);
    }

    pub(super) fn back_off(&mut self) {
        self.failed_in_a_row += 1;
        let options = self.client.options();
        let pause =
            jittered(self.client.env(), options.backoff_min, options.backoff_max, self.failed_in_a_row);
        self.quiet_until = Instant::now() + pause;
    }

    /// Handles a failed request by backing off, recreating the group, or stopping the worker.
    pub(super) fn failed(&mut self, error: &Error) {
        self.back_off();
        match error {
            Error::Server(refusal) if refusal.code() == "NOGROUP" && !self.taking => {
                tracing::warn!(target: "weir_client", "consumer group not found; recreating it");
                self.taking = true;
                let (client, config) = (self.client.clone(), self.config.clone());
                self.ask(async move { Event::GroupMade(ops::make_group(&client, &config).await) });
            }
            Error::Server(refusal) if refusal.code() == "NOGROUP" => {}
            Error::Unknown { .. } | Error::Unavailable { .. } | Error::Unreachable { .. } => {
                tracing::warn!(target: "weir_client", %error, "worker request failed; retrying");
            }
            Error::Server(refusal) if refusal.is_passing() => {
                tracing::warn!(target: "weir_client", %error, "worker request failed; retrying");
            }
            other => {
                tracing::error!(target: "weir_client", error = %other, "stopping worker after a permanent error");
                self.fatal.get_or_insert_with(|| other.clone());
            }
        }
    }
}
