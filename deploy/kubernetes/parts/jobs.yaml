# inherit.yaml completes these pods from the Deployment.
#
# Not an init container: a setup that fails must not keep a working pipeline from restarting.
apiVersion: batch/v1
kind: Job
metadata:
  name: relay-setup
  annotations:
    # Argo CD would take a deleted Job for drift, and self-healing would rerun it for ever. A hook runs once for each sync.
    # The phase is Sync: before it the ConfigMap does not exist, and PostSync waits for relays that wait for this Job.
    argocd.argoproj.io/hook: Sync
    argocd.argoproj.io/hook-delete-policy: BeforeHookCreation
spec:
  # A Job is immutable and runs once, so it has to be gone before the next kubectl apply. One that never ends, as with a wrong
  # image, stays: the manual's commands therefore delete it first.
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
