# This workflow passes actionlint, but has not run yet.
name: CI

on: [push, pull_request]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    # The checks install Debian's servers as root, and create network namespaces.
    container:
      # The oldest supported Rust: `rust-version` in Cargo.toml.
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Compare the tag with the version in Cargo.toml
        if: github.ref_type == 'tag'
        run: |
          version=$(sed -n '0,/^version = /s/^version = "\(.*\)"/\1/p' Cargo.toml)
          if [ "${GITHUB_REF_NAME#v}" != "$version" ]; then
            echo "error: tag $GITHUB_REF_NAME differs from version $version in Cargo.toml" >&2
            exit 1
          fi
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Prepare the container
        run: |
          git config --global --add safe.directory "$PWD"
      - run: .ci/run
      - name: Check and build the release
        if: github.ref_type == 'tag'
        run: |
          apt-get install -y -qq qemu-user libc6-arm64-cross
          pip install --break-system-packages cargo-zigbuild==0.24.1 ziglang==0.17.1
          cargo install cargo-deb --version 3.8.0 --locked
          rustup target add aarch64-unknown-linux-gnu
          ./check release
          packaging/release x86-64
          packaging/release arm64
          packaging/smoke-test target/release-files/*-x86-64.tar.gz
          packaging/smoke-test target/release-files/*-arm64.tar.gz qemu-aarch64 -L /usr/aarch64-linux-gnu
      - uses: actions/upload-artifact@v7
        if: github.ref_type == 'tag'
        with:
          name: release-files
          path: target/release-files
          if-no-files-found: error

  publish:
    if: github.ref_type == 'tag'
    needs: check
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release-files
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --generate-notes ./*
        env:
          GH_TOKEN: ${{ github.token }}
