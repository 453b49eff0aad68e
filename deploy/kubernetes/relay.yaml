# Two relays: one leads, the other waits for the slot and takes over when the leader ends. More than two gain nothing.
# The settings and the image are in kustomization.yaml.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: relay
  labels: {app.kubernetes.io/name: relay}
# A relay never speaks to Kubernetes.
automountServiceAccountToken: false
# For a private registry. Here it also applies to the Jobs.
# imagePullSecrets: [{name: registry}]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: relay
  labels: {app.kubernetes.io/name: relay}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: relay}
  strategy:
    type: RollingUpdate
    # The old relays stay until new ones could lead.
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  template:
    metadata:
      labels: {app.kubernetes.io/name: relay}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "9464"}
    spec:
      serviceAccountName: relay
      automountServiceAccountToken: false
      # As process 1, a relay that crashes could not end by a signal, and would exit with 2, which means wrong usage.
      shareProcessNamespace: true
      # Longer than RELAY_DRAIN_TIMEOUT, or Kubernetes would kill the relay before pending events are stored and confirmed.
      terminationGracePeriodSeconds: 20
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      # A standby on the same node would die with its leader.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: relay}
          # Counting the pods that a rollout is about to remove could put both new ones on one node.
          matchLabelKeys: [pod-template-hash]
      containers:
        - name: relay
          image: relay:local
          args: [run]
          envFrom:
            - configMapRef: {name: relay, optional: true}
          env:
            - name: RELAY_LISTEN
              value: ":9464"
            - name: RELAY_LOG_FORMAT
              value: json
            - name: RELAY_DRAIN_TIMEOUT
              value: 10s
            - name: RELAY_WINDOW_BYTES
              value: 64MiB
            - name: RELAY_DATABASE_URL
              valueFrom:
                secretKeyRef: {name: relay, key: database-url}
            - name: NATS_URL
              valueFrom:
                secretKeyRef: {name: relay, key: nats-url}
            # kustomization.yaml can replace this login with a password, or with a token in NATS_TOKEN_FILE. Each key of
            # the Secret is a file in /etc/relay. relay rereads it for each connection: a new secret needs no restart.
            - name: NATS_CREDS
              value: /etc/relay/nats.creds
          ports:
            - name: http
              containerPort: 9464
          # Fails only when the process hangs: an unreachable server is no reason to restart.
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          # A standby is ready as soon as it could lead, and only then does a rollout continue.
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            requests: {cpu: 100m, memory: 160Mi, ephemeral-storage: 1Gi}
            # The relay sets its own GOMEMLIMIT from RELAY_WINDOW_BYTES, to 88 MiB here. Do not set GOMEMLIMIT, and leave
            # room above it for one event larger than the window. There is no CPU limit: the relay works on one
            # processor, and a throttled relay would look like a slow broker.
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - name: secret
              mountPath: /etc/relay
              readOnly: true
            # Comparisons sort here. On an indexed outbox a leader works in slices, which need tens of MB. A comparison of all
            # rows, as in the repair Jobs, needs up to 250 bytes an event, and more for each event that it sends, so raise
            # ephemeral-storage above 4 million events: see docs/sizing.md. The volume has no sizeLimit, since exceeding one
            # would evict the relay.
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: secret
          secret:
            secretName: relay
            defaultMode: 0440
        - name: tmp
          emptyDir: {}
---
# A drain of a node evicts one relay at a time. Relays that wait for NATS are not ready, and do not hold up the drain: a relay
# keeps nothing that could be lost.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: relay
  labels: {app.kubernetes.io/name: relay}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app.kubernetes.io/name: relay}
---
# The port has no login: only Prometheus reaches it (name its namespace), and the kubelet, which every policy lets through.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: relay
  labels: {app.kubernetes.io/name: relay}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: relay}
  policyTypes: [Ingress]
  ingress:
    - from:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: monitoring}
      ports:
        - {port: http, protocol: TCP}
