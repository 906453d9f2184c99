# Tests that take too long for each change: property tests with many random cases, the tests of Kafka's clients, and Kafka's tools.
# To repeat a failed run of the property tests: its command with the same seed.
name: Nightly

on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  properties:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - run: PROPTEST_RNG_SEED=${{ github.run_id }} PROPTEST_CASES=10000 tests/run --stage unit

  kafka:
    name: ${{ matrix.command }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        command: [tests/kafka/suites, tests/kafka/run tools, tests/kafka/run compaction, tests/kafka/run transactions]
    steps:
      - uses: actions/checkout@v5
      - run: ${{ matrix.command }}
