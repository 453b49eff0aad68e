#!/bin/sh
# Prints a file of alert rules as a resource of the Prometheus Operator: prometheusrule.sh [relay|inbox|watch]
set -eu
rules=${1:-relay}
case $rules in
  relay) name=relay ;;
  inbox | watch) name=relay-$rules ;;
  *)
    echo "usage: sh prometheusrule.sh [relay|inbox|watch]" >&2
    exit 2
    ;;
esac
cat <<EOF
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: $name
  labels: {app.kubernetes.io/name: relay}
spec:
EOF
sed 's/^/  /' "$(dirname "$0")/$rules.rules.yml"
