name: CI

on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  ci:
    # A pull request from this repository has had its run at the push.
    if: github.event_name != 'pull_request' || github.event.pull_request.head.repo.fork
    runs-on: ubuntu-latest
    timeout-minutes: 90
    # `.ci/run` installs Debian's packages as root. Some tests mount small disks.
    container:
      image: docker.io/library/rust:1.95.0-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      # It keeps the dependencies, not the crates of this repository.
      - uses: Swatinem/rust-cache@v2
      - run: .ci/run

  compose:
    if: github.event_name != 'pull_request' || github.event.pull_request.head.repo.fork
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - run: docker compose up --build --wait
      - run: packaging/check-compose.sh
      - if: failure()
        run: docker compose logs
