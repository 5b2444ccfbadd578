//! The Pub/Sub events of Redis Sentinel, with the same payloads and in the same order as in Redis.
//!
//! Clients differ in which events they act on. For example, node-redis ignores `+switch-master`.

use super::state::{Instance, State};
use weir_standby::PlainPort;

/// A channel and a payload.
pub(super) type Event = (&'static str, String);

/// The events that lead from `old` to `new`, for the master called `name`.
pub(super) fn between(name: &str, old: &State, new: &State) -> Vec<Event> {
    let Some(master) = &new.master else { return Vec::new() };
    let previous = old.master.as_ref().unwrap_or(master);
    let (before, after) = (Details { name, master: previous }, Details { name, master });
    let (is_switch, is_failover) = (old.master != new.master, old.failovers != new.failovers);
    let mut events = Vec::new();
    if is_failover && !old.is_master_down {
        events.push(("+sdown", before.master()));
    }
    if is_failover {
        let agreeing = 1 + new.sentinels.iter().filter(|one| !one.is_down && one.id != previous.id).count();
        events.push(("+odown", format!("{} #quorum {agreeing}/{}", before.master(), new.quorum())));
    }
    if is_switch {
        events.extend(promotion(&before, master, new));
        events.extend(is_failover.then(|| ("-odown", before.master())));
        events.push(("+failover-end", before.master()));
        let addresses = format!("{} {} {} {}", previous.host, previous.port, master.host, master.port);
        events.push(("+switch-master", format!("{name} {addresses}")));
        // If the previous master is not among the replicas, announce it as one here. That happens after a
        // switchover, when it belongs to the other cluster.
        if previous != master && !new.replicas.iter().any(|replica| replica.id == previous.id) {
            events.push(("+slave", after.replica(&previous.host, previous.port)));
        }
    }
    match (old.is_master_down && !is_switch, new.is_master_down) {
        (false, true) => events.push(("+sdown", after.master())),
        (true, false) => events.push(("-sdown", after.master())),
        _ => {}
    }
    // After the master changes, all its replicas are announced again.
    let known: &[Instance] = if is_switch { &[] } else { &old.replicas };
    events.extend(changes("+slave", known, &new.replicas, |one| after.replica(&one.host, one.port)));
    events.extend(changes("+sentinel", &old.sentinels, &new.sentinels, |one| after.sentinel(one)));
    events
}

/// Returns the events from the start of a failover until the remaining replicas follow `promoted`.
fn promotion(details: &Details<'_>, promoted: &PlainPort, new: &State) -> Vec<Event> {
    let (master, promoted) = (details.master(), details.replica(&promoted.host, promoted.port));
    let mut events = vec![
        ("+new-epoch", new.epoch.to_string()),
        ("+try-failover", master.clone()),
        ("+elected-leader", master.clone()),
        ("+failover-state-select-slave", master.clone()),
        ("+selected-slave", promoted.clone()),
        ("+failover-state-send-slaveof-noone", promoted.clone()),
        ("+failover-state-wait-promotion", promoted.clone()),
        ("+promoted-slave", promoted),
        ("+failover-state-reconf-slaves", master),
    ];
    for replica in new.replicas.iter().filter(|one| !one.is_down && one.id != details.master.id) {
        let steps = ["+slave-reconf-sent", "+slave-reconf-inprog", "+slave-reconf-done"];
        events.extend(steps.map(|step| (step, details.replica(&replica.host, replica.port))));
    }
    events
}

/// Returns the events for instances that have appeared, gone down or come back up.
fn changes(
    appeared: &'static str,
    old: &[Instance],
    new: &[Instance],
    describe: impl Fn(&Instance) -> String,
) -> Vec<Event> {
    let mut events = Vec::new();
    for instance in new {
        let known = old.iter().find(|known| (&known.host, known.port) == (&instance.host, instance.port));
        if known.is_none() {
            events.push((appeared, describe(instance)));
        }
        if known.is_some_and(|known| known.is_down) != instance.is_down {
            events.push((if instance.is_down { "+sdown" } else { "-sdown" }, describe(instance)));
        }
    }
    events
}

/// Formats the "instance details" of a master, and of the instances that belong to it.
struct Details<'a> {
    name: &'a str,
    master: &'a PlainPort,
}

impl Details<'_> {
    fn master(&self) -> String {
        format!("master {}", self.name_and_address())
    }

    fn replica(&self, host: &str, port: u16) -> String {
        format!(
            "slave {} {host} {port} @ {}",
            super::replies::replica_name(host, port),
            self.name_and_address()
        )
    }

    fn sentinel(&self, Instance { id, host, port, .. }: &Instance) -> String {
        format!("sentinel {id} {host} {port} @ {}", self.name_and_address())
    }

    fn name_and_address(&self) -> String {
        format!("{} {} {}", self.name, self.master.host, self.master.port)
    }
}
