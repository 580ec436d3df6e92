# Three nodes behind one port, built from this checkout. See docs/containers.md.

x-node: &node
  image: localhost/pgaa
  pull_policy: never
  restart: unless-stopped
  # For the drain and PostgreSQL's last checkpoint.
  stop_grace_period: 3m
  # A new server is sized for this limit.
  mem_limit: 2g
  shm_size: 1g

x-environment: &environment
  POSTGRES_USER: ${POSTGRES_USER:-shop}
  POSTGRES_DB: ${POSTGRES_DB:-shop}
  POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?write POSTGRES_PASSWORD=... to the file .env}
  PGAA_CLUSTER__SEEDS: db1,db2,db3
  PGAA_CLUSTER__BOOTSTRAP_EXPECT: "3"
  # The first container creates the join token. It stays valid for a node that has lost its volume.
  PGAA_CLUSTER__TOKEN_FILE: /var/lib/pgaa-token/token
  PGAA_CLUSTER__LATE_JOINS_H: "87600"
  PGAA_NETWORK__NAMES: db,localhost

services:
  db1:
    <<: *node
    build:
      context: .
      dockerfile: packaging/oci/Containerfile
      target: compiled
    hostname: db1
    environment: {<<: *environment, PGAA_NODE__REPLACES: db1}
    volumes: ["db1:/var/lib/postgresql/data", "token:/var/lib/pgaa-token"]
  db2:
    <<: *node
    hostname: db2
    environment: {<<: *environment, PGAA_NODE__REPLACES: db2}
    volumes: ["db2:/var/lib/postgresql/data", "token:/var/lib/pgaa-token"]
  db3:
    <<: *node
    hostname: db3
    environment: {<<: *environment, PGAA_NODE__REPLACES: db3}
    volumes: ["db3:/var/lib/postgresql/data", "token:/var/lib/pgaa-token"]

  # Applications connect here.
  db:
    image: localhost/pgaa
    pull_policy: never
    restart: unless-stopped
    command: [haproxy, -W, -f, /etc/haproxy/haproxy.cfg]
    # The nodes see only its address, so it applies their PGAA_POSTGRES__CLIENTS.
    environment: {<<: *environment, POSTGRES_PASSWORD: ""}
    volumes: ["./packaging/oci/haproxy.cfg:/etc/haproxy/haproxy.cfg:ro,z"]
    ports: ["127.0.0.1:${POSTGRES_PORT:-5432}:5432"]
    healthcheck:
      test: [CMD, pg_isready, --host=127.0.0.1]
      interval: 5s
      start_period: 2m

volumes:
  db1:
  db2:
  db3:
  token:
