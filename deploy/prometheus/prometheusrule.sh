#!/bin/sh
# Prints the alert rules as a resource of the Prometheus Operator.
set -eu
cat <<EOF
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: relay
  labels: {app.kubernetes.io/name: relay}
spec:
EOF
sed 's/^/  /' "$(dirname "$0")/relay.rules.yml"
