# The server module changes internals of PostgreSQL and pglogical, so an update of their packages can break it
# without any commit of ours. This runs `make test` with the packages that Debian has today.
name: Newest packages

on:
  schedule:
    - cron: "17 4 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    name: ${{ matrix.release }}
    runs-on: ubuntu-latest
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        release: [bookworm, trixie]
    container:
      image: debian:${{ matrix.release }}
      # Network namespaces and mounts.
      options: --privileged
      volumes: ["/mnt:/tmp"]
    steps:
      - name: Make /tmp writable for all users
        run: chmod 1777 /tmp
      - name: Install updates, and what fetches the rest
        run: apt-get update && apt-get upgrade --yes && apt-get install --yes --no-install-recommends ca-certificates curl git make
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # The tests upgrade from the newest released commit.
      - name: Let git read the checkout, which another user owns
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: dtolnay/rust-toolchain@master
        with:
          toolchain: 1.95.0
          components: rustfmt, clippy
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-nextest
      # No cache: it would keep bindings of the earlier headers.
      - run: make test
      - name: List the versions that were tested
        if: always()
        run: dpkg-query --show 'postgresql-*'
