# Installs the package on real Ubuntu machines, with Ubuntu's PostgreSQL or that of postgresql.org, and runs the self-test.
name: Ubuntu

on:
  schedule:
    - cron: "47 4 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  self-test:
    name: PostgreSQL ${{ matrix.major }} on ${{ matrix.runner }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
        # Ubuntu 24.04 has 16. The others are postgresql.org's.
        major: [16, 17, 18]
    env:
      MAJOR: ${{ matrix.major }}
    steps:
      - uses: actions/checkout@v4
      - uses: dtolnay/rust-toolchain@master
        with:
          toolchain: 1.100.1
          components: rustfmt
      - name: Replace the runner's own PostgreSQL
        run: |
          sudo apt-get update
          sudo DEBIAN_FRONTEND=noninteractive apt-get purge --yes 'postgresql-[0-9]*' 'postgresql-client-[0-9]*'
          sudo apt-get install --yes postgresql-common
          [ "$MAJOR" = 16 ] || sudo /usr/share/postgresql-common/pgdg/apt.postgresql.org.sh -y
          sudo apt-get install --yes libclang-dev "postgresql-server-dev-$MAJOR" "postgresql-$MAJOR-pglogical"
      - run: make deb MAJORS="$MAJOR"
      - run: sudo apt-get install --yes ./target/debian/pgaa-agent_*.deb
      - run: pgaa-agent self-test
