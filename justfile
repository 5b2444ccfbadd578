# Development tasks. `ops/setup` installs the tools they need; CI calls the same recipes.

set shell := ["bash", "-euo", "pipefail", "-c"]
export PATH := justfile_directory() / ".venv/bin:" + env("PATH")

# Cargo profile of the binaries that recipes run: dev, ci (optimized, with assertions), release or profiling.
profile := env("WEIR_PROFILE", "release")
target := justfile_directory() / "target" / (if profile == "dev" { "debug" } else { profile })
# Release builds have no test hooks.
with_hooks := if profile == "release" { justfile_directory() / "target/ci" } else { target }
# --examples turns on the features of dev-dependencies, so that this build and `cargo test` share their results.
programs := if profile == "dev" { "--bins --examples" } else { "--bins" }
# An election unblocks readers and redirects transactions, so a pause of the machine must not start one during the corpus.
stable_leaders := "--election-timeout-ms-min 3000 --election-timeout-ms-max 4000"

# List the recipes
list:
    @just --list --unsorted

# Run a three-node cluster in one process on ports 7001-7003
dev *args: build
    {{target}}/weir dev {{args}}

# Run a cluster of three local processes until Ctrl-C
cluster *args: build
    ops/cluster run --weir {{target}}/weir {{args}}

# Build the server, the simulator, the benchmark and the test programs
build:
    cargo build --profile {{profile}} --workspace {{programs}}

# Format the Rust code
fmt:
    cargo fmt --all

# Check formatting, and run ruff, mypy, eslint, shellcheck and clippy
lint:
    cargo fmt --all --check
    ops/lint-scripts
    cargo clippy --profile {{ if profile == "release" { "dev" } else { profile } }} --workspace --all-targets -- -D warnings

# Check the API documentation for broken links
lint-docs:
    RUSTDOCFLAGS="-D warnings" cargo doc --profile {{ if profile == "release" { "dev" } else { profile } }} --workspace --no-deps --quiet

# Run unit, integration and doc tests (with nextest if it is installed)
test *args:
    ops/cargo-test {{args}}

# Run the tests that need root or other programs
test-system *args:
    ulimit -Sn hard; cargo test --workspace --tests --no-fail-fast -- --ignored --test-threads 4 system:: {{args}}

# Run the long cluster tests one at a time, as root: just test-long clock
test-long *args:
    ulimit -Sn hard; cargo test --profile {{ if profile == "release" { "ci" } else { profile } }} --workspace --test cluster -- --ignored --skip system:: --test-threads 1 {{args}}

# Regenerate the pages in docs/reference
reference:
    WEIR_WRITE_PAGES=1 cargo test --workspace --tests -- reference:: the_page_of_commands

alias commands-page := reference

# Check that the release's examples, simulator and tests compile against the current crates
released-api *args:
    ops/released-api {{args}}

# Test the binaries that `cargo install` makes: formats, corpus, failover, upgrades and simulator traces
release-test *args:
    ops/release-test {{args}}

# Type-check the server and the client for macOS, and the client for Windows (--quick)
check-targets *args:
    ops/check-targets {{args}}

# Package the crates, then install and test the server from its package
package *args: release-test
    ops/package {{args}}

# Run `release-test`, then build the Debian package, the tarball and the image's context (--weir PATH --weir-sim PATH packs those, untested)
dist *args:
    ops/deploy/build {{args}}

# Test the package, the compose file and the Helm chart, as root: just deploy-test chart (--json)
deploy-test *args: build
    ops/setup deploy >&2
    tests/deploy/check --weir {{target}}/weir --weir-sim {{target}}/weir-sim {{args}}

# Run one simulation: just sim smoke --seed 1
sim scenario="smoke" *args="--seed 1":
    cargo run --profile {{profile}} -p weir-sim --bin weir-sim -- run {{scenario}} {{args}}

# Check that two simulations with the same seed produce identical output
meta seed="1":
    ops/same-bytes {{profile}} {{seed}}

# Check that release and ci builds of the simulator produce identical output
meta-builds scenario="mixed" seeds="1..4":
    cargo build --release -p weir-sim --bin weir-sim
    cargo build --profile ci -p weir-sim --bin weir-sim
    target/release/weir-sim meta --scenario {{scenario}} --seeds {{seeds}} --other target/ci/weir-sim

# Simulate a deployment under faults: just report sim/examples/three-zones.toml --html report.html
report *args:
    cargo run --profile {{profile}} -p weir-sim --bin weir-sim -- report {{args}}

# Simulate growing clusters: just scale --sizes 3/9,30/90 (--json)
scale *args:
    cargo run --profile {{profile}} -p weir-sim --bin weir-sim -- scale {{args}}

# Measure the idle cost of up to 30 real nodes on this machine: just idle-cost --sizes 3/9 30/90 (--json)
idle-cost *args: build
    ops/idle-cost --weir {{target}}/weir {{args}}

# Compare the simulator's predictions with real nodes behind delayed links: just calibrate --rtt-ms 2 80 (--json)
calibrate *args: build
    ops/calibrate --weir {{target}}/weir --weir-sim {{target}}/weir-sim {{args}}

# Measure fsync and round-trip latency as input for `just report`
probe *args:
    cargo run --profile {{profile}} -p weir-sim --bin weir-sim -- probe {{args}}

# Simulate a range of seeds and stop at the first failure: just sim-seeds all 1..11
sim-seeds scenario="all" seeds="1..4" *args="": build
    {{target}}/weir-sim explore {{scenario}} --seeds {{seeds}} {{args}}

# Check that the simulator catches each planted bug (release builds contain none)
planted *args:
    cargo run --profile {{ if profile == "release" { "ci" } else { profile } }} -p weir-sim --bin weir-sim -- planted {{args}}

# Replay the conformance corpus against three processes
compat: build
    ops/cluster run --weir {{target}}/weir --quiet {{stable_leaders}} -- ops/compat

# Replay the conformance corpus with a failover before each area
compat-failovers: build
    ops/compat-failovers {{target}}/weir {{stable_leaders}}

# Run the corpus and the differential test with a cache of one stream block: just compat-cold 20000 --seed 7
compat-cold commands="100000" *args:
    cargo build --profile {{ if profile == "release" { "ci" } else { profile } }} --workspace {{programs}}
    tests/compat/cold-corpus {{with_hooks}}/weir
    for entries in 1 3; do python3 tests/compat/differential --weir {{with_hooks}}/weir --cold $entries --only streams --commands {{commands}} --reference $(ops/references | head -1) {{args}}; done

# Test redis-py, ioredis and redis-cli against three processes
clients: build
    ops/cluster run --weir {{target}}/weir --quiet {{stable_leaders}} -- ops/clients

# Test third-party clients through a kill -9 of the leader: just client-lives ioredis plain fred
client-lives *args: build
    ops/client-lives --weir {{target}}/weir {{args}}

# Test the topology and replica reads of cluster clients: just replica-reads --cluster default ioredis
replica-reads *args: build
    ops/setup lives
    ops/replica-reads --weir {{target}}/weir {{args}}

# Measure WEIR STREAMS over many streams: just stream-listing --streams 100000 (--json)
stream-listing *args: build
    ops/stream-listing --weir {{target}}/weir {{args}}

# Run BullMQ, Celery, Sidekiq and others on database 1 through a kill -9: just frameworks --jobs 1000 celery (--json)
frameworks *args: build
    ops/setup frameworks >&2
    ops/frameworks --weir {{target}}/weir {{args}}

# Run `compat` and `clients` on one cluster
compat-and-clients: build
    ops/cluster run --weir {{target}}/weir --quiet {{stable_leaders}} -- bash -c 'ops/compat && ops/clients'

# Compare replies to random commands with those of Redis: just differential --commands 20000 --seed 7
differential *args: build
    python3 tests/compat/differential --weir {{target}}/weir {{args}}

# Compare error replies with those of Redis, for inputs generated from bad-input.txt
bad-input *args: build
    python3 tests/compat/differential --bad-input --weir {{target}}/weir {{args}}

# Compare a million random commands with Redis 8.10, Valkey 9.1 and the system's Redis, then run `compat-cold`
differential-night: build
    python3 tests/compat/differential --weir {{target}}/weir --commands 350000 --seed $RANDOM $(ops/references | sed 's/^/--reference /')
    # Valkey parses numbers differently from Redis.
    python3 tests/compat/differential --bad-input --weir {{target}}/weir $(ops/references | grep -v valkey | sed 's/^/--reference /')
    python3 tests/compat/differential --scripts --weir {{target}}/weir --reference $(ops/references | head -1)
    just compat-cold 100000 --seed $RANDOM

# Compare replies in database 1, with untagged keys and through a node that does not lead it, with a standalone Redis 8.10
differential-database commands="1000000" *args: build
    python3 tests/compat/differential --database --weir {{target}}/weir --commands {{commands}} --reference $(ops/references | head -1) {{args}}

# Inject faults into three processes and check the clients' history
process-test seconds="60" *args: build
    {{target}}/process-test --seconds {{seconds}} {{args}}

# Inject rounds of faults, as root for network partitions (--rounds N, --seed S, --membership, --planted BUG)
chaos *args:
    cargo build --profile {{ if profile == "release" { "ci" } else { profile } }} --workspace {{programs}}
    {{with_hooks}}/chaos {{args}}

# Test BullMQ's drain() on 8,500 and 85,000 jobs
bullmq-drain: build
    ops/setup soak
    ops/cluster run --weir {{target}}/weir --quiet -- node tests/clients/node/bullmq_drain.mjs

# Run steady load with restarts on 1 GiB volumes, as root: just soak --minutes 30 (--weir PATH, --json)
soak *args: build
    ops/setup soak >&2
    {{target}}/soak {{args}}

# Check a million exactly-once appends through twenty failovers (--appends N, --failovers N)
exactly-once *args: build
    {{target}}/exactly-once {{args}}

# Replace all disks, then grow and shrink a cluster, under three client libraries (--preload-mb N, --json)
membership-load *args: build
    ops/membership-load --weir {{target}}/weir --writers {{target}}/writers {{args}}

# Time the replacement of a node against the full sync of a Redis replica (--mb N, --json)
replace-bench *args: build
    ops/replace-bench --weir {{target}}/weir --writers {{target}}/writers {{args}}

# Go from 3 to 6 to 2 shards under three client libraries (--preload-mb N, --json)
reshard-load *args: build
    ops/reshard-load --weir {{target}}/weir --writers {{target}}/writers {{args}}

# Check retries and dead letters under plain redis-py and ioredis loops, through kills and slot moves (--jobs N, --json)
retry-drill *args: build
    ops/retry-drill --weir {{target}}/weir {{args}}

# Time a slot migration against that of Redis 8.8 (--mb N, --one-stream, --json)
migrate-bench *args: build
    ops/migrate-bench --weir {{target}}/weir --writers {{target}}/writers {{args}}

# Measure the time and memory of import, export, backup and restore at several sizes (--mb 200 2000, --json)
transfer-bench *args: build
    ops/transfer-bench --weir {{target}}/weir {{args}}

# Move BullMQ and a consumer group from Redis with `weir import --follow`, and time the pause (--mb N, --json)
cutover *args: build
    ops/setup soak
    ops/cutover --weir {{target}}/weir {{args}}

# Archive to S3 under load, destroy the cluster, restore it and compare (--seconds N, --json)
backup-drill *args: build
    ops/backup-drill --weir {{target}}/weir {{args}}

# Check the dashboard and the alerts with Prometheus, through a dead node and a full disk, as root (--no-faults, --json)
monitoring-drill *args: build
    ops/monitoring-drill --weir {{target}}/weir {{args}}

# Measure the throughput that an open console costs (--streams N, --rounds N, --json)
console-cost *args: build
    ops/cluster run --weir {{target}}/weir --quiet -- node tests/clients/node/console/cost.mjs {{args}}

# Measure the cost of /metrics with many streams (--streams N, --keys N, --json)
scrape-bench *args: build
    ops/scrape-bench --weir {{target}}/weir {{args}}

# Benchmark against Redis, Valkey and NATS, or with --guard the last commit (--only headline --chart FILE, --quick, --json FILE)
bench *args:
    ops/setup bench
    ops/measure {{args}}

# Show a running cluster's write latency by stage (--command xack, --seconds 0, HOST:ADMIN_PORT ...)
explain *args:
    ops/explain {{args}}

# Fuzz one target, or all if none is named: just fuzz resp --seconds 60
fuzz *args:
    ops/fuzz {{args}}

# Run all CI checks
ci:
    ops/ci

# Run the long nightly checks
nightly:
    ops/ci --night

# Same as `ci`; changes no source file
verify: ci

# Apply rustfmt and clippy fixes
fix:
    cargo fmt --all
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged

# Check dependency licences, bans and sources (needs cargo-deny)
deny:
    cargo deny check bans licenses sources
