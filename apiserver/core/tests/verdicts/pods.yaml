- object:
    apiVersion: v1
    kind: Pod
    metadata: {name: web, labels: {app: web}}
    spec: {automountServiceAccountToken: false, containers: [{name: app, image: "web:1"}]}
  paths: {c: spec.containers.0}
  cases: |
    create {c.name: C}
    update {c.image: j} show metadata.generation, warnings
