# inherit.yaml completes these pods from the Deployment.
#
# Not an init container: a setup that fails must not keep a working pipeline from restarting.
apiVersion: batch/v1
kind: Job
metadata:
  name: relay-setup
spec:
  # A Job is immutable, so it has to be gone before an apply that changes it.
  ttlSecondsAfterFinished: 30
  template:
    spec:
      restartPolicy: Never
      containers: [{name: relay, args: [setup]}]
---
# Never scheduled: these two are templates for kubectl create job --from, see docs/runbook.md#on-kubernetes.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: relay-repair-plan
spec:
  suspend: true
  schedule: "@yearly"
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        spec:
          restartPolicy: Never
          containers: [{name: relay, args: [repair, --dry-run]}]
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: relay-repair
spec:
  suspend: true
  schedule: "@yearly"
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        spec:
          restartPolicy: Never
          containers: [{name: relay, args: [repair, --yes]}]
