# Removes the NATS credentials file from the watcher, because it refuses to start with two logins.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: relay-watch
spec:
  template:
    spec:
      containers:
        - name: watch
          env:
            - name: NATS_CREDS
              $patch: delete
