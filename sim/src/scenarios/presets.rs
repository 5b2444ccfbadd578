//! The scenarios, as restrictions of what the generator may draw.

use std::ops::RangeInclusive;

use rand::rngs::StdRng;

use super::{
    environments::{self as env, Environment},
    faults::{self as fault, Kind, Shape},
    operations::{self as op, Steps},
    part::Menu,
    plan::Plan,
    workloads::{self as load, Clients, Workload},
};

/// What a scenario's seeds are drawn from.
pub(super) struct Preset {
    pub(super) nodes: RangeInclusive<u32>,
    pub(super) shards: RangeInclusive<u32>,
    pub(super) environments: Menu<fn(&mut Plan, &mut StdRng)>,
    pub(super) operations: Menu<Steps>,
    pub(super) workloads: Menu<Clients>,
    pub(super) faults: Menu<Shape>,
    /// How long the clients work, unless faults or operations take longer.
    pub(super) work_ms: RangeInclusive<u64>,
    /// One of these limits the faults of a run.
    pub(super) fault_ms_max: &'static [u64],
    pub(super) shrinks_limits: bool,
}

pub(super) static SWARM: Preset = Preset {
    nodes: 1..=9,
    shards: 1..=3,
    environments: Menu::some_of(&[1], env::ALL),
    operations: Menu::some_of(&[0, 0, 0, 1, 1, 2], op::ALL),
    workloads: Menu::some_of(&[1, 2, 4, 6, 8, 10, 12, 14], load::ALL),
    faults: Menu::some_of(&[0, 1, 2, 2, 3], fault::ALL),
    work_ms: 1200..=6000,
    // Around an election, below the server's write timeout, and above it.
    fault_ms_max: &[700, 700, 700, 700, 700, 700, 2500, 2500, 2500, 12_000],
    shrinks_limits: true,
};

/// Producers, consumers and readers of streams.
static USUAL: &[&Workload] =
    &[&load::STREAMS, &load::REPEATERS, &load::BLOCKED_READERS, &load::WAITERS, &load::SCRATCHERS];

static LEADER_CHANGES: &[&Kind] =
    &[&fault::CRASH, &fault::POWER_LOSS, &fault::CUT, &fault::HOLD, &fault::TRANSFER];

static OUTAGES: &[&Kind] = &[
    &fault::CRASH,
    &fault::POWER_LOSS,
    &fault::TERMINATE,
    &fault::CUT,
    &fault::HOLD,
    &fault::PAUSE,
    &fault::TRANSFER,
    &fault::INTERRUPTED_INSTALL,
    &fault::CLOCKS,
    &fault::CLOCK_LEAP,
];

/// The given clients, and each of the given faults.
const fn under(faults: &'static [&'static Kind], workloads: &'static [&'static Workload]) -> Preset {
    Preset {
        nodes: 3..=5,
        shards: 2..=3,
        environments: Menu::NONE,
        operations: Menu::NONE,
        workloads: Menu::all_of(workloads),
        faults: Menu::all_of(faults),
        work_ms: 8000..=15_000,
        fault_ms_max: &[1500, 2500],
        shrinks_limits: false,
    }
}

/// The given clients, while leaders change.
const fn with_failovers(workloads: &'static [&'static Workload]) -> Preset {
    Preset { faults: Menu::some_of(&[2, 3, 5], LEADER_CHANGES), ..under(&[], workloads) }
}

/// The given clients, while one clock is wrong. Some runs keep their leaders, so that no transient error has an excuse.
const fn with_wrong_clock(workloads: &'static [&'static Workload]) -> Preset {
    static ONE_CLOCK: &[&Kind] = &[&fault::ONE_CLOCK];
    Preset {
        faults: Menu::all_of(ONE_CLOCK).and_some_of(&[0, 1, 2, 3], LEADER_CHANGES),
        ..under(&[], workloads)
    }
}

/// An environment that has its own faults.
const fn within(environment: &'static [&'static Environment]) -> Preset {
    Preset { shards: 1..=3, environments: Menu::all_of(environment), ..under(&[], &[]) }
}

/// A short run of one queue, so that thousands of seeds are affordable.
const fn queue(workloads: &'static [&'static Workload]) -> Preset {
    static ENVIRONMENTS: &[&Environment] = &[&env::ORDINARY, &env::BAD_DAY];
    static OPERATIONS: &[&op::Operation] = &[&op::MOVE_SLOTS, &op::UPGRADE];
    Preset {
        nodes: 3..=3,
        shards: 1..=2,
        environments: Menu::some_of(&[1], ENVIRONMENTS),
        operations: Menu::some_of(&[0, 0, 1], OPERATIONS),
        faults: Menu::some_of(&[1, 2], OUTAGES),
        work_ms: 1500..=3000,
        fault_ms_max: &[700],
        ..under(&[], workloads)
    }
}

/// One of the given operations, under a light load.
const fn operating(operations: &'static [&'static op::Operation]) -> Preset {
    static LIGHT: &[&Workload] = &[&load::STREAMS];
    Preset {
        nodes: 1..=5,
        shards: 1..=2,
        operations: Menu::some_of(&[1], operations),
        workloads: Menu::all_of(LIGHT).and_some_of(&[1, 2], MORE),
        work_ms: 500..=1000,
        ..under(&[], &[])
    }
}

static MORE: &[&Workload] = &[
    &load::REPEATERS,
    &load::WAITERS,
    &load::BLOCKED_READERS,
    &load::SCRATCHERS,
    &load::PIPELINES,
    &load::COLLECTIONS,
    &load::TRANSACTIONS,
    &load::EXPIRY,
    &load::EXPIRING_CONTENTS,
];

pub(super) static SMOKE: Preset =
    Preset { nodes: 3..=3, shards: 3..=3, ..under(&[&fault::CRASH, &fault::POWER_LOSS], USUAL) };
pub(super) static FAILOVER: Preset = Preset { nodes: 3..=3, ..under(&[&fault::CRASH], USUAL) };
pub(super) static WAIT: Preset = under(
    &[&fault::SLOW_DISK, &fault::CRASH, &fault::PAUSE, &fault::CUT, &fault::TRANSFER],
    &[&load::WAITERS, &load::STREAMS],
);
pub(super) static BLOCKING: Preset = Preset {
    workloads: Menu::all_of(&[&load::BLOCKED_READERS]).and_some_of(&[0, 1], &[&load::FALSE_WAKERS]),
    faults: Menu::some_of(&[1, 2], &[&fault::CRASH, &fault::PAUSE, &fault::TRANSFER, &fault::CUT_CLIENTS]),
    ..under(&[], &[])
};
pub(super) static GROUPS: Preset = Preset {
    environments: Menu::some_of(&[0, 1], &[&env::SMALL_PARTS]),
    ..under(&[&fault::CRASH, &fault::KILL_ALL, &fault::POWER_LOSS], &[&load::STREAMS, &load::SCRATCHERS])
};
pub(super) static POWER_LOSS: Preset = under(&[&fault::POWER_LOSS], USUAL);
pub(super) static PARTITION: Preset = Preset {
    shards: 1..=3,
    workloads: Menu::all_of(&[&load::CROSS_CHECKERS])
        .and_some_of(&[0, 3, 3], &[&load::STREAMS, &load::POLLERS, &load::SCRATCHERS]),
    faults: Menu::some_of(
        &[1, 2, 4],
        &[
            &fault::DEPOSED_LEADER,
            &fault::LEADER_CUT,
            &fault::CUT,
            &fault::HOLD,
            &fault::PAUSE,
            &fault::DELAY,
        ],
    ),
    ..under(&[], &[])
};
pub(super) static DISK_FAULTS: Preset =
    under(&[&fault::LOST_DISK, &fault::FULL_DISK, &fault::FAILED_SYNC], USUAL);
pub(super) static SNAPSHOT_CATCH_UP: Preset = under(&[&fault::INTERRUPTED_INSTALL, &fault::CRASH], USUAL);
pub(super) static LEADERSHIP_TRANSFER: Preset = Preset {
    faults: Menu::all_of(&[&fault::TRANSFER]).and_some_of(&[1], &[&fault::CRASH, &fault::LEADER_CUT]),
    ..under(&[], USUAL)
};
pub(super) static CLOCK_JUMPS: Preset = Preset {
    faults: Menu::all_of(&[&fault::CRASH]).and_some_of(&[1, 2], &[&fault::ONE_CLOCK, &fault::CLOCKS]),
    ..under(&[], USUAL)
};
pub(super) static SLOW_DISK: Preset = under(&[&fault::SLOW_DISK, &fault::DELAY, &fault::CRASH], USUAL);
pub(super) static OVERLOAD: Preset = Preset {
    environments: Menu::all_of(&[&env::OVERLOAD]),
    ..under(&[&fault::SLOW_DISK, &fault::CRASH], &[&load::STREAMS, &load::WAITERS])
};
pub(super) static EXACTLY_ONCE: Preset = under(
    &[&fault::CRASH, &fault::KILL_ALL, &fault::POWER_LOSS, &fault::STRANDED_REQUESTS, &fault::CUT_CLIENTS],
    &[&load::REPEATERS, &load::STREAMS],
);
pub(super) static TRANSACTIONS: Preset = with_failovers(&[&load::TRANSACTIONS, &load::STREAMS]);
pub(super) static REFS: Preset = with_failovers(&[&load::REFERENCES, &load::STREAMS]);
pub(super) static NACK: Preset = Preset {
    faults: Menu::all_of(&[&fault::INTERRUPTED_INSTALL]).and_some_of(&[1, 2], LEADER_CHANGES),
    ..under(&[], &[&load::RELEASES, &load::STREAMS])
};
pub(super) static COLLECTIONS: Preset = with_failovers(&[&load::COLLECTIONS, &load::PIPELINES]);
pub(super) static EXPIRY: Preset = with_wrong_clock(&[&load::EXPIRY, &load::EXPIRING_CONTENTS]);
pub(super) static LEASES: Preset = with_wrong_clock(&[&load::LEASES]);
pub(super) static PLAIN_PORT: Preset = with_failovers(&[
    &load::CACHES,
    &load::SETTINGS,
    &load::ENQUEUERS,
    &load::PIPELINES,
    &load::TRANSACTIONS,
    &load::STREAMS,
]);
pub(super) static DATABASES: Preset = Preset {
    operations: Menu::some_of(&[0, 1], &[&op::MOVE_SLOTS, &op::RESHARD]),
    ..with_failovers(&[&load::DATABASES, &load::PIPELINES])
};
pub(super) static MIXED: Preset = Preset {
    workloads: Menu::all_of(USUAL).and_some_of(&[1, 2], &[&load::PIPELINES, &load::RETRIES, &load::LIBRARY]),
    faults: Menu::some_of(&[4, 8], fault::ALL),
    ..under(&[], &[])
};
pub(super) static COLD_STREAMS: Preset = Preset {
    nodes: 3..=3,
    shards: 1..=2,
    faults: Menu::all_of(&[&fault::CRASH_AT_STEP]).and_some_of(
        &[0, 1],
        &[&fault::INTERRUPTED_INSTALL, &fault::DAMAGED_BLOCKS, &fault::FAILED_SYNC, &fault::POWER_LOSS],
    ),
    fault_ms_max: &[300],
    ..under(&[], &[&load::TRIMMERS, &load::STREAMS])
};

pub(super) static SILENT_NODE: Preset = under(&[&fault::SILENCE], &[&load::IDLE_WORKERS, &load::STREAMS]);
pub(super) static LATE_REQUESTS: Preset = under(
    &[&fault::LONG_FREEZE, &fault::LATE_REQUESTS, &fault::LOST_MAJORITY],
    &[&load::LATE_REQUESTS, &load::STREAMS],
);
pub(super) static SICK_NODE: Preset = Preset {
    environments: Menu::some_of(
        &[1],
        &[
            &env::SICK_NODE,
            &env::LOST_FILES,
            &env::CANNOT_CALL,
            &env::DROPPED_CALLS,
            &env::FROZEN_NODE,
            &env::FLAPPING_NODE,
        ],
    ),
    workloads: Menu::all_of(&[&load::STREAMS]),
    ..within(&[])
};
pub(super) static SLOW_CLUSTER: Preset = within(&[&env::SLOW_CLUSTER]);
pub(super) static LARGE_VALUES: Preset = within(&[&env::LARGE_VALUES]);
pub(super) static SMALL_DISK: Preset = within(&[&env::SMALL_DISK]);
pub(super) static UNEVEN_SHARDS: Preset = within(&[&env::UNEVEN_SHARDS]);
pub(super) static FULL_MOVES: Preset = Preset { nodes: 6..=6, ..within(&[&env::FULL_MOVES]) };
pub(super) static FAN_OUTS: Preset = Preset {
    environments: Menu::all_of(&[&env::FAN_OUTS]),
    operations: Menu::NONE,
    workloads: Menu::NONE,
    faults: Menu::some_of(&[0, 1, 2], OUTAGES),
    ..within(&[])
};
pub(super) static MANY_STREAMS: Preset = Preset {
    environments: Menu::all_of(&[&env::MANY_STREAMS]),
    operations: Menu::NONE,
    workloads: Menu::NONE,
    nodes: 1..=5,
    faults: Menu::some_of(&[0, 1, 2], fault::ALL),
    ..within(&[])
};
pub(super) static BUSY_CATCH_UP: Preset = within(&[&env::BUSY_CATCH_UP]);
pub(super) static PARTIAL_NETWORK: Preset = Preset {
    environments: Menu::some_of(&[1], &[&env::PARTIAL_NETWORK_OF_THREE, &env::PARTIAL_NETWORK_OF_FIVE]),
    ..within(&[])
};

/// One of the given changes of the membership, in some runs after an upgrade or with deferred syncs.
const fn changing_members(operations: &'static [&'static op::Operation]) -> Preset {
    static ENVIRONMENTS: &[&Environment] = &[&env::FIRST_LEVEL, &env::SYNCS_EVERY_SECOND];
    let preset = operating(operations);
    Preset { environments: Menu::some_of(&[0, 0, 1], ENVIRONMENTS), ..preset }
}

pub(super) static JOIN: Preset = changing_members(&[&op::GROW_ONE, &op::GROW_THREE, &op::ADD_NODE]);
pub(super) static REMOVE: Preset =
    changing_members(&[&op::REMOVE_LIVE, &op::REMOVE_DEAD, &op::LEAVE_AND_RETURN, &op::EXCHANGE_PEERS]);
pub(super) static AUTO_REPAIR: Preset = changing_members(&[&op::AUTO_REPAIR]);
pub(super) static REPLACE: Preset =
    Preset { environments: Menu::some_of(&[0, 0, 0, 1], &[&env::FIRST_LEVEL]), ..operating(&[&op::REPLACE]) };
pub(super) static STALE_COPY: Preset = Preset {
    environments: Menu::some_of(&[0, 0, 0, 1], &[&env::FIRST_LEVEL]),
    ..operating(&[&op::STALE_COPY])
};
pub(super) static ZONE_LOSS: Preset = operating(&[&op::ZONE_LOSS]);
pub(super) static RESHARD: Preset = Preset {
    nodes: 3..=4,
    environments: Menu::some_of(&[0, 0, 0, 0, 0, 0, 0, 1], &[&env::UNSYNCED_HANDOVER]),
    workloads: Menu::some_of(
        &[3, 5],
        &[
            &load::STREAMS,
            &load::PIPELINES,
            &load::REPEATERS,
            &load::COLLECTIONS,
            &load::TRANSACTIONS,
            &load::EXPIRY,
            &load::EXPIRING_CONTENTS,
            &load::BLOCKED_READERS,
            &load::LISTINGS,
        ],
    ),
    ..operating(&[&op::MOVE_SLOTS, &op::RESHARD])
};
pub(super) static RESTORE: Preset = Preset {
    nodes: 3..=3,
    operations: Menu::all_of(&[&op::INTERRUPT_RESTORES]).and_some_of(&[0, 0, 1], &[&op::MOVE_SLOTS]),
    ..operating(&[])
};

pub(super) static RETRIES: Preset =
    Preset { workloads: Menu::all_of(&[&load::RETRIES]).and_some_of(&[1], &[&load::DRILLS]), ..queue(&[]) };
pub(super) static KEYS: Preset = Preset {
    environments: Menu::some_of(&[0, 0, 1], &[&env::BAD_DAY, &env::CLOCK_STEP]),
    workloads: Menu::some_of(&[1], &[&load::KEYED_QUEUE]),
    ..queue(&[])
};
pub(super) static RECEIPTS: Preset = queue(&[&load::RECEIPTS]);
pub(super) static RUNS: Preset = queue(&[&load::RUNS]);
pub(super) static RECORDS: Preset = queue(&[&load::RECORDS]);
pub(super) static BAD_DAY: Preset = Preset {
    environments: Menu::all_of(&[&env::BAD_DAY]),
    faults: Menu::some_of(&[0, 1, 2], OUTAGES),
    ..queue(&[])
};

pub(super) static ALL_FEATURES: Preset = Preset {
    operations: Menu::all_of(&[&op::MOVE_SLOTS]).and_some_of(
        &[1, 2],
        &[&op::REPLACE, &op::EXCHANGE_NODE, &op::ADD_NODE, &op::UPGRADE, &op::INTERRUPT_RESTORES],
    ),
    workloads: Menu::all_of(&[
        &load::STREAMS,
        &load::REPEATERS,
        &load::WAITERS,
        &load::TRANSACTIONS,
        &load::DATABASES,
        &load::RESTORES,
        &load::PIPELINES,
        &load::TRIMMERS,
        &load::RETRIES,
        &load::KEYED_QUEUE,
        &load::RECORDS,
        &load::DRILLS,
        &load::CROSS_CHECKERS,
    ])
    .and_some_of(
        &[3],
        &[
            &load::REFERENCES,
            &load::RELEASES,
            &load::CACHES,
            &load::SETTINGS,
            &load::EXPIRING_CONTENTS,
            &load::COLLECTIONS,
            &load::EXPIRY,
            &load::POLLERS,
            &load::SCRATCHERS,
            &load::BLOCKED_READERS,
        ],
    ),
    ..queue(&[])
};
