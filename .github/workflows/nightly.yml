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
          - power-cuts --cuts 2000
          - power-cuts --control
          - twin --etcd target/etcd/etcd --minutes 60
          - suites target/etcd
    steps:
      - uses: actions/checkout@v5
      - name: Download the releases of etcd
        if: startsWith(matrix.command, 'twin')
        run: |
          for pair in v3.7.1:. v3.6.18:3.6 v3.5.36:3.5; do
            release=${pair%:*} dir=target/etcd/${pair#*:}
            mkdir -p "$dir"
            curl -fsSL "https://github.com/etcd-io/etcd/releases/download/$release/etcd-$release-linux-amd64.tar.gz" |
              tar -xz -C "$dir" --strip-components=1
          done
      - name: Download the compiled suites of etcd
        if: startsWith(matrix.command, 'suites')
        env:
          ETCD_SUITES_URL: ${{ vars.ETCD_SUITES_URL }}
        run: |
          mkdir -p target/etcd
          curl -fsSL "${ETCD_SUITES_URL:?see integration-tests/README.md}" | tar -xz -C target/etcd
      - name: Install mkfs.xfs
        if: startsWith(matrix.command, 'power-cuts')
        run: |
          apt-get update -qq
          apt-get install -qq --no-install-recommends xfsprogs
      - run: cargo xtask ${{ matrix.command }}
      # The log has the seed of any other failure.
      - if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: inputs-${{ strategy.job-index }}
          path: |
            target/libfuzzer/*/crash-*
            target/libfuzzer/*/oom-*
            target/libfuzzer/*/timeout-*
            target/power-cuts
            target/twin
            target/suites/*/*.log
          if-no-files-found: ignore
