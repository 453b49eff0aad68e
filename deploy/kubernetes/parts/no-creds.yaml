# Removes the NATS credentials file from the relays and the Jobs, because relay refuses to start with two logins.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: relay
spec:
  template:
    spec:
      containers:
        - name: relay
          env:
            - name: NATS_CREDS
              $patch: delete
