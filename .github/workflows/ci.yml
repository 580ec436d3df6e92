# What has to pass before a change is taken: `make test`, `make check`, the booted machines, licences and packaging.
# `.ci/run` also runs a rotating part of the other scenarios, on PostgreSQL 15 and 17.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    name: ${{ matrix.target }}
    runs-on: ubuntu-latest
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        target: [test, check, boot-test]
    container:
      image: debian:bookworm
      # Network namespaces, mounts, and control groups for the machines that are booted.
      options: --privileged --cgroupns=host --volume=/sys/fs/cgroup:/sys/fs/cgroup
      # The machines' disks are overlays, which can't lie on the container's own.
      volumes: ["/mnt:/tmp"]
    steps:
      - name: Make /tmp writable for all users
        run: chmod 1777 /tmp
      - name: Install what fetches the rest
        run: apt-get update && apt-get install --yes --no-install-recommends bzip2 ca-certificates curl git make
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # The tests upgrade from the released commits.
      - name: Let git read the checkout, which another user owns
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: dtolnay/rust-toolchain@master
        with:
          toolchain: 1.100.1
          components: rustfmt, clippy
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-nextest
      - uses: mamba-org/setup-micromamba@v2
        if: matrix.target == 'boot-test'
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.target }}
      - run: make ${{ matrix.target }}

  licences:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
      - uses: EmbarkStudios/cargo-deny-action@v2
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          manifest-path: agent/module/Cargo.toml
          command: check licenses sources

  packaging:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # The modules are compared with those of the released commits.
      - uses: mamba-org/setup-micromamba@v2
      - uses: hashicorp/setup-terraform@v3
        with:
          terraform_wrapper: false
      - uses: hashicorp/setup-packer@main
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - name: Install what checks user-data
        run: sudo apt-get update && sudo apt-get install --yes cloud-init jq shellcheck
      - run: PGAA_TEST_CACHE=$RUNNER_TEMP .ci/check-packaging
      - name: Validate the module against its providers
        run: terraform -chdir=packaging/terraform/vultr init -backend=false && terraform -chdir=packaging/terraform/vultr validate
      - name: Validate the image's template
        run: packer init packaging/image/vultr.pkr.hcl && packer validate -syntax-only packaging/image/vultr.pkr.hcl
