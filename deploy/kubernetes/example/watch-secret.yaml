# The secret that watch/watch.yaml reads. Put your own values in, and keep the result out of version control.
apiVersion: v1
kind: Secret
metadata:
  name: relay-watch-shipping
  labels: {app.kubernetes.io/name: relay-watch}
type: Opaque
stringData:
  # The consumer's database, with the watcher's role.
  inbox-url: postgres://inbox_watcher@postgres.example:5432/shipping?sslmode=verify-full&sslrootcert=system&passfile=/etc/relay/pgpass
  pgpass: "*:*:shipping:inbox_watcher:CHANGE-ME"
  nats-url: tls://nats.example:4222
  # For a NATS user with a password, docs/deploying.md has the keys.
  nats.creds: |
    (the file that nsc generate creds prints)
