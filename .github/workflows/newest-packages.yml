# The server module changes internals of PostgreSQL and pglogical, so an update of their packages can break it
# without any commit of ours. This runs `make test check` with the packages that Debian has today,
# `make test-16` with conda-forge's newest PostgreSQL 16, and `make test-18` with Debian testing. `make assert-test`
# builds the newest source with assertions, and `make upgrade-test` moves a mesh to the PostgreSQL of Debian 13.
# `make layouts` and `make test-oldest` compare today's minor version with older ones, and `make test-ubuntu` uses Ubuntu's flags.
name: Newest packages

on:
  schedule:
    - cron: "17 4 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    name: ${{ matrix.target }} on ${{ matrix.release }}
    runs-on: ubuntu-latest
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        release: [bookworm, trixie]
        target: [test, check]
        include:
          - { release: bookworm, target: test-16 }
          - { release: bookworm, target: test-18 }
          - { release: bookworm, target: assert-test }
          - { release: bookworm, target: layouts }
          - { release: bookworm, target: test-oldest }
          - { release: trixie, target: test-oldest }
          - { release: bookworm, target: test-ubuntu }
          - { release: bookworm, target: upgrade-test }
    container:
      image: debian:${{ matrix.release }}
      # Network namespaces and mounts.
      options: --privileged
      volumes: ["/mnt:/tmp"]
    steps:
      - name: Make /tmp writable for all users
        run: chmod 1777 /tmp
      - name: Install updates, and what fetches the rest
        run: apt-get update && apt-get upgrade --yes && apt-get install --yes --no-install-recommends bzip2 ca-certificates curl git make
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # The tests upgrade from the newest released commit.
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
        if: matrix.target == 'test-16' || matrix.target == 'layouts'
      # No cache: it would keep bindings of the earlier headers.
      - run: make ${{ matrix.target }}
      - name: List the versions that were tested
        if: always()
        run: dpkg-query --show 'postgresql-*'
      - name: Print the version of PostgreSQL 16
        if: always() && matrix.target == 'test-16'
        run: .ci/with-postgres-16 pg_config --version
