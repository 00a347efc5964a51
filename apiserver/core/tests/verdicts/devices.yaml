- object:
    apiVersion: resource.k8s.io/v1
    kind: DeviceClass
    metadata: {name: verdicts}
    spec: {}
  cases: |
    update {metadata.generateName: Upper} => accepted
    create {spec.extendedResourceName: a.b/c} => accepted
    create {spec.extendedResourceName: kubernetes.io/c} => Invalid spec.extendedResourceName
    create {spec.config: [{opaque: {driver: "", parameters: 1}}]} => Invalid spec.config[0].opaque.parameters, Required spec.config[0].opaque.driver

- object:
    apiVersion: resource.k8s.io/v1
    kind: ResourceClaimTemplate
    metadata: {name: verdicts}
    spec: {spec: {}}
  cases: |
    update {metadata.generateName: Upper} => Invalid metadata.generateName
    create {spec.metadata: {labels: {a: b c}, name: a, uid: u}} => Forbidden spec.metadata.name, Forbidden spec.metadata.uID, Invalid spec.metadata.labels
    update {spec.metadata.name: a} => Forbidden spec.metadata.name, Invalid spec
    update {spec.metadata.labels: {a: b}} => Invalid spec

- object:
    apiVersion: resource.k8s.io/v1
    kind: ResourceClaim
    metadata: {name: verdicts}
    spec: {devices: {requests: [{name: r, exactly: {deviceClassName: c}}]}}
  paths: {r: spec.devices.requests.0.exactly, results: status.allocation.devices.results}
  cases: |
    update {metadata.generateName: Upper} => Invalid metadata.generateName
    create {r.tolerations: [{key: a}]} show r.tolerations => accepted [[{"key":"a","operator":"Equal"}]]
    create {r.tolerations: [{key: a b, operator: Exists, value: a, effect: Other}, {operator: Other}]} => Invalid spec.devices.requests[0].exactly.tolerations[0].key, Invalid spec.devices.requests[0].exactly.tolerations[0].value, NotSupported spec.devices.requests[0].exactly.tolerations[0].effect, NotSupported spec.devices.requests[0].exactly.tolerations[1].operator
    create {spec.devices.constraints: [{matchAttribute: a.b/c, distinctAttribute: a.b/c}]} => accepted
    create {spec.devices.constraints: [{matchAttribute: ""}, {}]} => Invalid spec.devices.constraints[0].matchAttribute, Required spec.devices.constraints[1]
    update {r.count: 2} => Invalid spec
    status {results: [{request: r, driver: a.b, pool: p, device: d, shareID: "1", bindingConditions: [a]}]} => Invalid status.allocation.devices.results[0].bindingFailureConditions, Invalid status.allocation.devices.results[0].shareID
    status {status.allocation.devices.config: [{opaque: {driver: a.b, parameters: {}}}]} => Required status.allocation.devices.config[0].source
    status {status.devices: [{driver: a.b, pool: p, device: d}]} => Invalid status.devices[0]
    status {results: [{request: r, driver: a.b, pool: p, device: d}], status.devices: [{driver: a.b, pool: p, device: d, data: 1, conditions: [{type: A}]}]} => Invalid status.devices[0].data, NotSupported status.devices[0].conditions[0].status, Required status.devices[0].conditions[0].lastTransitionTime, Required status.devices[0].conditions[0].reason
    status {results: [{request: r, driver: a.b, pool: p, device: d}], status.devices: [{driver: a.b, pool: p, device: d, networkData: {ips: [10.0.0.1/24, 10.0.0.1, "FD00::1/64"]}}]} => Invalid status.devices[0].networkData.ips[1], Invalid status.devices[0].networkData.ips[2]
    status {results: [{request: r, driver: a.b, pool: p, device: d}], status.devices: [{driver: a.b, pool: p, device: d}]} then status {status.allocation: null} show status => accepted [{}]

- object:
    apiVersion: resource.k8s.io/v1
    kind: ResourceSlice
    metadata: {name: verdicts}
    spec: {driver: a.b, allNodes: true, pool: {name: p, resourceSliceCount: 1}, devices: [{name: d}]}
  paths: {d: spec.devices.0}
  cases: |
    update {metadata.generateName: Upper} => accepted
    create {spec.driver: A.b} show warnings => accepted [["spec.driver: driver names should be lowercase; \"A.b\" contains uppercase characters"]]
    create {d.attributes: {a: {int: 1, ints: [1]}}, d.nodeAllocatableResourceMappings: {cpu: {}}} show d => accepted [{"attributes":{"a":{"int":1}},"name":"d"}]
    create {d.attributes: {a: {ints: [1]}}} => Invalid spec.devices[0].attributes[a]
    create {d.capacity: {a: {}}} show d.capacity => accepted [{"a":{"value":"0"}}]
    create {d.taints: [{key: a, value: b c}]} => Invalid spec.devices[0].taints[0].value, Required spec.devices[0].taints[0].effect
    create {d.consumesCounters: [{counterSet: ""}, {counterSet: a, counters: {A: {value: "1"}}}]} => Invalid spec.devices[0].consumesCounters[1].counters, Required spec.devices[0].consumesCounters[0].counterSet, Required spec.devices[0].consumesCounters[0].counters
    create {spec.devices: null, spec.sharedCounters: [{name: a}, {name: a, counters: {a: {value: "1"}}}]} => Duplicate spec.sharedCounters[1], Required spec.sharedCounters[0].counters
    create {d.bindingConditions: [a, a], d.bindingFailureConditions: [a]} => Duplicate spec.devices[0].bindingConditions[1], Invalid spec.devices[0].bindingFailureConditions[0]
    create {d.bindingFailureConditions: [a]} => Invalid spec.devices[0].bindingConditions
    create {d.capacity: {a: {value: "4", requestPolicy: {}}}} => Forbidden spec.devices[0].capacity[a].requestPolicy
    create {d.allowMultipleAllocations: true, d.capacity: {a: {value: "4", requestPolicy: {validValues: ["1"]}}}} => Required spec.devices[0].capacity[a].requestPolicy.default
    create {d.allowMultipleAllocations: true, d.capacity: {a: {value: "4", requestPolicy: {default: "3", validValues: ["5", "1", "1"]}}}} => Duplicate spec.devices[0].capacity[a].requestPolicy.validValues[2], Invalid spec.devices[0].capacity[a].requestPolicy.validValues, Invalid spec.devices[0].capacity[a].requestPolicy.validValues[0], Invalid spec.devices[0].capacity[a].requestPolicy.validValues[1]
    create {d.allowMultipleAllocations: true, d.capacity: {a: {value: "4", requestPolicy: {default: "2", validRange: {min: "1", max: "5", step: "2"}}}}} => Invalid spec.devices[0].capacity[a].requestPolicy.validRange.max, Invalid spec.devices[0].capacity[a].requestPolicy.validRange.step
    create {d.allowMultipleAllocations: true, d.capacity: {a: {value: "4", requestPolicy: {default: "3", validRange: {min: "1", step: "2"}}}}} => accepted
    update {spec.pool.name: q, spec.driver: a.c} => Invalid spec.driver, Invalid spec.pool.name
    update {spec.pool.generation: 2} show metadata.generation => accepted [2]
    create {d.attributes: {a: {int: 1}}} then update {d.attributes.a.ints: [1]} show metadata.generation, d.attributes => accepted [2,{"a":{"int":1}}]
