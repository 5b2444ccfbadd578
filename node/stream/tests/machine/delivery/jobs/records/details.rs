//! The notes, errors and held fields that leave their records, and then memory.

use super::*;
use crate::cold::Disk;
use crate::transfer::migrate;
use SettleAction::*;

/// A value of about `bytes` that tells `name` from other names.
fn long(name: &str, bytes: usize) -> String {
    format!("<{name}>").repeat(bytes / (name.len() + 2))
}

fn heavy(job: Xsubmit, bytes: usize) -> Xsubmit {
    let name = String::from_utf8_lossy(&job.id).into_owned();
    Xsubmit { fields: words(&format!("k x n {}", long(&name, bytes))), ..job }
}

impl Shard {
    fn finish_next(&mut self, result: &str) {
        let [receipt] = self.receipts("a");
        assert_eq!(self.run(with_notes(failure(Done, receipt, ""), note("result", result))), "[ok]");
    }

    fn move_to(&mut self, disk: &Disk) {
        self.run(save(Saving::Offload));
        disk.evict(&mut self.machine, 128 << 10);
    }

    fn pinned_bytes(&self) -> u64 {
        self.machine.stats().memory_bytes - self.machine.stats().sealed_bytes
    }
}

#[test]
fn results_and_held_jobs_of_flows_pin_little_memory() {
    let (mut shard, disk) = (Shard::with_details(), Disk::default());
    for flow in 0..20 {
        let pages = Vec::from_iter((0..50).map(|page| format!("{flow}.{page}")));
        shard.add_jobs(pages.iter().map(|page| job(page)));
        shard.add_jobs([delayed(heavy(after(&format!("bind{flow}"), &pages.join(" ")), 100_000), 5000)]);
        disk.without_reads(|| pages.iter().for_each(|page| shard.finish_next(&long(page, 10_000))));
        assert!(shard.pinned_bytes() < 400_000, "{} bytes after flow {flow}", shard.pinned_bytes());
        disk.evict(&mut shard.machine, 128 << 10);
    }
    assert!(shard.machine.stats().cold_bytes > 11_000_000);
    assert_eq!(shard.job_fields("3.7", "notes"), format!("{{result={}}}", long("3.7", 10_000)));
    assert_eq!(shard.job_fields("bind3", "fields"), format!("[k x n {}]", long("bind3", 100_000)));
    shard.lead(5000);
    assert_eq!(shard.job_totals("scheduled blocked queued"), "0 0 20");
    shard.machine = through_a_snapshot(&shard.machine, 1 << 20);
    assert!(shard.ask(whole("s")).contains(&long("bind19", 100_000)));
    (0..20).for_each(|_| shard.finish_next("1"));
    shard.lead(DAY_MS + 1000);
    assert_eq!(shard.job_totals("ended"), "0");
    shard.run(xtrim("s", maxlen(0)));
    assert!(shard.machine.stats().data_bytes() < 10_000);
}

#[test]
fn below_level_10_values_stay_in_their_records() {
    let mut shard = Shard::with_records();
    shard.add_jobs([job("a")]);
    shard.finish_next(&long("a", 500_000));
    assert!(shard.pinned_bytes() > 490_000);
    assert!(shard.run(save(Saving::Offload)).starts_with("!TRYAGAIN"));
    shard.run(Command::switch_rules(Rules::Level10));
    shard.run(save(Saving::Offload));
    assert!(shard.pinned_bytes() < 10_000);
}

#[test]
fn stored_notes_are_replaced_by_name_and_count_toward_the_limits() {
    let (mut shard, disk) = (Shard::with_details(), Disk::default());
    let notes = [note("a", &long("a", 600_000)), note("b", "short"), note("c", &long("c", 90))].concat();
    shard.add_jobs([Xsubmit { notes, ..job("one") }]);
    let [receipt] = shard.receipts("a");
    shard.move_to(&disk);
    let mut renew = |notes| disk.without_reads(|| shard.run(with_notes(failure(Renew, receipt, ""), notes)));
    assert!(renew(note("d", &long("d", 600_000))).starts_with("!ERR"));
    assert!(renew([note("d", &long("d", 600_000)), note("e", "1")].concat()).starts_with("!ERR"));
    assert_eq!(renew([note("d", &long("d", 600_000)), note("a", "1")].concat()), "[ok]");
    assert_eq!(renew(note("d", "2")), "[ok]");
    assert_eq!(shard.job_fields("one", "notes"), format!("{{a=1 b=short c={} d=2}}", long("c", 90)));
    assert!(shard.machine.stats().data_bytes() < 10_000);
}

#[test]
fn a_dead_job_keeps_its_stored_error_until_it_is_replayed() {
    let (mut shard, disk, error) = (Shard::with_details(), Disk::default(), long("why", 900));
    shard.add_jobs([job("a")]);
    let [receipt] = shard.receipts("a");
    shard.run(with_notes(failure(Fatal, receipt, &error), note("trace", &long("t", 900))));
    shard.lead(0);
    shard.move_to(&disk);
    assert_eq!(shard.job_fields("a", "state error"), format!("dead {error}"));
    shard.run(replay("g", &receipt.id.to_string(), "k x"));
    assert_eq!(shard.job_fields("a", "error notes"), format!("nil {{trace={}}}", long("t", 900)));
}

#[test]
fn a_job_on_disk_keeps_its_turn() {
    let (mut shard, disk) = (Shard::with_details(), Disk::default());
    shard.add_jobs([
        job("input"),
        heavy(after("a", "input"), 900),
        after("b", "input"),
        delayed(job("c"), 5),
    ]);
    shard.move_to(&disk);
    shard.wait_ms(5);
    disk.without_reads(|| shard.finish_next("1"));
    assert_eq!(shard.job_states("a b c"), "scheduled, scheduled, scheduled");
    shard.lead(0);
    let entries = shard.job_fields("a b c", "entry");
    assert!(entries.split(", ").map(id).is_sorted(), "{entries}");
}

#[test]
fn an_unreadable_job_stays_scheduled_and_lets_the_others_pass() {
    let (mut shard, disk) = (Shard::with_details(), Disk::default());
    shard.add_jobs([delayed(heavy(job("a"), 900), 5), delayed(job("b"), 6)]);
    shard.move_to(&disk);
    disk.lose_everything();
    shard.lead(10);
    assert_eq!(shard.job_totals("scheduled queued"), "1 1");
    assert_eq!(shard.run(cancel_jobs("a")), "[cancelled]");
    assert_eq!(shard.machine.extents().count(), 0);
}

#[test]
fn a_late_release_appends_no_outdated_fields() {
    let debounced = |name| Xsubmit { relation: Some(JobRelation::Debounce(key("n"), 900)), ..job(name) };
    let mut shard = Shard::with_details();
    shard.add_jobs([delayed(heavy(debounced("a"), 900), 5)]);
    shard.run(save(Saving::Offload));
    shard.wait_ms(5);
    let late = shard.releases().pop().unwrap();
    shard.run(submit_job(delayed(heavy(debounced("b"), 900), 5)));
    shard.run(save(Saving::Offload));
    shard.wait_ms(5);
    assert_eq!(shard.run(late), "0");
    assert_eq!(
        shard.run(write_records(RecordCommand::Release(vec![ReleasedJob { number: 1, fields: None }]))),
        "0"
    );
    let due = shard.releases().pop().unwrap();
    assert_eq!([shard.run(due.clone()), shard.run(due), shard.ask(xlen("s"))], ["1", "0", "1"]);
    assert!(shard.ask(whole("s")).contains(&long("b", 900)));
}

#[test]
fn jobs_bytes_counts_the_results_on_disk() {
    let mut shard = Shard::with_details();
    shard.run(retain_jobs(None, Some(250_000)));
    for name in ["a", "b", "c"] {
        shard.add_jobs([job(name)]);
        shard.finish_next(&long(name, 100_000));
    }
    assert_eq!(shard.job_fields("a b c", "shrunk"), "1, 0, 0");
    assert!(shard.machine.stats().data_bytes() < 250_000);
}

#[test]
fn stored_values_travel_with_their_stream() {
    let carriers: [fn(&mut Shard, &Disk); 4] = [
        |shard, _| shard.machine = through_a_snapshot(&shard.machine, 7),
        |shard, disk| shard.machine = disk.restart(&shard.machine),
        |shard, _| {
            shard.machine = through_a_snapshot(&shard.machine, 4096);
            *shard = migrate(shard, vec![Vec::new(), vec![cancel_jobs("gone")]], 1);
        },
        |shard, _| _ = shard.run(Command::Copy { from: key("s"), to: key("t"), replace: false }),
    ];
    for carry in carriers {
        let (mut shard, disk) = (Shard::with_details(), Disk::default());
        shard.add_jobs([
            job("a"),
            delayed(heavy(job("gone"), 3000), 500),
            delayed(heavy(job("held"), 3000), 500),
        ]);
        shard.finish_next(&long("a", 300));
        shard.move_to(&disk);
        carry(&mut shard, &disk);
        shard.run(Command::switch_rules(Rules::Level10));
        assert_eq!(shard.job_fields("a", "notes"), format!("{{result={}}}", long("a", 300)));
        shard.lead(500);
        assert!(shard.ask(whole("s")).contains(&long("held", 3000)));
    }
}

#[test]
fn another_replica_supplies_a_lost_block() {
    let (mut shard, disk) = (Shard::with_details(), Disk::default());
    shard.add_jobs([job("a")]);
    shard.finish_next(&long("a", 300));
    shard.run(exec(vec![xdel("s", &shard.job_fields("a", "entry")), save(Saving::Offload)]));
    let replica = shard.machine.clone();
    disk.evict(&mut shard.machine, 128 << 10);
    assert_eq!(shard.machine.state_hash(), replica.state_hash());
    disk.lose_everything();
    let query = RecordQuery::Jobs { ids: words("a"), notes: true, inputs: false, fields: false };
    let query = Query::Delivery(DeliveryQuery::Records { key: key("s"), query });
    let mut reply = shard.machine.query_as_logged(shard.now_ms, &query);
    assert!(reply.read_cold(cold::Access::Load).is_err());
    reply.fill(&mut |extent| Some(extent.assemble(&replica.find_blocks(&extent.block_names())))).unwrap();
    assert!(show(&reply).contains(&long("a", 300)));
}
