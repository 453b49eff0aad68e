#!/bin/sh
# Runs a command, such as your tests, beside a new PostgreSQL, NATS and relay, and removes all three afterwards.
#
#     sh with-relay.sh pytest
#
# The command gets DATABASE_URL, NATS_URL and WITH_RELAY. Nothing has a fixed port, so several runs can share a machine.
# It needs PostgreSQL's server programs (apt install postgresql, brew install postgresql). Unless relay and nats-server
# are on the PATH, it also needs Go and git.
set -eu

# The settings for your own servers must not apply to the new ones.
for variable in PGSSLMODE $(env | grep -oE '^(RELAY|NATS)_[A-Z_]+'); do unset "$variable"; done

work=$(mktemp -d)
PATH=$work:$(pg_config --bindir):$PATH
started=

# as_server runs a program of PostgreSQL, which refuses to run as root.
as_server() (
  cd "$work"
  if [ "$(id -u)" = 0 ]; then
    chown nobody .
    exec runuser -u nobody -- "$@"
  fi
  exec "$@"
)

# await repeats a command until it succeeds. After a minute it shows the last output and the logs, and gives up.
await() {
  for _ in $(seq 300); do
    if "$@" >"$work/await.log" 2>&1; then return; fi
    sleep 0.2
  done
  tail "$work"/*.log >&2
  exit 1
}

# provide builds a program from a Go package, in the version of relay's clone, unless the program is on the PATH.
provide() {
  if command -v "$1" >/dev/null; then return; fi
  [ -d ../relay ] || git clone https://github.com/relay/relay ../relay
  GOBIN=$work go -C ../relay install "$2"
}

clean_up() {
  for pid in $started; do
    kill "$pid" 2>/dev/null || true # it may have ended
    wait "$pid" || true
  done
  if [ -e "$work/data/postmaster.pid" ]; then as_server pg_ctl stop --silent -D data -m immediate; fi
  rm -rf "$work"
}
trap clean_up EXIT
trap 'exit 1' HUP INT PIPE TERM

provide relay .
provide nats-server github.com/nats-io/nats-server/v2

# PostgreSQL listens only on a socket in the private folder, so it needs no password.
as_server initdb -D data -U postgres -A trust -E UTF8 --no-sync >/dev/null
as_server env PGPORT=5432 pg_ctl start --silent -D data -l postgres.log -o "-h '' -k '$work' -c wal_level=logical" || {
  cat "$work/postgres.log" >&2
  exit 1
}
export DATABASE_URL="postgresql://postgres@localhost:5432/postgres?host=$work"

# NATS chooses a free port, and writes its URL to a file once it is ready.
nats-server --jetstream --store_dir "$work" --addr 127.0.0.1 --port -1 --ports_file_dir "$work" --log "$work/nats.log" &
started=$!
await grep -q nats:// "$work/nats-server_$!.ports"
NATS_URL=$(grep -o 'nats://[0-9.:]*' "$work/nats-server_$!.ports")
export NATS_URL

# Run your migrations here. One that drops the outbox after relay setup would stop delivery.

relay setup --ordered-ids >/dev/null
relay run --listen '' 2>"$work/relay.log" &
started="$! $started"
await relay status --relay ''

WITH_RELAY=1 "$@" || {
  code=$?
  grep -E 'level=(WARN|ERROR)' "$work/relay.log" >&2 || true
  exit $code
}
