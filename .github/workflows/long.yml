name: Long checks

on:
  schedule:
    - cron: "43 1 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  simulations:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        include:
          - { package: chaos-tests, program: chaos-tests }
          - { package: chaos-store, program: chaos-store }
          - { package: chaos-store, program: chaos-founding }
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: sudo apt-get update && sudo apt-get install --yes g++ libclang-dev
      - run: cargo xtask rocksdb
      - name: Simulate with fresh seeds
        env:
          PACKAGE: ${{ matrix.package }}
          PROGRAM: ${{ matrix.program }}
        run: |
          # Each run has its own seeds, and a rerun repeats them.
          first=$((GITHUB_RUN_ID * 1000))
          seeds="$first..$((first + 500))"
          echo "$PROGRAM --seeds $seeds" >> "$GITHUB_STEP_SUMMARY"
          cargo run --locked --profile worlds -p "$PACKAGE" --bin "$PROGRAM" -- \
            --seeds "$seeds" --jobs "$(nproc)"

  prove:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: sudo apt-get update && sudo apt-get install --yes g++ libclang-dev
      - run: cargo xtask prove

  fuzz:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: sudo apt-get update && sudo apt-get install --yes g++ libclang-dev
      - run: cargo xtask fuzz
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: fuzz-inputs
          path: target/fuzz

  machines:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: rust:1-bookworm
      # The machines need KVM and a network namespace.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: cargo xtask setup
      # The scenario `upgrade` needs an earlier release's binary, so it is a step in RELEASING.md.
      - run: cargo xtask vm readme operations maintenance declared bucket kubeadm faults settings store
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: machine-logs
          path: |
            target/vm/*/*.console
            target/vm/*/*.journal
            target/vm/*/*.log
