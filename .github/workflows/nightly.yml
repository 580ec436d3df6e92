# Runs every test with the real timers, in parts, on PostgreSQL 15 and 17; on 17 the manual's procedures have one writer.
# A scenario that fails is listed with its last passing commit.
name: All tests

on:
  schedule:
    - cron: "43 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    name: part ${{ matrix.part }} on ${{ matrix.release || 'bookworm' }}
    runs-on: ubuntu-latest
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        release: ["", trixie]
        part: [1, 2, 3, 4, 5, 6, 7, 8]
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
      - uses: actions/cache/restore@v4
        with:
          path: target/tests/history
          key: history-${{ github.run_id }}
          restore-keys: history-
      - run: make test-all PGAA_TEST_TIMERS=real PART=${{ matrix.part }}/8 ${{ matrix.release && format('ONE_WRITER=1 PGAA_TEST_RELEASE={0}', matrix.release) }}
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: outcomes-${{ matrix.release }}-${{ matrix.part }}
          path: target/tests/recent

  # A new scenario moves others between the parts, so all parts share one history.
  history:
    needs: test
    if: always()
    runs-on: ubuntu-latest
    timeout-minutes: 10
    # A cache is found only with the compression that wrote it.
    container: debian:bookworm
    steps:
      - uses: actions/cache@v4
        with:
          path: target/tests/history
          key: history-${{ github.run_id }}
          restore-keys: history-
      - uses: actions/download-artifact@v4
      - run: mkdir -p target/tests && cat outcomes-*/recent >>target/tests/history
