name: Prepare
description: Installs the toolchain and micromamba, and restores RocksDB and the tools from the cache.
inputs:
  cache:
    description: Whether to use the cache.
    default: "true"
runs:
  using: composite
  steps:
    - shell: bash
      run: |
        # In a container, the checkout belongs to another user. The build asks git for the commit.
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        echo CARGO_INCREMENTAL=0 >> "$GITHUB_ENV"
        rustup toolchain install --no-self-update
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    - if: inputs.cache == 'true'
      uses: actions/cache@v4
      with:
        path: |
          ~/.cache/trireme/rocksdb
          ~/.cache/trireme/tools
        key: >-
          ${{ github.job }}-${{ hashFiles('Cargo.lock', 'xtask/src/tools.rs', '**/client_libraries/*',
          'xtask/src/rocksdb*') }}
