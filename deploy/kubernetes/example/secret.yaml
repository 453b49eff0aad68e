# The secret that relay.yaml reads. Put your own values in, for these do not work, and keep the result out of version control.
apiVersion: v1
kind: Secret
metadata:
  name: relay
  labels: {app.kubernetes.io/name: relay}
type: Opaque
stringData:
  # PostgreSQL itself, not a pooler. Verify the server: sslmode=verify-full.
  database-url: postgres://relay@postgres.example:5432/shop?sslmode=verify-full&sslrootcert=system&passfile=/etc/relay/pgpass
  pgpass: "*:*:shop:relay:CHANGE-ME"
  # For a private CA add a key ca.crt, and name /etc/relay/ca.crt in sslrootcert or NATS_CA.
  nats-url: tls://nats.example:4222
  # For a NATS user with a password, docs/deploying.md has the keys.
  nats.creds: |
    (the file that nsc generate creds prints)
