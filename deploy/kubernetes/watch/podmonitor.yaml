# The job label is NAMESPACE/relay-watch-shipping. Add the labels that your Prometheus' podMonitorSelector asks for.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: relay-watch
  labels: {app.kubernetes.io/name: relay-watch}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: relay-watch}
  podMetricsEndpoints:
    - port: http
