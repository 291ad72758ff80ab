# Runs the checks that CI leaves out, with new seeds, and each benchmark briefly. See docs/testing.md.
name: Weekly

on:
  schedule:
    - cron: "17 1 * * 6"
  workflow_dispatch:
    inputs:
      seed:
        description: The seed of an earlier run, to repeat it
        type: string

permissions: {}

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        # The groups of deploy/scripts/weekly. Together they could exceed GitHub's six hours for a job.
        group: [benchmarks, store, operations, compatibility, builds]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
          # `make upgrade-test` builds the previous release from the history.
          fetch-depth: 0
      - run: .github/free-disk
      - run: .github/debian/run make weekly CHECKS="$GROUP" SEED="$SEED"
        # The rest of the job's time is for the upload.
        timeout-minutes: 340
        env:
          GROUP: ${{ matrix.group }}
          # A run's ID is new each week, and stays the same when a failed job is run again.
          SEED: ${{ inputs.seed || github.run_id }}
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        if: always()
        with:
          name: logs-${{ matrix.group }}-${{ github.run_attempt }}
          path: |
            deploy/out/weekly/*.log
            tests/fuzz/artifacts
          retention-days: 30
