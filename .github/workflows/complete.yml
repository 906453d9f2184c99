# All tests, each night and before a release: `tests/run --all`, with a job for each stage.
name: Complete

on:
  schedule:
    - cron: "17 3 * * *"
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      stages: ${{ steps.list.outputs.stages }}
    steps:
      - uses: actions/checkout@v5
      - id: list
        shell: bash
        run: |
          tests/run --all --list | sed -n 's/^Stages: //p' | jq -Rr '"stages=\(split(" "))"' >>"$GITHUB_OUTPUT"

  stage:
    name: ${{ matrix.stage }}
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        stage: ${{ fromJSON(needs.list.outputs.stages) }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0       # upgrades begin with released commits
      - uses: ./.github/actions/tests
        with:
          arguments: --all --stage ${{ matrix.stage }}

  # To repeat a failure: the same command with the same variables.
  properties:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    env:
      PROPTEST_RNG_SEED: ${{ github.run_id }}
      PROPTEST_CASES: 10000
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/tests
        with:
          arguments: --stage unit
