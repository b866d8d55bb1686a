name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  # This has the tests that need other programs.
  ci:
    uses: ./.github/workflows/ci.yml

  # A profile fits only the processor on which it was taken, so each builds its own programs.
  programs:
    strategy:
      matrix:
        include:
          - { arch: x86_64, runner: ubuntu-24.04 }
          - { arch: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    container:
      image: docker.io/library/rust:1.95.0-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
      - name: Install the tools
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          # The job `build` names the same C library in the bills of materials.
          apt-get update
          apt-get install --yes libc6-dev
          rustup component add llvm-tools
          cargo fetch --locked
      - name: Build with a profile of the benchmarks
        run: |
          profdata=$(rustc --print target-libdir)/../bin/llvm-profdata
          QUORATE_GIT_SHA=$(git rev-parse --short HEAD) cargo xtask pgo "$profdata"
      - name: Run these programs under faults
        run: cargo xtask chaos --minutes 15 --binaries "$PWD/target/pgo/${{ matrix.arch }}-unknown-linux-gnu/lto/quorate"
      - uses: actions/upload-artifact@v6
        with:
          name: programs-${{ matrix.arch }}
          path: |
            target/pgo/${{ matrix.arch }}-unknown-linux-gnu/lto/quorate
            target/pgo/${{ matrix.arch }}-unknown-linux-gnu/lto/quoratectl

  build:
    needs: programs
    runs-on: ubuntu-latest
    timeout-minutes: 360
    container:
      image: docker.io/library/rust:1.95.0-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          # The checks of upgrades and promises build earlier releases.
          fetch-depth: 0
      - name: Compare the tag with the version
        run: grep --line-regexp --fixed-strings "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Install the tools
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          dpkg --add-architecture arm64
          apt-get update
          apt-get install --yes --no-install-recommends gcc-aarch64-linux-gnu libc6-dev libc6-dev:arm64
          cargo install --locked cargo-deny@^0.19
          cargo fetch --locked
          cargo deny fetch db
      - name: Run the checks for the page of evidence
        run: |
          cargo xtask record tests cargo xtask ci --full
          cargo xtask record seeds cargo xtask sim --seeds 10000 --jobs 4 --quiet
          cargo xtask record mutants cargo xtask sim mutants --jobs 4
          cargo xtask record chaos cargo xtask chaos --minutes 60
          cargo xtask record upgrades cargo xtask upgrade
      - uses: actions/download-artifact@v7
        with:
          pattern: programs-*
          path: target
      - name: Make the files
        shell: bash
        run: |
          chmod +x target/programs-*/*
          cargo xtask dist --binaries target/programs-x86_64 --cross-binaries target/programs-aarch64 --registry "ghcr.io/${GITHUB_REPOSITORY_OWNER,,}"
      - uses: actions/upload-artifact@v6
        with:
          name: dist
          path: target/dist

  publish:
    needs: [ci, build]
    runs-on: ubuntu-latest
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v7
        with:
          name: dist
          path: dist
      - name: Push the images and the chart to the registry of this repository
        working-directory: dist
        run: |
          sha256sum --check SHA256SUMS
          version=${GITHUB_REF_NAME#v}
          repository=ghcr.io/${GITHUB_REPOSITORY,,}
          skopeo login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for processor in amd64 arm64; do
            skopeo copy "oci-archive:quorate-$version-linux-$processor.oci.tar" "docker://$repository:$version-$processor"
          done
          tag=$(helm show chart "quorate-$version.tgz" | sed -n 's/^appVersion: //p')
          for name in "$tag" "${tag#v}"; do
            skopeo copy --all "oci-archive:quorate-etcd-$version.oci.tar:$name" "docker://$repository/etcd:$name"
            skopeo copy --all "oci-archive:quorate-bundled-$version.oci.tar:$name" "docker://$repository/bundled:$name"
          done
          image=$(helm template "quorate-$version.tgz" --show-only templates/statefulset.yaml | sed -n 's/^ *image: "\(.*\)"$/\1/p')
          skopeo copy --all "oci-archive:quorate-etcd-$version.oci.tar:$tag" "docker://$image"
          helm push "quorate-$version.tgz" "oci://$repository/charts"
      - name: Publish the files, with their part of the changelog
        run: |
          awk -v version="${GITHUB_REF_NAME#v}" '/^## / { is_in = $2 == version; next } is_in' CHANGELOG.md >notes.md
          gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --notes-file notes.md
