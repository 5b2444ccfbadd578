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
# Checks that link no program. Their own target directory keeps other cargo commands from waiting for its lock, nothing in it
# needs optimizing, and any existing file can stand in for jemalloc.
unlinked := "CARGO_TARGET_DIR=target/lint CARGO_PROFILE_DEV_OPT_LEVEL=0 JEMALLOC_OVERRIDE=/dev/null"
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

# Format the Rust code and the worker libraries
[group("develop")]
fmt:
    cargo fmt --all
    .venv/bin/ruff format --quiet --no-cache --config=ops/ruff.toml --exclude='*.md' client/python
    npm run --silent format --prefix client/typescript

# Regenerate docs/reference
[group("develop")]
reference:
    WEIR_WRITE_PAGES=1 cargo test --workspace --tests -- reference:: the_page_of_commands

# Build the manual into target/book, and check its links
[group("develop")]
book:
    ops/book/build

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
    {{unlinked}} cargo clippy --workspace --all-targets -- -D warnings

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
    {{unlinked}} RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps --quiet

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
    target/release/weir-sim meta --scenario {{scenario}} --seeds {{seeds}} --other target/ci/weir-sim --pause

# Simulate a deployment under faults: just report sim/examples/three-zones.toml --html report.html
[private, group("faults")]
report *args:
    cargo run --profile {{profile}} -p weir-sim --bin weir-sim -- report {{args}}

# Measure fsync and round-trip latency as input for `just report`
[private, group("faults")]
probe *args:
    cargo run --profile {{profile}} -p weir-sim --bin weir-sim -- probe {{args}}

# Run a drill, or list them: just drill standby
[group("faults")]
[positional-arguments]
drill *args:
    @ops/task drill {{profile}} "$@"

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

# Run a benchmark: just bench --list
[group("measure")]
[positional-arguments]
bench *args:
    @ops/task bench {{profile}} "$@"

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

# Package the Python and TypeScript libraries into target/dist
[private, group("release")]
worker-libraries:
    mkdir -p target/dist
    pip wheel --quiet --no-deps --wheel-dir target/dist client/python
    npm pack --silent --pack-destination target/dist ./client/typescript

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
    {{unlinked}} ops/release/released-api {{args}}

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
