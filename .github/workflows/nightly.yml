name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    name: cargo xtask ${{ matrix.command }}
    runs-on: ubuntu-latest
    timeout-minutes: 240
    container:
      image: docker.io/library/rust:1.95.0-bookworm
      options: --privileged --init
    strategy:
      fail-fast: false
      matrix:
        command:
          - sim --minutes 120 --jobs 4 --quiet
          - sim mutants --jobs 4
          - fuzz bytes
          - chaos --minutes 60
    steps:
      - uses: actions/checkout@v4
      - run: cargo xtask ${{ matrix.command }}
      # The log has the seed of any other failure.
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: inputs-${{ strategy.job-index }}
          path: |
            target/libfuzzer/*/crash-*
            target/libfuzzer/*/oom-*
            target/libfuzzer/*/timeout-*
          if-no-files-found: ignore
