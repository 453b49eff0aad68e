# One watcher is enough: it stores nothing, and an alert reports its absence. Its labels differ from the relays', so it counts
# neither in their disruption budget nor in their PodMonitor.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: relay-watch
  labels: {app.kubernetes.io/name: relay-watch}
spec:
  replicas: 1
  selector:
    matchLabels: {app.kubernetes.io/name: relay-watch}
  # A wrong login ends the new pod within this time, and the old one stays.
  minReadySeconds: 30
  template:
    metadata:
      labels: {app.kubernetes.io/name: relay-watch}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "9474"}
    spec:
      automountServiceAccountToken: false
      # imagePullSecrets: [{name: registry}]
      # As process 1, a watcher that crashes could not end by a signal, and would exit with 2, which means wrong usage.
      shareProcessNamespace: true
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: watch
          image: relay:local
          args: [inbox, watch]
          envFrom:
            - configMapRef: {name: relay-watch, optional: true}
          env:
            - name: RELAY_INBOX_WATCH_LISTEN
              value: ":9474"
            - name: RELAY_LOG_FORMAT
              value: json
            - name: RELAY_INBOX_URL
              valueFrom:
                secretKeyRef: {name: relay-watch-shipping, key: inbox-url}
            - name: NATS_URL
              valueFrom:
                secretKeyRef: {name: relay-watch-shipping, key: nats-url}
            # kustomization.yaml can replace this login with a password. Each key of the Secret is a file in /etc/relay.
            - name: NATS_CREDS
              value: /etc/relay/nats.creds
          ports:
            - name: http
              containerPort: 9474
          # Fails only when the process hangs: an unreachable server is no reason to restart.
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 30
            timeoutSeconds: 5
          resources:
            requests: {cpu: 50m, memory: 128Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - name: secret
              mountPath: /etc/relay
              readOnly: true
      volumes:
        - name: secret
          secret:
            secretName: relay-watch-shipping
            defaultMode: 0440
---
# The port has no login: only Prometheus reaches it (name its namespace), and the kubelet, which every policy lets through.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: relay-watch
  labels: {app.kubernetes.io/name: relay-watch}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: relay-watch}
  policyTypes: [Ingress]
  ingress:
    - from:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: monitoring}
      ports:
        - {port: http, protocol: TCP}
