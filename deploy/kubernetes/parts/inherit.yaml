# Copies the Deployment's pod into the Jobs, without its arguments, port and probes.
- source: {kind: Deployment, fieldPath: spec.template.spec.serviceAccountName}
  targets:
    - {select: {kind: Job}, options: {create: true}, fieldPaths: [spec.template.spec.serviceAccountName]}
    - {select: {kind: CronJob}, options: {create: true}, fieldPaths: [spec.jobTemplate.spec.template.spec.serviceAccountName]}
- source: {kind: Deployment, fieldPath: spec.template.spec.automountServiceAccountToken}
  targets:
    - {select: {kind: Job}, options: {create: true}, fieldPaths: [spec.template.spec.automountServiceAccountToken]}
    - {select: {kind: CronJob}, options: {create: true}, fieldPaths: [spec.jobTemplate.spec.template.spec.automountServiceAccountToken]}
- source: {kind: Deployment, fieldPath: spec.template.spec.shareProcessNamespace}
  targets:
    - {select: {kind: Job}, options: {create: true}, fieldPaths: [spec.template.spec.shareProcessNamespace]}
    - {select: {kind: CronJob}, options: {create: true}, fieldPaths: [spec.jobTemplate.spec.template.spec.shareProcessNamespace]}
- source: {kind: Deployment, fieldPath: spec.template.spec.securityContext}
  targets:
    - {select: {kind: Job}, options: {create: true}, fieldPaths: [spec.template.spec.securityContext]}
    - {select: {kind: CronJob}, options: {create: true}, fieldPaths: [spec.jobTemplate.spec.template.spec.securityContext]}
- source: {kind: Deployment, fieldPath: spec.template.spec.volumes}
  targets:
    - {select: {kind: Job}, options: {create: true}, fieldPaths: [spec.template.spec.volumes]}
    - {select: {kind: CronJob}, options: {create: true}, fieldPaths: [spec.jobTemplate.spec.template.spec.volumes]}
- source: {kind: Deployment, fieldPath: spec.template.spec.containers.0.image}
  targets:
    - {select: {kind: Job}, options: {create: true}, fieldPaths: [spec.template.spec.containers.0.image]}
    - {select: {kind: CronJob}, options: {create: true}, fieldPaths: [spec.jobTemplate.spec.template.spec.containers.0.image]}
- source: {kind: Deployment, fieldPath: spec.template.spec.containers.0.env}
  targets:
    - {select: {kind: Job}, options: {create: true}, fieldPaths: [spec.template.spec.containers.0.env]}
    - {select: {kind: CronJob}, options: {create: true}, fieldPaths: [spec.jobTemplate.spec.template.spec.containers.0.env]}
- source: {kind: Deployment, fieldPath: spec.template.spec.containers.0.envFrom}
  targets:
    - {select: {kind: Job}, options: {create: true}, fieldPaths: [spec.template.spec.containers.0.envFrom]}
    - {select: {kind: CronJob}, options: {create: true}, fieldPaths: [spec.jobTemplate.spec.template.spec.containers.0.envFrom]}
- source: {kind: Deployment, fieldPath: spec.template.spec.containers.0.volumeMounts}
  targets:
    - {select: {kind: Job}, options: {create: true}, fieldPaths: [spec.template.spec.containers.0.volumeMounts]}
    - {select: {kind: CronJob}, options: {create: true}, fieldPaths: [spec.jobTemplate.spec.template.spec.containers.0.volumeMounts]}
- source: {kind: Deployment, fieldPath: spec.template.spec.containers.0.resources}
  targets:
    - {select: {kind: Job}, options: {create: true}, fieldPaths: [spec.template.spec.containers.0.resources]}
    - {select: {kind: CronJob}, options: {create: true}, fieldPaths: [spec.jobTemplate.spec.template.spec.containers.0.resources]}
- source: {kind: Deployment, fieldPath: spec.template.spec.containers.0.securityContext}
  targets:
    - {select: {kind: Job}, options: {create: true}, fieldPaths: [spec.template.spec.containers.0.securityContext]}
    - {select: {kind: CronJob}, options: {create: true}, fieldPaths: [spec.jobTemplate.spec.template.spec.containers.0.securityContext]}
