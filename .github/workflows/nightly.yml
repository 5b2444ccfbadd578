name: Nightly
on:
  schedule:
    - cron: "17 1 * * *"
    # The simulator's fault coverage.
    - cron: "17 9 * * 0"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  # All steps together take longer than one job may.
  plan:
    runs-on: ubuntu-24.04
    outputs:
      jobs: ${{ steps.plan.outputs.jobs }}
    steps:
      - uses: actions/checkout@v7
      - id: plan
        run: echo "jobs=$(python3 ops/lib/nightly.py)" >>"$GITHUB_OUTPUT"
  nightly:
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        only: ${{ fromJSON(github.event.schedule == '17 9 * * 0' && '["build,coverage"]' || needs.plan.outputs.jobs) }}
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm
      # Tests mount volumes and create namespaces.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - name: Cache the released binaries for the upgrade tests
        uses: actions/cache@v5
        with:
          path: target/tmp/weir-*
          key: releases-${{ strategy.job-index }}-${{ hashFiles('tests/tests/cluster/upgrade/rolling.rs') }}
      - run: just nightly --only ${{ matrix.only }}
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: results-${{ strategy.job-index }}
          if-no-files-found: ignore
          path: |
            target/*.json
            target/fuzz/found
