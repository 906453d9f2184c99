# The core of the tests, the parts that the changes reach, and a fifth of the rest: tests/run, as on a developer's machine.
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
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: read
      actions: read        # the commits that have passed
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0       # to compare with earlier commits
      - name: List the commits that have passed
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          mkdir -p ~/.cache/hcube
          gh run list --workflow ci.yml --event push --status success --limit 100 --json headSha --jq '.[].headSha' \
              >~/.cache/hcube/passed
      # The parts that have failed in earlier runs, so that they run until they pass.
      - uses: actions/cache/restore@v4
        with:
          path: ~/.cache/hcube/failed
          key: failed-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: failed-
      - uses: ./.github/actions/tests
      - uses: actions/cache/save@v4
        if: ${{ !cancelled() }}
        with:
          path: ~/.cache/hcube/failed
          key: failed-${{ github.run_id }}-${{ github.run_attempt }}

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
