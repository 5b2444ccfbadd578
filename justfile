# Development tasks. `ops/setup` installs the tools they need; CI calls the same recipes.
# `private` only keeps a recipe out of `just --list`. `just list-all` shows it.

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

# List the common recipes
[private]
list:
    @just --list --unsorted

# List all recipes
list-all:
    @copy=$(mktemp); trap 'rm "$copy"' EXIT; sed 's/^\[private, /[/' justfile >"$copy"; just --justfile "$copy" --list --unsorted

# Run three nodes on ports 7001-7003
[group("develop")]
dev *args: build
    {{target}}/weir dev {{args}}

# Build all programs
[group("develop")]
build:
    cargo build --profile {{profile}} --workspace {{programs}}

# Format the Rust code
[group("develop")]
fmt:
    cargo fmt --all

# Regenerate docs/reference
[group("develop")]
reference:
    WEIR_WRITE_PAGES=1 cargo test --workspace --tests -- reference:: the_page_of_commands

# Run a cluster of three local processes until Ctrl-C
[private, group("develop")]
cluster *args: build
    ops/cluster run --weir {{target}}/weir {{args}}

# Build the same programs with test hooks and planted bugs
[private, group("develop")]
build-hooks:
    cargo build --profile {{ if profile == "release" { "ci" } else { profile } }} --workspace {{programs}}

# Apply rustfmt and clippy fixes
[private, group("develop")]
fix:
    cargo fmt --all
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged

# Show a running cluster's write latency by stage (--command xack, --seconds 0, HOST:ADMIN_PORT ...)
[private, group("develop")]
explain *args:
    ops/explain {{args}}

# Run unit, integration and doc tests
[group("check")]
test *args:
    ops/cargo-test {{args}}

# Run rustfmt, clippy, script linters
[group("check")]
lint:
    cargo fmt --all --check
    ops/lint-scripts
    cargo clippy --profile {{ if profile == "release" { "dev" } else { profile } }} --workspace --all-targets -- -D warnings

# Run the checks for each commit
[group("check")]
ci:
    ops/ci

# Run long checks (--list, --only ID)
[group("check")]
nightly *args:
    ops/ci --night {{args}}

# Same as `ci`; changes no source file
[private, group("check")]
verify: ci

# Run the tests that need root or other programs
[private, group("check")]
test-system *args:
    ulimit -Sn hard; cargo test --workspace --tests --no-fail-fast -- --ignored --test-threads 4 system:: {{args}}

# Run the long cluster tests one at a time, as root: just test-long clock
[private, group("check")]
test-long *args:
    ulimit -Sn hard; cargo test --profile {{ if profile == "release" { "ci" } else { profile } }} --workspace --test cluster -- --ignored --skip system:: --test-threads 1 {{args}}

# Check the API documentation for broken links
[private, group("check")]
lint-docs:
    RUSTDOCFLAGS="-D warnings" cargo doc --profile {{ if profile == "release" { "dev" } else { profile } }} --workspace --no-deps --quiet

# Type-check the server and the client for macOS, and the client for Windows
[private, group("check")]
check-targets:
    ops/release/check-targets

# Check dependency licences, bans and sources, and advisories if their database is reachable (--require-advisories)
[private, group("check")]
deny *args:
    ops/deny {{args}}

# Fuzz one target, or all if none is named: just fuzz resp --seconds 60
[private, group("check")]
fuzz *args:
    ops/fuzz {{args}}

# Run one simulation
[group("faults")]
sim scenario="smoke" *args="--seed 1":
    cargo run --profile {{profile}} -p weir-sim --bin weir-sim -- run {{scenario}} {{args}}

# Inject faults into real nodes
[group("faults")]
chaos *args: build-hooks
    ops/setup go >&2
    porcupine=$(ops/porcupine); {{with_hooks}}/chaos --porcupine "$porcupine" {{args}}

# Simulate a range of seeds and stop at the first failure: just sim-seeds all 1..11
[private, group("faults")]
sim-seeds scenario="all" seeds="1..4" *args="": build
    {{target}}/weir-sim explore {{scenario}} --seeds {{seeds}} {{args}}

# Check that the simulator catches each planted bug (release builds contain none)
[private, group("faults")]
planted *args: build-hooks
    {{with_hooks}}/weir-sim planted {{args}}

# Check that two simulations with the same seed produce identical output
[private, group("faults")]
meta seed="1":
    ops/same-bytes {{profile}} {{seed}}

# Check that release and ci builds of the simulator produce identical output
[private, group("faults")]
meta-builds scenario="mixed" seeds="1..4":
    cargo build --release -p weir-sim --bin weir-sim
    cargo build --profile ci -p weir-sim --bin weir-sim
    target/release/weir-sim meta --scenario {{scenario}} --seeds {{seeds}} --other target/ci/weir-sim

# Simulate a deployment under faults: just report sim/examples/three-zones.toml --html report.html
[private, group("faults")]
report *args:
    cargo run --profile {{profile}} -p weir-sim --bin weir-sim -- report {{args}}

# Measure fsync and round-trip latency as input for `just report`
[private, group("faults")]
probe *args:
    cargo run --profile {{profile}} -p weir-sim --bin weir-sim -- probe {{args}}

# Inject faults into three processes and check the clients' history
[private, group("faults")]
process-test seconds="60" *args: build
    {{target}}/process-test --seconds {{seconds}} {{args}}

# Check a million exactly-once appends through twenty failovers (--appends N, --failovers N)
[private, group("faults")]
exactly-once *args: build
    {{target}}/exactly-once {{args}}

# Run steady load with restarts on 1 GiB volumes, as root: just soak --minutes 30 (--weir PATH, --json)
[private, group("faults")]
soak *args: build
    ops/setup soak >&2
    {{target}}/soak {{args}}

# Replay the conformance corpus against three processes
[private, group("compatibility")]
compat: build
    ops/cluster run --weir {{target}}/weir --quiet {{stable_leaders}} -- ops/compat

# Replay the conformance corpus with a failover before each area
[private, group("compatibility")]
compat-failovers: build
    ops/compat-failovers {{target}}/weir {{stable_leaders}}

# Run the corpus and the differential test with a cache of one stream block: just compat-cold 20000 --seed 7
[private, group("compatibility")]
compat-cold commands="100000" *args: build-hooks
    tests/compat/cold-corpus {{with_hooks}}/weir
    for entries in 1 3; do python3 tests/compat/differential --weir {{with_hooks}}/weir --cold $entries --only streams --commands {{commands}} --reference $(ops/references | head -1) {{args}}; done

# Test redis-py, ioredis and redis-cli against three processes
[private, group("compatibility")]
clients: build
    ops/cluster run --weir {{target}}/weir --quiet {{stable_leaders}} -- ops/clients

# Run `compat` and `clients` on one cluster
[private, group("compatibility")]
compat-and-clients: build
    ops/cluster run --weir {{target}}/weir --quiet {{stable_leaders}} -- bash -c 'ops/compat && ops/clients'

# Test third-party clients through a kill -9 of the leader: just client-lives ioredis plain fred
[private, group("compatibility")]
client-lives *args: build
    ops/client-lives --weir {{target}}/weir {{args}}

# Test the topology and replica reads of cluster clients: just replica-reads --cluster default ioredis
[private, group("compatibility")]
replica-reads *args: build
    ops/setup lives
    ops/drills/replica-reads --weir {{target}}/weir {{args}}

# Test Java and Go libraries through a leader's failure and return: just libraries --server six-shards redisson (--json)
[private, group("compatibility")]
libraries *args: build
    ops/setup libraries >&2
    ops/drills/libraries --weir {{target}}/weir {{args}}

# Run Sentinel clients against a dead, a frozen and an isolated node: just sentinels --fault freeze node-redis (--json)
[private, group("compatibility")]
sentinels *args: build
    ops/setup libraries >&2
    ops/drills/sentinels --weir {{target}}/weir {{args}}

# Run BullMQ, Celery, Sidekiq and others on database 1 through a kill -9: just frameworks --jobs 1000 celery (--json)
[private, group("compatibility")]
frameworks *args: build
    ops/setup frameworks >&2
    ops/drills/frameworks --weir {{target}}/weir {{args}}

# Test BullMQ's drain() on 8,500 and 85,000 jobs
[private, group("compatibility")]
bullmq-drain: build
    ops/setup soak
    ops/cluster run --weir {{target}}/weir --quiet -- node tests/clients/node/bullmq_drain.mjs

# Compare replies to random commands with those of Redis: just differential --commands 20000 --seed 7
[private, group("compatibility")]
differential *args: build
    python3 tests/compat/differential --weir {{target}}/weir {{args}}

# Compare error replies with those of Redis, for inputs generated from bad-input.txt
[private, group("compatibility")]
bad-input *args: build
    python3 tests/compat/differential --bad-input --weir {{target}}/weir {{args}}

# Compare random commands with Redis 8.10, Valkey 9.1 and the system's Redis, then run `compat-cold`
[private, group("compatibility")]
differential-night commands="350000" cold="100000": build
    python3 tests/compat/differential --weir {{target}}/weir --commands {{commands}} --seed $RANDOM $(ops/references | sed 's/^/--reference /')
    # Valkey parses numbers differently from Redis.
    python3 tests/compat/differential --bad-input --weir {{target}}/weir $(ops/references | grep -v valkey | sed 's/^/--reference /')
    python3 tests/compat/differential --scripts --weir {{target}}/weir --reference $(ops/references | head -1)
    just compat-cold {{cold}} --seed $RANDOM

# Compare replies in database 1, with untagged keys and through a node that does not lead it, with a standalone Redis 8.10
[private, group("compatibility")]
differential-database commands="1000000" *args: build
    python3 tests/compat/differential --database --weir {{target}}/weir --commands {{commands}} --reference $(ops/references | head -1) {{args}}

# Replace all disks, then grow and shrink a cluster, under three client libraries (--preload-mb N, --json)
[private, group("drills")]
membership-load *args: build
    ops/drills/membership-load --weir {{target}}/weir --writers {{target}}/writers {{args}}

# Go from 3 to 6 to 2 shards under three client libraries (--preload-mb N, --json)
[private, group("drills")]
reshard-load *args: build
    ops/drills/reshard-load --weir {{target}}/weir --writers {{target}}/writers {{args}}

# Check retries and dead letters under plain redis-py and ioredis loops, through kills and slot moves (--jobs N, --json)
[private, group("drills")]
retry-drill *args: build
    ops/drills/retry-drill --weir {{target}}/weir {{args}}

# Check order per key under 50 plain loops in four libraries, through kills and slot moves (--jobs N, --json)
[private, group("drills")]
key-drill *args: build
    ops/setup libraries >&2
    ops/drills/key-drill --weir {{target}}/weir {{args}}

# Run a primary and its standby 80 ms apart: lag, switchovers, faults and bytes on the link (--only PART, --json)
[private, group("drills")]
standby-drill *args: build
    ops/setup soak >&2
    ops/drills/standby-drill --weir {{target}}/weir {{args}}

# Move BullMQ and a consumer group from Redis with `weir import --follow`, and time the pause (--mb N, --json)
[private, group("drills")]
cutover *args: build
    ops/setup soak
    ops/drills/cutover --weir {{target}}/weir {{args}}

# Archive to S3 under load, destroy the cluster, restore it and compare (--seconds N, --json)
[private, group("drills")]
backup-drill *args: build
    ops/drills/backup-drill --weir {{target}}/weir {{args}}

# Check the dashboard and the alerts with Prometheus, through a dead node and a full disk, as root (--no-faults, --json)
[private, group("drills")]
monitoring-drill *args: build
    ops/drills/monitoring-drill --weir {{target}}/weir {{args}}

# Compare with Redis, Valkey and NATS
[group("benchmarks")]
bench *args:
    ops/setup bench
    ops/measure {{args}}

# Measure keys, fairness and rates: just key-bench --only fairness,rates (--json FILE)
[private, group("benchmarks")]
key-bench *args: build
    {{target}}/weir-bench keys --weir {{target}}/weir {{args}}

# Simulate growing clusters: just scale --sizes 3/9,30/90 (--json)
[private, group("benchmarks")]
scale *args: build
    {{target}}/weir-sim scale {{args}}

# Measure the idle cost of up to 30 real nodes on this machine: just idle-cost --sizes 3/9 30/90 (--json)
[private, group("benchmarks")]
idle-cost *args: build
    ops/bench/idle-cost --weir {{target}}/weir {{args}}

# Compare the simulator's predictions with real nodes behind delayed links: just calibrate --rtt-ms 2 80 (--json)
[private, group("benchmarks")]
calibrate *args: build
    ops/bench/calibrate --weir {{target}}/weir --weir-sim {{target}}/weir-sim {{args}}

# Measure WEIR STREAMS over many streams: just stream-listing --streams 100000 (--json)
[private, group("benchmarks")]
stream-listing *args: build
    ops/bench/stream-listing --weir {{target}}/weir {{args}}

# Time the replacement of a node against the full sync of a Redis replica (--mb N, --json)
[private, group("benchmarks")]
replace-bench *args: build
    ops/bench/replace-bench --weir {{target}}/weir --writers {{target}}/writers {{args}}

# Time a slot migration against that of Redis 8.8 (--mb N, --one-stream, --json)
[private, group("benchmarks")]
migrate-bench *args: build
    ops/bench/migrate-bench --weir {{target}}/weir --writers {{target}}/writers {{args}}

# Measure the time and memory of import, export, backup and restore at several sizes (--mb 200 2000, --json)
[private, group("benchmarks")]
transfer-bench *args: build
    ops/bench/transfer-bench --weir {{target}}/weir {{args}}

# Measure the throughput that an open console costs (--streams N, --rounds N, --json)
[private, group("benchmarks")]
console-cost *args: build
    ops/cluster run --weir {{target}}/weir --quiet -- node tests/clients/node/console/cost.mjs {{args}}

# Measure the cost of /metrics with many streams (--streams N, --keys N, --json)
[private, group("benchmarks")]
scrape-bench *args: build
    ops/bench/scrape-bench --weir {{target}}/weir {{args}}

# Test, then build the packages
[group("release")]
dist *args:
    ops/deploy/build {{args}}

# Build the container image from the context that `dist` made, as target/dist/weir-image-ARCH.tar (needs buildah)
[private, group("release")]
image:
    buildah build --tag weir target/dist/image
    buildah push weir "oci-archive:target/dist/weir-image-$(uname -m).tar:weir"

# Package the Helm chart into target/dist
[private, group("release")]
chart:
    "$(ops/conda-install kubernetes-helm)/helm" package ops/deploy/chart --destination target/dist

# Pack the two programs into target/dist, on systems such as macOS where `dist` does not run
[private, group("release")]
archive: build
    ops/release/archive {{target}}

# Test the binaries that `cargo install` makes: formats, corpus, failover, upgrades and simulator traces
[private, group("release")]
release-test *args:
    ops/release/release-test {{args}}

# Check that code written against each release still compiles
[private, group("release")]
released-api *args:
    ops/release/released-api {{args}}

# Package the crates, then install and test the server from its package
[private, group("release")]
package *args: release-test
    ops/release/package {{args}}

# Test the package, the compose file and the Helm chart, as root: just deploy-test chart (--json)
[private, group("release")]
deploy-test *args: build
    ops/setup deploy >&2
    tests/deploy/check --weir {{target}}/weir --weir-sim {{target}}/weir-sim {{args}}

[private]
alias commands-page := reference
