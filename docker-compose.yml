# The whole path on one machine: PostgreSQL, NATS with JetStream, and a relay between them.
#
#   docker compose up --build --detach
#
# docs/deploying.md has the lines that send an event through and show it.
#
# The service setup creates the table, the stream and the slot, and exits. What exists already stays as it is. The set-up
# connects as PostgreSQL's superuser, the relay does not. Passwords come from the environment or an .env file; the defaults are
# for a machine that only you can reach.
name: relay

x-relay: &relay
  image: relay:local
  pull_policy: never # setup builds the image for both: two builds of one tag at the same time fail
  environment: &relay-environment
    RELAY_DATABASE_URL: postgres://postgres@postgres:5432/shop?sslmode=disable
    # Not in the URL, so that the password may have any character.
    PGPASSWORD: ${POSTGRES_PASSWORD:-postgres-local}
    NATS_URL: nats://nats:4222
    RELAY_TABLE: public.outbox
    RELAY_SLOT: outbox_relay
    RELAY_PUBLICATION: outbox_relay
    RELAY_STREAM: OUTBOX
    RELAY_SUBJECT: outbox.{topic}
  init: true # as process 1, a relay that crashes could not end by a signal, and would exit with 2, which means wrong usage
  read_only: true
  tmpfs: ["/tmp:mode=1777"] # the audit sorts in temporary files
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  postgres:
    image: postgres:17.12-alpine
    # A slot holds back WAL while no relay reads. max_slot_wal_keep_size bounds that WAL: beyond the bound PostgreSQL gives up
    # the slot and saves the disk.
    command: ["postgres", "-c", "wal_level=logical", "-c", "max_slot_wal_keep_size=2GB"]
    environment:
      POSTGRES_USER: postgres
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:-postgres-local}
      POSTGRES_DB: shop
    ports: ["127.0.0.1:${POSTGRES_PORT:-5432}:5432"]
    volumes: ["postgres:/var/lib/postgresql/data"]
    configs: [{source: role, target: /docker-entrypoint-initdb.d/role.sql}]
    healthcheck:
      # By TCP: the image starts a server for its own set-up, which listens on the socket only and would answer too early.
      test: ["CMD", "pg_isready", "--quiet", "--host=127.0.0.1", "--username=postgres", "--dbname=shop"]
      interval: 2s
      timeout: 3s
      retries: 30
    # Time for a fast shutdown, which waits until the relay has taken its last WAL.
    stop_grace_period: 30s
    restart: unless-stopped

  nats:
    # The version of the server that the tests embed.
    image: nats:2.15.3-alpine
    command: ["nats-server", "--jetstream", "--store_dir=/data", "--http_port=8222"]
    ports: ["127.0.0.1:${NATS_PORT:-4222}:4222"]
    volumes: ["nats:/data"]
    healthcheck:
      test: ["CMD", "wget", "--quiet", "--output-document=/dev/null", "http://127.0.0.1:8222/healthz?js-enabled-only=true"]
      interval: 2s
      timeout: 3s
      retries: 30
    restart: unless-stopped

  setup:
    <<: *relay
    pull_policy: build
    build:
      context: .
      args:
        VERSION: ${RELAY_VERSION:-dev}
    command: ["setup"]
    depends_on:
      postgres: {condition: service_healthy}
      nats: {condition: service_healthy}
    restart: "no"

  relay:
    <<: *relay
    command: ["run"]
    environment:
      <<: *relay-environment
      RELAY_DATABASE_URL: postgres://relay@postgres:5432/shop?sslmode=disable
      PGPASSWORD: ${RELAY_PASSWORD:-relay-local}
      RELAY_DRAIN_TIMEOUT: 10s
      RELAY_LISTEN: ":9464"
      RELAY_LOG_FORMAT: json
    # /livez, /readyz, /status, /metrics
    ports: ["127.0.0.1:${RELAY_PORT:-9464}:9464"]
    depends_on:
      postgres: {condition: service_healthy}
      nats: {condition: service_healthy}
      setup: {condition: service_completed_successfully}
    # Longer than the drain timeout, or Docker would kill the relay before pending events are stored and confirmed.
    stop_grace_period: 15s
    restart: unless-stopped

configs:
  # The relay's role, created with the database. Delivery needs only REPLICATION. The grants are for the audit, verify and
  # repair, and apply to the tables that setup creates later.
  role:
    content: |
      CREATE ROLE relay LOGIN REPLICATION PASSWORD $$relay$$${RELAY_PASSWORD:-relay-local}$$relay$$;
      ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON TABLES TO relay;
      CREATE SCHEMA relay_state;
      GRANT USAGE ON SCHEMA relay_state TO relay;
      ALTER DEFAULT PRIVILEGES IN SCHEMA relay_state GRANT SELECT, INSERT, UPDATE, DELETE ON TABLES TO relay;

volumes:
  postgres:
  nats:
