# Runs make on Debian as root, which the tests need for network namespaces and disks.
name: make

on:
  workflow_call:
    inputs:
      target:
        required: true
        type: string
      parts:
        description: The parts of the target verify-all.
        default: ""
        type: string

permissions:
  contents: read

jobs:
  make:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    container:
      image: rust:bookworm
      options: --privileged --init
    env:
      # The checkout belongs to another user than the container's.
      GIT_CONFIG_COUNT: 1
      GIT_CONFIG_KEY_0: safe.directory
      GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@v5
        with:
          # The previous release is built from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: actions/cache@v4
        with:
          path: ~/.cache/tidemill/rocksdb
          key: rocksdb-${{ hashFiles('Cargo.lock', 'scripts/build_rocksdb.sh') }}
          restore-keys: rocksdb-
      - run: make "$TARGET"
        env:
          TARGET: ${{ inputs.target }}
          PARTS: ${{ inputs.parts }}
