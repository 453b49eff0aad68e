# Runs relay inbox watch for one inbox: see docs/deploying.md. For another inbox, copy this folder and replace "shipping".
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
nameSuffix: -shipping
labels:
  - pairs: {app.kubernetes.io/instance: shipping}
    includeSelectors: true
    fields: [{kind: PodMonitor, path: spec/selector/matchLabels}]
resources:
  - watch.yaml
  # With the Prometheus Operator, which ignores scrape annotations:
  # - podmonitor.yaml
images:
  - name: relay
    newName: ghcr.io/relay/relay
    newTag: "CHANGE-ME" # such as v1.2.3; keep the quotes, or YAML may take a commit for a number
# The watcher's settings. A change restarts it.
configMapGenerator:
  - name: relay-watch
    literals:
      # - NATS_CA=/etc/relay/ca.crt
      # A NATS user with a password, as in docs/production.md. It also needs the patch below.
      # - NATS_USER=watcher
      # - NATS_PASSWORD_FILE=/etc/relay/nats-password
      # For a service that does not use Go's package inbox:
      # - RELAY_STREAM=OUTBOX
# For any NATS login but a credentials file:
# patches: [{path: no-creds.yaml}]
