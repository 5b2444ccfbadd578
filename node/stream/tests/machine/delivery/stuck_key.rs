//! Retention, trims and repacking around the waiting jobs of a paused ordering key.

use super::*;
use crate::cold::Disk;

/// A queue in which the key `stuck` is paused.
fn queue(rules: Rules, retains: bool) -> Shard {
    let mut shard = Shard::with_options(rules, ack_wait(30_000), keyed(1000, None), priorities(3));
    shard.run(retain_unacked(key("s"), retains));
    shard.run(pause_key("stuck", None));
    shard
}

fn retain_bytes(bytes: u64) -> Command {
    Command::RetainBytes { key: key("s"), idmp: (None, None), maxlen: None, retain_s: None, bytes }
}

fn job(ordering_key: &str, bytes: usize) -> Command {
    xadd("s", "*", &format!("k {ordering_key} data {}", "x".repeat(bytes)))
}

impl Shard {
    /// Adds `waiting` jobs for the paused key, and finishes 50 others after each.
    fn work_around(&mut self, waiting: u64, (waiting_bytes, finished_bytes): (usize, usize)) {
        let jobs = exec([vec![job("stuck", waiting_bytes)], vec![job("other", finished_bytes); 50]].concat());
        for _ in 0..waiting {
            self.run(jobs.clone());
            self.finish_all();
        }
    }

    fn mark(&mut self) {
        for stream in self.machine.sparse_streams() {
            self.run(stream.mark_command().unwrap());
        }
    }

    fn repacks(&self) -> Vec<Command> {
        let commands = |mut stream| std::iter::from_fn(move || self.machine.next_repack(&mut stream));
        self.machine.sparse_streams().into_iter().flat_map(commands).collect()
    }

    fn evicted(&self) -> Shard {
        let mut machine = self.machine.clone();
        Disk::default().evict(&mut machine, 128 << 10);
        Shard { machine, now_ms: self.now_ms, effects: Vec::new() }
    }
}

#[test]
fn waiting_jobs_survive_a_cap_that_they_fit_in_and_take_little_more_than_their_size() {
    let mut hot = queue(Rules::Level9, true);
    hot.run(retain_bytes(4 << 20));
    hot.work_around(2000, (100, 100));
    assert_eq!(hot.length(), 2000);
    hot.mark();

    let (mut cold, entries) = (hot.evicted(), hot.ask(whole("s")));
    let before = cold.machine.stats();
    assert!(before.cold_bytes > 7_000_000, "{before:?}");
    for repack in cold.repacks() {
        assert_eq!([hot.run(repack.clone()), cold.run(repack)], ["1", "1"]);
    }
    assert_eq!((hot.ask(whole("s")), hot.machine.state_hash()), (entries, cold.machine.state_hash()));
    let after = cold.evicted().machine.stats();
    assert!(after.cold_bytes < 250_000 && after.memory_bytes < before.memory_bytes / 2, "{after:?}");
    assert!(cold.machine.sparse_streams().is_empty());
}

#[test]
fn the_cap_counts_the_size_of_each_waiting_job_in_hot_and_cold_blocks_of_level_8() {
    for (sizes, cap, kept) in [((10, 1000), 2900, 100..=102), ((3000, 1), 301_000, 100..=102)] {
        let mut hot = queue(Rules::Level8, true);
        hot.work_around(200, sizes);
        assert!(hot.machine.sparse_streams().is_empty());
        let mut old = hot.evicted();
        old.run(retain_bytes(cap));
        assert!(old.length() < 90);

        let restored = Shard { machine: through_a_snapshot(&hot.machine, 999), ..hot.evicted() };
        let lengths = [hot.evicted(), restored, hot].map(|mut shard| {
            shard.run(Command::switch_rules(Rules::Level9));
            shard.run(retain_bytes(cap));
            shard.length()
        });
        assert!(kept.contains(&lengths[0]) && lengths == [lengths[0]; 3], "{lengths:?}");
    }
}

#[test]
fn a_cap_that_is_set_together_with_retain_unacked_does_not_count_finished_jobs() {
    let mut shard = queue(Rules::Level9, false);
    shard.work_around(200, (100, 100));
    let (idmp, maxlen, retain_s, bytes) = ((None, None), None, None, Some(50_000));
    shard.run(command(DeliveryCommand::RetainUnacked {
        key: key("s"),
        enabled: true,
        idmp,
        maxlen,
        retain_s,
        bytes,
    }));
    shard.lead(0);
    assert_eq!(shard.length(), 200);
}

#[test]
fn a_late_repack_restores_no_entry_and_leaves_another_stream_alone() {
    let fill = |shard: &mut Shard, value: &str| {
        shard.run(exec(vec![del("s"), xgroup_create("s", "g", "0")]));
        shard.append("s", 1..=3000, &format!("f {}", value.repeat(100)));
        let deleted = (500..2500).chain(2600..3000).filter(|n| n % 20 != 0).map(|n| EntryId::new(n, 1));
        shard.run(Command::Xdel { key: key("s"), ids: deleted.collect() });
        shard.mark();
    };
    let mut read = queue(Rules::Level9, true);
    fill(&mut read, "a");
    let [repack] = &read.repacks()[..] else { panic!("one command covers the stream") };
    for (is_replaced, meanwhile, reply) in [
        (false, xdel("s", "500-1 1000-1 1020-1 1040-1 1060-1 1080-1 1100-1"), "1"),
        (false, xtrim("s", minid("1510")), "1"),
        (false, repack.clone(), "1"),
        (
            false,
            Command::Xsetid {
                key: key("s"),
                last_id: id("3000-1"),
                entries_added: None,
                max_deleted_id: None,
            },
            "0",
        ),
        (false, del("s"), "0"),
        (true, set("other", "key"), "0"),
    ] {
        let mut hot = Shard { machine: through_a_snapshot(&read.machine, 999), ..Shard::new() };
        if is_replaced {
            fill(&mut hot, "b");
        }
        hot.run(meanwhile);
        let (mut cold, entries) = (hot.evicted(), hot.ask(whole("s")));
        let sent = cold.keys();
        assert_eq!([hot.run(repack.clone()), cold.run(repack.clone())], [reply; 2]);
        assert_eq!((hot.ask(whole("s")), hot.machine.state_hash()), (entries, cold.machine.state_hash()));

        let mut standby = sent.clone();
        cold.keys().changes_since(&sent, 9999).for_each(|chunk| standby.apply(&chunk.unwrap()).unwrap());
        assert_eq!(standby.digests(), hot.keys().digests());
    }
}

#[test]
fn an_acked_trim_passes_a_waiting_job() {
    let approximate = |trim| Trim { approximate: true, ..trim };
    for (rules, trim, kept) in [
        (Rules::Level8, maxlen(100), 1000..=1001),
        (Rules::Level9, maxlen(100), 100..=100),
        (Rules::Level9, approximate(maxlen(100)), 100..=199),
        (Rules::Level9, minid("950"), 52..=53),
        (Rules::Level9, approximate(minid("950")), 101..=102),
    ] {
        for command in [xtrim("s", trim.clone()), xadd_trimmed("s", "*", "k other", Some(trim.clone()))] {
            let mut shard = queue(rules, false);
            shard.append("s", 1..=1, "k stuck");
            shard.append("s", 2..=1000, "k other");
            shard.finish_all();
            shard.run(acked(command));
            assert!(kept.contains(&shard.length()), "{trim:?} keeps {}", shard.length());
            assert!(shard.ask(whole("s")).starts_with("1-1 k stuck"));
        }
    }
}

#[test]
fn an_acked_trim_continues_after_more_waiting_jobs_than_one_command_examines() {
    let mut shard = queue(Rules::Level9, false);
    shard.append("s", 1..=20_000, "k stuck");
    shard.append("s", 20_001..=20_500, "k other");
    shard.finish_all();
    let trim = acked(xtrim("s", maxlen(100)));
    assert_eq!(shard.evicted().run(trim.clone()), "500");

    // More groups lower the limit.
    (0..7).for_each(|n| _ = shard.run(xgroup_create("s", &n.to_string(), "$")));
    assert_eq!(shard.evicted().run(trim), "500", "XTRIM returns 0 only if it can remove nothing");
    assert_eq!(shard.evicted().run(acked(xtrim("s", minid("20011")))), "10");
    assert_eq!(shard.evicted().run(acked(xtrim("s", minid("19000")))), "0");

    let add = acked(xadd_trimmed("s", "*", "k other", Some(maxlen(100))));
    shard.run(add.clone());
    assert_eq!(shard.length(), 20_501);
    shard.machine = through_a_snapshot(&shard.machine, 999);
    shard.run(add);
    assert_eq!(shard.length(), 20_002);
}

#[test]
fn finished_jobs_that_await_a_sweep_displace_no_waiting_job_under_a_limit_on_length() {
    let mut shard = queue(Rules::Level9, true);
    shard.run(Command::RetainBytes {
        key: key("s"),
        idmp: (None, None),
        maxlen: Some(6000),
        retain_s: None,
        bytes: 0,
    });
    shard.run(xgroup_create("s", "lagging", "0"));
    shard.work_around(100, (1, 1));
    shard.run(exec(
        [vec![xgroup("s", "lagging", GroupChange::Destroy)], vec![job("other", 1); 5000]].concat(),
    ));
    shard.lead(0);
    assert_eq!(shard.length(), 5100);
}
