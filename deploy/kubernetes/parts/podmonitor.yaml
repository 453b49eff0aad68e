# The job label is NAMESPACE/relay. Add the labels that your Prometheus' podMonitorSelector asks for.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: relay
  labels: {app.kubernetes.io/name: relay}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: relay}
  podMetricsEndpoints:
    - port: http
