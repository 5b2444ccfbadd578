"""The steps of `just nightly`. They add to the checks of `just ci`, and each can run alone.

Steps share three builds of the whole workspace: `dev` (that of `just ci`), `ci` and `release`. Avoid `cargo -p` in a
step: it selects other features, and so compiles most crates again.

Run as a program, this prints the jobs of the hosted workflow: a JSON list of values for `--only`.
"""

import json
from typing import NamedTuple


class Step(NamedTuple):
    id: str
    minutes_max: int
    purpose: str
    command: str


INSTALL_TEST = "the_readme_installs"
# These run only when --only names them.
ON_REQUEST = {"coverage"}
# GitHub ends a job after six hours. The rest is for its setup.
JOB_MINUTES_MAX = 330


def step(name: str, minutes_max: int, purpose: str, *commands: str) -> Step:
    return Step(name, minutes_max, purpose, " && ".join(commands))


def steps(first_seed: int) -> list[Step]:
    """The time limits assume that `build` has run."""
    return [
        step("deny", 5, "licences, bans, sources and advisories of dependencies", "just deny"),
        step("docs", 10, "rustdoc gives no warnings", "just lint-docs"),
        step("targets", 10, "type checks for macOS and Windows", "just check-targets"),
        step("api", 20, "code written against each release still works", "just released-api"),
        step("build", 70, "the shared builds", "just build build-hooks", "just profile=dev build",
             "cargo test --workspace --tests --no-run"),
        step("release", 70, "formats, upgrades, the corpus and traces, with the installed server",
             "just build", "cargo install --locked --force --path node/server --root target/release-test",
             "just release-test target/release-test/bin/weir target/release/weir-sim"),
        step("package", 25, "the server installs from its crates", "just --no-deps package"),
        step("install", 25, "the README's install commands, without optimization", f"just profile=dev test-long {INSTALL_TEST}"),
        step("deploy", 20, "the Debian package, the image and the chart", "just deploy-test"),
        step("system", 20, "the system tests, with those too slow for each commit", "just test-system"),
        step("long", 40, "the long cluster tests", "just build-hooks", "ops/setup libraries",
             f'WEIR_BIN="$PWD/target/ci/weir" just profile=dev test-long --skip upgrade:: --skip {INSTALL_TEST}'),
        step("model", 10, "the state machine agrees with the reference model",
             f"WEIR_MODEL_SEED={first_seed} WEIR_MODEL_COMMANDS=100000 cargo test --workspace --test machine reference"),
        step("properties", 30, "the property tests hold with five new seeds",
             *(f"PROPTEST_RNG_SEED={first_seed + offset} cargo test --workspace --lib --test machine --test any_bytes"
               for offset in range(5))),
        step("seeds", 35, "30 simulator seeds per scenario", f"just sim-seeds all {first_seed}..{first_seed + 30}"),
        step("swarm", 35, "1,000 seeds of the simulator's swarm", f"just sim-seeds swarm {first_seed + 30}..{first_seed + 1030}"),
        step("planted", 15, "the simulator detects each planted bug", "just planted"),
        step("scale", 20, "30 simulated nodes; predictions match real nodes", "just bench scale", "just bench calibrate"),
        step("fuzz", 20, "30 seconds per fuzz target", "just fuzz --seconds 30"),
        step("differential", 20, "the same replies as Redis and Valkey", "just differential-night 50000 20000",
             "just differential-database 50000 --seed $RANDOM"),
        step("clients", 25, "the corpus and all client libraries through failovers",
             "just compat-failovers", "just client-lives", "just drill replica-reads"),
        step("libraries", 30, "Java and Go libraries through failovers, on Weir and on Redis", "just drill libraries"),
        step("sentinels", 30, "Sentinel clients leave a dead, a frozen and an isolated node", "just drill sentinels"),
        step("frameworks", 30, "job frameworks through failovers", "just drill frameworks --jobs 1000", "just drill bullmq-drain"),
        step("chaos", 25, "real processes under network, disk and clock faults",
             "just chaos --rounds 30 --seed $RANDOM --json target/chaos.json",
             "just chaos --nodes 5 --rounds 10 --seed $RANDOM",
             "just chaos --membership --rounds 12 --seed $RANDOM",
             "just chaos --rounds 8 --seed 3 --planted all"),
        step("late", 30, "late replies cause no stale read in 300 trials, with the release build", "just build",
             'WEIR_BIN="$PWD/target/release/weir" WEIR_LATE_REPLY_TRIALS=300 '
             "cargo test --workspace --test cluster late_replies:: -- --nocapture"),
        step("failovers", 15, "histories, exactly-once appends and retries, with the release build",
             "just drill processes --seconds 60 --seed $RANDOM", "just drill exactly-once --appends 200000 --failovers 10",
             "just drill retries --jobs 50000 --rounds 6"),
        step("sick-node", 30, "a node that half works costs no more than a dead one", "just drill sick-node"),
        step("keys", 15, "order per key and rates hold through failovers", "just drill keys --jobs 200000 --rounds 6",
             "just bench keys --paused 1000000 --waiting 200000 --distinct-keys 150000 --rounds 3"),
        step("receipts", 15, "guarded jobs take effect exactly once, and those with XACK do not",
             "just drill receipts --jobs 200000", "just drill receipts --jobs 50000 --faults 20 --xack",
             "just bench receipts --entries 1000,1000000 --rounds 3"),
        step("records", 35, "jobs with records end exactly once, on real nodes and in 3,000 simulator seeds",
             "just drill records", f"just sim-seeds records {first_seed}..{first_seed + 3000}"),
        step("workers", 30, "the worker libraries keep exact counters through faults",
             "just drill workers --jobs=20000 --nodes=3", "just drill workers-oldest", "just bench workers --rounds 1 --seconds 1"),
        step("apps", 20, "in the example applications, only the jobs that hang or crash die", "just drill apps"),
        step("bad-day", 90, "a queue recovers from its application's bad day, with little memory and with a full disk",
             "just drill bad-day", "just drill bad-day --full-disk", "just drill bad-day --maxmemory-mb 320",
             "just drill bad-day --records --job-bytes 20000"),
        step("runs", 60, "the drills of queues pass with workers that take ahead and in runs",
             "just drill receipts --runs --jobs 200000", "just drill workers --runs --jobs=20000 -k test_faults",
             "just drill records --runs --jobs 50000", "just drill apps --runs", "just drill bad-day --runs"),
        step("membership", 15, "nodes and slots move under load", "just drill membership", "just drill reshard",
             "just bench replace --mb 200", "just bench migrate --mb 100", "just bench migrate --mb 100 --one-stream"),
        step("capacity", 20, "more nodes give more room, and small streams outgrow memory", "just drill grow",
             "just bench small-streams --maxmemory 128mb", "just bench instructions --only limit"),
        step("transfer", 10, "restore from S3, cut-over from Redis, import and export",
             "just drill backup", "just drill cutover --mb 50", "just bench transfer --mb 20 200"),
        step("standby", 15, "a standby follows, takes over and loses only what it reports",
             "just drill standby --break-seconds 40 --mb 200"),
        step("alerts", 20, "alerts fire and clear", "just drill monitoring"),
        # A shorter run does not check growth.
        step("soak", 15, "disk and memory use stay flat", "just drill soak --minutes 9"),
        step("bench", 15, "the benchmarks run", "just bench --quick --json target/bench.json", "just bench console --rounds 1",
             "just bench scrape --streams 10000 --keys 200000 --seconds 5", "just bench listing --streams 100000"),
        step("queues", 15, "the comparison with RabbitMQ, JetStream and Kafka runs, and no job is lost",
             "just bench queues --rounds 1 --seconds 2 --rates 500 --jvm-warm-up 10 --chart target/queues.svg"),
        step("coverage", 240, "200 seeds per scenario reach every fault at every point (only with --only)",
             f"just sim-seeds all {first_seed}..{first_seed + 200} --coverage"),
    ]


def select(first_seed: int, only: list[str]) -> list[Step]:
    """Returns the named steps in their usual order. Raises ValueError for an unknown id."""
    known, wanted = steps(first_seed), {name for names in only for name in names.split(",")}
    if unknown := wanted - {one.id for one in known}:
        raise ValueError(f"unknown step {min(unknown)!r}; `just nightly --list` shows the steps")
    return [one for one in known if (one.id in wanted if only else one.id not in ON_REQUEST)]


def jobs() -> list[str]:
    """Divides the steps into jobs that each begin with `build`, and whose time limits fit into a hosted job."""
    build, = select(0, ["build"])
    groups = [[build]]
    for one in select(0, []):
        if one != build:
            if sum(other.minutes_max for other in groups[-1]) + one.minutes_max > JOB_MINUTES_MAX:
                groups.append([build])
            groups[-1].append(one)
    return [",".join(one.id for one in group) for group in groups]


if __name__ == "__main__":
    print(json.dumps(jobs()))
