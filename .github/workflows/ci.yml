# All checks and tests, with the same command as on a developer's machine: tests/run.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

# A new push to a pull request cancels the tests of the previous one.
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    name: ${{ matrix.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        include:
          - {name: quick, arguments: --quick}
          - {name: simulation, arguments: --stage deny --stage scripts --stage simulation --stage failpoints}
          - {name: processes, arguments: --stage console --stage processes --stage verify --stage packages --stage demo}
          - {name: kubernetes, arguments: --stage kubernetes}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0       # tests/packages installs from a clone of this one
      # Builds and tools: see tests/build.sh.
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/hcube/bin
            ~/.cache/hcube/target
            ~/.cargo/registry
          key: ${{ matrix.name }}-${{ hashFiles('Cargo.lock', 'rust-toolchain.toml') }}
      # As root, because tests that create network namespaces and file systems are skipped otherwise.
      - run: sudo --preserve-env env "PATH=$PATH" tests/run ${{ matrix.arguments }}

  book:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
      - uses: actions/cache@v4
        with:
          path: ~/.cache/hcube/bin
          key: book-${{ hashFiles('docs/build') }}
      - run: docs/build
      - uses: actions/upload-artifact@v4
        with:
          name: book
          path: book

  macos:
    runs-on: macos-15
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
      - run: cargo check --locked --package hcube-cli
