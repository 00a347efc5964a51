- object:
    apiVersion: apps/v1
    kind: Deployment
    metadata: {name: web}
    spec:
      selector: {matchLabels: {app: web}}
      template: &template {metadata: {labels: {app: web}}, spec: {containers: [{name: app, image: "web:1"}]}}
  paths: {pod: spec.template.spec, notes: spec.template.metadata.annotations}
  cases: |
    update {metadata.generateName: Upper} => accepted
    create {} show spec.strategy, spec.replicas, metadata.generation => accepted [{"rollingUpdate":{"maxSurge":"25%","maxUnavailable":"25%"},"type":"RollingUpdate"},1,1]
    create {spec.selector: null} => Invalid spec.template.metadata.labels, Required spec.selector
    create {spec.selector: {}} => Invalid spec.selector
    create {spec.selector.matchLabels.app: other} => Invalid spec.template.metadata.labels
    create {spec.selector.matchExpressions: [{key: a, operator: Near}], pod.restartPolicy: Never} => Invalid spec.selector, Invalid spec.selector.matchExpressions[0].operator
    create {spec.strategy.rollingUpdate: {maxSurge: 0, maxUnavailable: "0%"}} => Invalid spec.strategy.rollingUpdate.maxUnavailable
    create {spec.minReadySeconds: 600} => Invalid spec.progressDeadlineSeconds
    create {pod.activeDeadlineSeconds: 1, pod.restartPolicy: Never} => Forbidden spec.template.spec.activeDeadlineSeconds, NotSupported spec.template.spec.restartPolicy
    create {pod.runtimeClassName: "", pod.preemptionPolicy: ""} => Invalid spec.template.spec.runtimeClassName, Required spec.template.spec.preemptionPolicy
    create {pod.terminationGracePeriodSeconds: -1} show pod.terminationGracePeriodSeconds, warnings => accepted [-1,["spec.template.spec.terminationGracePeriodSeconds: must be >= 0; negative values are invalid and will be treated as 1"]]
    create {pod.containers.0.lifecycle.stopSignal: SIGINT} show pod.containers.0.lifecycle => accepted [null]
    create {pod.resources.limits: {cpu: 1}} show pod.resources => accepted [{"limits":{"cpu":"1"}}]
    create {notes: {container.apparmor.security.beta.kubernetes.io/app: unconfined}} show pod.containers.0.securityContext, warnings => accepted [null,["spec.template.metadata.annotations[container.apparmor.security.beta.kubernetes.io/app]: deprecated since v1.30; use the \"appArmorProfile\" field instead"]]
    create {notes: {container.apparmor.security.beta.kubernetes.io/app: unconfined}, pod.securityContext.appArmorProfile.type: RuntimeDefault} => Forbidden spec.template.spec.containers[0].securityContext.appArmorProfile.type
    update {spec.selector.matchLabels.more: x, spec.template.metadata.labels.more: x} => Invalid spec.selector
    update {pod.dnsConfig: {}} show metadata.generation => accepted [2]
    update {metadata.annotations: {a: b}} show metadata.generation => accepted [2]
    create {pod.imagePullSecrets: [{}]} then update {spec.replicas: 2} show warnings => accepted [["spec.template.spec.imagePullSecrets[0].name: invalid empty name \"\""]]
    create {pod.imagePullSecrets: [{}]} then update {metadata.labels: {a: b}} show warnings => accepted [[]]
    status {status: {replicas: 1, readyReplicas: 2, availableReplicas: 3, terminatingReplicas: -1}} => Invalid status.availableReplicas, Invalid status.readyReplicas, Invalid status.terminatingReplicas
    status {status.replicas: -1} => Invalid status.availableReplicas, Invalid status.readyReplicas, Invalid status.replicas, Invalid status.updatedReplicas
    status {status.collisionCount: 1} then status {status.collisionCount: null} => Invalid status.collisionCount
    create {pod.volumes: [{name: v}], pod.containers.0.env: [{name: F, valueFrom: {fileKeyRef: {volumeName: v, path: p, key: K}}}]} then update {pod.containers.0.env.0.valueFrom.fileKeyRef.optional: false} show metadata.generation => accepted [1]

- object:
    apiVersion: apps/v1
    kind: DaemonSet
    metadata: {name: web}
    spec: {selector: {matchLabels: {app: web}}, template: *template}
  paths: {pod: spec.template.spec, notes: metadata.annotations}
  cases: |
    update {metadata.generateName: Upper} => accepted
    create {} show notes, spec.updateStrategy => accepted [{"deprecated.daemonset.template.generation":"1"},{"rollingUpdate":{"maxSurge":0,"maxUnavailable":1},"type":"RollingUpdate"}]
    create {notes: {deprecated.daemonset.template.generation: "7"}} show notes => accepted [{"deprecated.daemonset.template.generation":"7"}]
    create {spec.selector: null} => Invalid spec.template.metadata.labels
    create {spec.selector.matchExpressions: [{key: a, operator: Near}], pod.restartPolicy: Never} => Invalid spec.selector.matchExpressions[0].operator, NotSupported spec.template.spec.restartPolicy
    create {spec.updateStrategy.rollingUpdate.maxSurge: 1} => Invalid spec.updateStrategy.rollingUpdate.maxSurge
    update {pod.containers.0.image: "web:2"} show notes, metadata.generation => accepted [{"deprecated.daemonset.template.generation":"2"},2]
    update {spec.minReadySeconds: 1, notes: null} show notes, metadata.generation => accepted [{"deprecated.daemonset.template.generation":"1"},2]
    status {status.numberReady: 1, notes: null} show notes => accepted [{"deprecated.daemonset.template.generation":"1"}]
    status {status.numberReady: -1} => Invalid status.numberReady

- object:
    apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: web}
    spec:
      selector: {matchLabels: {app: web}}
      template: *template
      volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
  paths: {pod: spec.template.spec, claim: spec.volumeClaimTemplates.0}
  cases: |
    update {metadata.generateName: Upper} => accepted
    create {} show spec.updateStrategy, claim.kind, claim.status => accepted [{"rollingUpdate":{"partition":0},"type":"RollingUpdate"},"PersistentVolumeClaim",{"phase":"Pending"}]
    create {spec.updateStrategy.type: RollingUpdate} show spec.updateStrategy => accepted [{"type":"RollingUpdate"}]
    create {spec.updateStrategy.rollingUpdate.maxUnavailable: 0} show spec.updateStrategy => accepted [{"rollingUpdate":{"partition":0},"type":"RollingUpdate"}]
    create {spec.updateStrategy: {type: OnDelete, rollingUpdate: {}}} => Invalid spec.updateStrategy.rollingUpdate
    create {spec.serviceName: a.b} => Invalid spec.serviceName
    create {spec.revisionHistoryLimit: -1} show warnings => accepted [["spec.revisionHistoryLimit: a negative value retains all historical revisions; a value >= 0 is recommended"]]
    create {pod.hostname: A, pod.subdomain: B} => accepted
    create {pod.volumes: [{name: V}]} => Invalid spec.template.spec.volumes[1].name
    create {pod.containers.0.volumeMounts: [{name: data, mountPath: /data}]} => accepted
    create {claim.metadata.name: Data} => Invalid spec.template.spec.volumes[0].name
    create {claim.metadata.labels: {a: "b c"}, claim.kind: Other, claim.status: {}} show claim.kind, claim.status => accepted ["PersistentVolumeClaim",{"phase":"Pending"}]
    create {claim.spec.accessModes: null} => Required spec.volumeClaimTemplates[0].spec.accessModes
    create {claim.spec.resources.requests.storage: 100m} show warnings => accepted [["spec.volumeClaimTemplates[0].resources.requests[storage]: fractional byte value \"100m\" is invalid, must be an integer"]]
    update {spec.serviceName: a.b} => Forbidden spec
    update {claim.spec.accessModes: null} => Forbidden spec
    update {spec.ordinals.start: 1, spec.replicas: 3} show metadata.generation => accepted [2]
    status {status.replicas: -1} => Invalid status.availableReplicas, Invalid status.currentReplicas, Invalid status.readyReplicas, Invalid status.replicas, Invalid status.updatedReplicas
    status {status: {replicas: 1, currentReplicas: 2}} => Invalid status.currentReplicas

- object:
    apiVersion: apps/v1
    kind: ReplicaSet
    metadata: {name: web}
    spec: {selector: {matchLabels: {app: web}}, template: *template}
  cases: |
    update {metadata.generateName: Upper} => accepted
    create {spec.replicas: -1, spec.template: null} => Invalid spec.replicas, Invalid spec.template.metadata.labels, Required spec.template.spec.containers
    create {spec.template.spec.containers.0.lifecycle.stopSignal: SIGINT} show spec.template.spec.containers.0.lifecycle => accepted [null]
    status {status: {replicas: 1, fullyLabeledReplicas: 2}} => Invalid status.fullyLabeledReplicas

- object: {apiVersion: v1, kind: ReplicationController, metadata: {name: web}, spec: {template: *template}}
  cases: |
    update {metadata.generateName: Upper} => accepted
    create {} show metadata.labels, spec.selector, spec.replicas => accepted [{"app":"web"},{"app":"web"},1]
    create {spec.template: null, spec.selector: {app: web}} => Required spec.template
    create {spec.template.metadata: null} => Required spec.selector
    update {spec.selector.app: other} => Invalid spec.template.metadata.labels
    update {spec.template.spec.terminationGracePeriodSeconds: -1} show warnings => accepted [[]]

- object: {apiVersion: v1, kind: PodTemplate, metadata: {name: web}, template: *template}
  cases: |
    update {metadata.generateName: Upper} => accepted
    create {template.spec.ephemeralContainers: [{name: e, image: e}]} => Forbidden template.spec.ephemeralContainers
    update {template.spec.restartPolicy: Never} show metadata.generation => accepted [2]

- object: {apiVersion: apps/v1, kind: ControllerRevision, metadata: {name: web}, revision: 1, data: {a: 1}}
  cases: |
    update {metadata.generateName: Upper} => Invalid metadata.generateName
    create {data: null, revision: -1} => Invalid revision, Required data
    create {data: [1]} => Required data
    update {data: null} => Invalid data
    update {revision: 2} => accepted

- object:
    apiVersion: batch/v1
    kind: Job
    metadata: {name: work}
    spec:
      template: &job-template {spec: {restartPolicy: Never, containers: [{name: app, image: "work:1"}]}}
  paths: {pod: spec.template.spec, rules: spec.podFailurePolicy.rules}
  cases: |
    update {metadata.generateName: Upper} => Invalid metadata.generateName
    create {} show metadata.labels.job-name, spec.completions, spec.podReplacementPolicy => accepted ["work",1,"TerminatingOrFailed"]
    create {spec.template.metadata.labels: {a: b}} show metadata.labels.job-name, metadata.labels.a => accepted ["work","b"]
    create {spec.template.metadata.labels: {a: b}, metadata.labels: {a: b}} show metadata.labels => accepted [{"a":"b"}]
    create {spec.template.metadata.labels: {job-name: other}} => Invalid spec.template.metadata.labels[job-name]
    create {spec.selector.matchLabels: {a: b}} => Invalid spec.selector, Invalid spec.template.metadata.labels
    create {spec.manualSelector: true} => Invalid spec.template.metadata.labels, Required spec.selector
    create {spec.completionMode: "", spec.podReplacementPolicy: ""} => NotSupported spec.completionMode, NotSupported spec.podReplacementPolicy
    create {spec.completionMode: Other, spec.backoffLimitPerIndex: 1} => NotSupported spec.completionMode
    create {spec.managedBy: ""} => Required spec.managedBy
    create {spec.managedBy: "example.com/a b"} => Invalid spec.managedBy
    create {spec.managedBy: example.com/aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa} => TooLong spec.managedBy
    create {rules: [{action: Ignore, onExitCodes: {operator: In, values: [2, 1, 2]}}]} => Duplicate spec.podFailurePolicy.rules[0].onExitCodes.values[2], Invalid spec.podFailurePolicy.rules[0].onExitCodes.values
    create {rules: [{action: FailIndex}]} => Invalid spec.podFailurePolicy.rules[0], Invalid spec.podFailurePolicy.rules[0].action
    create {rules: [{action: Ignore, onPodConditions: [{type: DisruptionTarget}]}]} show rules, spec.podReplacementPolicy => accepted [[{"action":"Ignore","onPodConditions":[{"status":"True","type":"DisruptionTarget"}]}],"Failed"]
    update {spec.completions: 2} => Invalid spec.completions
    update {pod.dnsConfig: {}} => Invalid spec.template
    update {metadata.labels: null} show metadata.labels.job-name => accepted ["work"]
    create {spec.suspend: true} then update {pod.nodeSelector: {a: b}, pod.affinity: {}, pod.containers.0.resources.limits: {cpu: 1}} => accepted
    create {spec.suspend: true} then update {pod.containers.0.image: other} => Invalid spec.template.spec
    create {spec.suspend: true} then update {spec.template.metadata.labels.job-name: other} => Invalid spec.template.metadata.labels[job-name]
    create {spec.suspend: true, pod.affinity.nodeAffinity: {}} then update {pod.affinity: null} => accepted
    status {status: {active: 1, ready: 2}} => Invalid status.ready
    status {status: {failed: 1, succeeded: 1}} then status {status: {}} => Invalid status.failed, Invalid status.succeeded
    status {status: {completedIndexes: "0", failedIndexes: ""}} => Invalid status.completedIndexes, Invalid status.failedIndexes
    status {status.completionTime: "2026-01-01T00:00:00Z"} => Invalid status.completionTime
    status {status.conditions: [{type: Complete, status: "True"}]} => Invalid status.conditions, Required status.completionTime, Required status.startTime
    status {status: {conditions: [{type: Failed, status: "True"}], active: 1, terminating: 1, uncountedTerminatedPods: {failed: [a]}}} => Invalid status.active, Invalid status.conditions, Invalid status.terminating, Invalid status.uncountedTerminatedPods, Required status.startTime
    status {status: {conditions: [{type: FailureTarget, status: "True"}, {type: Failed, status: "True"}], startTime: "2026-01-01T00:00:00Z"}} => accepted
    status {status: {conditions: [{type: SuccessCriteriaMet, status: "True"}, {type: Complete, status: "True"}], startTime: "2026-01-01T00:00:00Z", completionTime: "2026-01-01T00:00:00Z"}} => accepted
    status {status: {conditions: [{type: SuccessCriteriaMet, status: "True"}, {type: Complete, status: "True"}], startTime: "2026-01-01T00:00:01Z", completionTime: "2026-01-01T00:00:00Z"}} => Invalid status.completionTime
    status {status: {conditions: [{type: SuccessCriteriaMet, status: "True"}, {type: Complete, status: "True"}], startTime: "2026-01-01T00:00:00Z", completionTime: "2026-01-01T00:00:00Z"}} then status {status.completionTime: "2026-01-02T00:00:00Z"} => Invalid status.completionTime
    status {status.conditions: [{type: SuccessCriteriaMet, status: "True"}, {type: FailureTarget, status: "True"}]} => Invalid status.conditions
    status {status.conditions: [{type: FailureTarget, status: "True"}]} then status {status.conditions: null} => Invalid status.conditions
    status {status.startTime: "2026-01-01T00:00:00Z"} then status {status.startTime: null} => Invalid status.startTime
    create {spec.suspend: true} then status {status.startTime: "2026-01-01T00:00:00Z"} then status {status.startTime: null} => accepted
    status {status: {startTime: "2026-01-01T00:00:00Z", conditions: [{type: Suspended, status: "True"}]}} then status {status.startTime: "2026-01-02T00:00:00Z", status.conditions.0.status: "False"} => accepted
    create {metadata.name: xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx} => Invalid spec.template.labels
    create {metadata.name: xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx, spec.template.metadata.labels: {a: b}} => Invalid metadata.labels, Invalid spec.template.labels
    create {spec.manualSelector: true, spec.selector: {matchLabels: {a: b}}, spec.template.metadata.labels: {a: b}} then update {spec.manualSelector: false} => Invalid spec.selector, Required spec.template.metadata.labels[controller-uid], Required spec.template.metadata.labels[job-name]

- object:
    apiVersion: batch/v1
    kind: Job
    metadata: {name: indexed}
    spec: {completionMode: Indexed, completions: 5, parallelism: 5, backoffLimitPerIndex: 1, template: *job-template}
  paths: {rules: spec.successPolicy.rules}
  cases: |
    create {} show spec.backoffLimit => accepted [2147483647]
    create {rules: [{succeededIndexes: 3-3}]} => Invalid spec.successPolicy.rules[0].succeededIndexes
    create {rules: [{succeededIndexes: "0,2-4", succeededCount: 4}]} => accepted
    create {rules: [{succeededIndexes: "5", succeededCount: 1}]} => Invalid spec.successPolicy.rules[0].succeededCount, Invalid spec.successPolicy.rules[0].succeededIndexes
    create {rules: [{succeededCount: 6}, {}]} => Invalid spec.successPolicy.rules[0].succeededCount, Required spec.successPolicy.rules[1]
    create {spec.completions: null, spec.parallelism: 100001} => Invalid spec.parallelism, Required spec.completions
    create {spec.completions: 100001, spec.parallelism: 10001} => Invalid spec.parallelism, Required spec.maxFailedIndexes
    create {spec.completions: 100001, spec.parallelism: 10001, spec.backoffLimitPerIndex: null} show warnings => accepted [["spec: In Indexed Jobs with a number of completions higher than 10^5 and a parallelism higher than 10^4, Kubernetes might not be able to track completedIndexes when a big number of indexes fail"]]
    create {spec.maxFailedIndexes: 6} => Invalid spec.maxFailedIndexes
    update {spec.completions: 3} => Invalid spec.completions
    update {spec.completions: 3, spec.parallelism: 3} => accepted
    status {status: {completedIndexes: "0,2-3", failedIndexes: "1,4"}} => accepted
    status {status: {completedIndexes: "0,2-3", failedIndexes: "1,3"}} => Invalid status.failedIndexes
    status {status: {completedIndexes: "2,1", failedIndexes: "5"}} => Invalid status.completedIndexes, Invalid status.failedIndexes
    status {status.succeeded: 2} then status {status.succeeded: 1} => accepted
    status {status.completedIndexes: "4"} then update {spec.completions: 3, spec.parallelism: 3} then status {status.active: 1} => accepted

- object:
    apiVersion: batch/v1
    kind: CronJob
    metadata: {name: nightly}
    spec: {schedule: "0 3 * * *", jobTemplate: {spec: {template: *job-template}}}
  paths: {job: spec.jobTemplate.spec}
  cases: |
    update {metadata.generateName: Upper} => accepted
    create {spec.timeZone: Asia/Kathmandu} => accepted
    create {spec.timeZone: Asia/Katmandoo} => Invalid spec.timeZone
    create {spec.timeZone: europe/athens} => Invalid spec.timeZone
    create {spec.timeZone: ""} => Invalid spec.timeZone
    create {spec.schedule: "TZ=UTC 0 3 * * *"} => Invalid spec.schedule
    create {job.podFailurePolicy.rules: [{action: Ignore, onPodConditions: [{type: DisruptionTarget}]}]} show job.podFailurePolicy, job.completions => accepted [{"rules":[{"action":"Ignore","onPodConditions":[{"status":"True","type":"DisruptionTarget"}]}]},null]
    create {job.selector: {}, job.manualSelector: true} => Invalid spec.jobTemplate.spec.selector, NotSupported spec.jobTemplate.spec.manualSelector
    update {spec.timeZone: Nowhere} => Invalid spec.timeZone

- object:
    apiVersion: autoscaling/v2
    kind: HorizontalPodAutoscaler
    metadata: {name: web}
    spec: {maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}
  paths: {target: spec.scaleTargetRef, metrics: spec.metrics}
  cases: |
    update {metadata.generateName: Upper} => accepted
    create {} show metrics, spec.minReplicas => accepted [[{"resource":{"name":"cpu","target":{"averageUtilization":80,"type":"Utilization"}},"type":"Resource"}],1]
    create {spec.maxReplicas: 0} => Invalid spec.maxReplicas, Required spec.maxReplicas
    create {spec.minReplicas: 0} => Forbidden spec.metrics, Invalid spec.minReplicas
    create {target.apiVersion: null} => Invalid spec.scaleTargetRef.apiVersion
    create {target.apiVersion: a/b/c} => Invalid spec.scaleTargetRef.apiVersion
    create {target.apiVersion: v1, target.kind: ReplicationController} => accepted
    create {metrics: [{}]} => NotSupported spec.metrics[0].type, Required spec.metrics[0].type
    create {metrics: [{type: Pods, resource: {name: cpu, target: {}}}]} => Invalid spec.metrics[0].resource.target.type, Required spec.metrics[0].pods, Required spec.metrics[0].resource.target.averageUtilization, Required spec.metrics[0].resource.target.type
    create {metrics: [{type: Pods, pods: {}, external: {metric: {name: m}, target: {type: Value, value: 1}}}]} => Forbidden spec.metrics[0].external
    create {metrics: [{type: Pods, pods: {metric: {name: m, selector: {matchLabels: {"a b": "c d"}}}, target: {type: AverageValue, averageValue: 1}}}]} => accepted
    create {metrics: [{type: ContainerResource, containerResource: {name: pods, container: C, target: {type: Utilization, averageUtilization: 1}}}]} => Invalid spec.metrics[0].containerResource.container, Invalid spec.metrics[0].containerResource.name
    create {metrics: [{type: Object, object: {describedObject: {kind: Service, name: s}, metric: {name: m}, target: {type: Value, value: 1}}}]} => accepted
    create {spec.behavior: {}} show spec.behavior => accepted [{"scaleDown":{"policies":[{"periodSeconds":15,"type":"Percent","value":100}],"selectPolicy":"Max"},"scaleUp":{"policies":[{"periodSeconds":15,"type":"Pods","value":4},{"periodSeconds":15,"type":"Percent","value":100}],"selectPolicy":"Max","stabilizationWindowSeconds":0}}]
    create {spec.behavior.scaleUp: {tolerance: -1, selectPolicy: ""}} => Invalid spec.behavior.scaleUp.tolerance, NotSupported spec.behavior.scaleUp.selectPolicy
    update {target.apiVersion: v1} => Invalid spec.scaleTargetRef.apiVersion
    status {status: {desiredReplicas: -1, currentReplicas: -1}} => Invalid status.currentReplicas, Invalid status.desiredReplicas
    create {spec.behavior: {scaleDown: {policies: []}}} => Required spec.behavior.scaleDown.policies

- object:
    apiVersion: autoscaling/v1
    kind: HorizontalPodAutoscaler
    metadata: {name: old}
    spec: {maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}
  paths: {notes: metadata.annotations}
  cases: |
    update {metadata.generateName: Upper} => accepted
    create {} show spec.targetCPUUtilizationPercentage => accepted [80]
    create {spec.targetCPUUtilizationPercentage: 0} => Invalid spec.metrics[0].resource.target.averageUtilization
    create {notes: {autoscaling.alpha.kubernetes.io/metrics: '[{"type":"Pods","pods":{"targetAverageValue":"1000m","metricName":"m"}}]'}} show notes, spec.targetCPUUtilizationPercentage => accepted [{"autoscaling.alpha.kubernetes.io/metrics":"[{\"type\":\"Pods\",\"pods\":{\"metricName\":\"m\",\"targetAverageValue\":\"1\"}}]"},null]
    create {notes: {autoscaling.alpha.kubernetes.io/metrics: '[{"type":"Object","object":{"target":{"name":"s","kind":"K"},"metricName":"m","averageValue":"1"}}]'}} show notes => accepted [{"autoscaling.alpha.kubernetes.io/metrics":"[{\"type\":\"Object\",\"object\":{\"target\":{\"kind\":\"K\",\"name\":\"s\"},\"metricName\":\"m\",\"targetValue\":\"0\",\"averageValue\":\"1\"}}]"}]
    create {notes: {autoscaling.alpha.kubernetes.io/metrics: '[{"type":"Resource","resource":{"name":"memory"}}]'}} => Required spec.metrics[0].resource.target.averageUtilization
    create {notes: {autoscaling.alpha.kubernetes.io/metrics: "{", a: b}} show notes => accepted [{"a":"b"}]
    create {notes: {autoscaling.alpha.kubernetes.io/conditions: '[{"type":"AbleToScale","status":"True"}]'}} show notes => accepted [null]
    status {status.currentCPUUtilizationPercentage: 5} show notes => accepted [{"autoscaling.alpha.kubernetes.io/current-metrics":"[{\"type\":\"Resource\",\"resource\":{\"name\":\"cpu\",\"currentAverageUtilization\":5,\"currentAverageValue\":\"0\"}}]"}]

- object:
    apiVersion: policy/v1
    kind: PodDisruptionBudget
    metadata: {name: web}
    spec: {minAvailable: 1, selector: {matchLabels: {app: web}}}
  cases: |
    update {metadata.generateName: Upper} => accepted
    create {metadata.name: "Web_1:a", metadata.finalizers: [keep]} => accepted
    create {spec.maxUnavailable: "101%"} => Invalid spec, Invalid spec.maxUnavailable
    create {spec.unhealthyPodEvictionPolicy: ""} => NotSupported spec.unhealthyPodEvictionPolicy
    update {spec.selector: {}} show metadata.generation => accepted [2]
    status {status.conditions: [{type: DisruptionAllowed, status: Maybe}], status.expectedPods: -1} => Invalid status.expectedPods, NotSupported status.conditions[0].status, Required status.conditions[0].lastTransitionTime, Required status.conditions[0].reason
