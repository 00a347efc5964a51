# CRDs, custom resources, APIServices, webhook configurations and admission policies.
- object:
    apiVersion: apiextensions.k8s.io/v1
    kind: CustomResourceDefinition
    metadata: {name: toys.verdicts.example}
    spec:
      group: verdicts.example
      scope: Namespaced
      names: {plural: toys, kind: Toy}
      versions:
      - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, properties: {a: {type: string}}}}}
  paths: {v: spec.versions.0, s: spec.versions.0.schema.openAPIV3Schema, p: spec.versions.0.schema.openAPIV3Schema.properties}
  cases: |
    create {} show spec.names, spec.conversion, status.storedVersions => accepted [{"kind":"Toy","listKind":"ToyList","plural":"toys","singular":"toy"},{"strategy":"None"},["v1"]]
    create {metadata.name: x} => Invalid metadata.name
    create {spec.scope: Everywhere} => NotSupported spec.scope
    create {spec.names.kind: To_y} => Invalid spec.names.kind, Invalid spec.names.listKind, Invalid spec.names.singular
    create {spec.preserveUnknownFields: true} => Invalid spec.preserveUnknownFields
    create {metadata.name: toys.k8s.io, spec.group: k8s.io, metadata.annotations: {api-approved.kubernetes.io: soon}} => Invalid metadata.annotations[api-approved.kubernetes.io]
    create {v.storage: false} => Invalid spec.versions, Invalid status.storedVersions
    create {v.name: V1} => Invalid spec.version, Invalid spec.versions[0].name
    create {v.schema: null} => Required spec.versions[0].schema.openAPIV3Schema
    create {v.deprecationWarning: old} => Invalid spec.versions[0].deprecationWarning
    create {v.subresources: {scale: {specReplicasPath: .replicas, statusReplicasPath: status.n}}} => Invalid spec.subresources.scale.specReplicasPath, Invalid spec.subresources.scale.statusReplicasPath
    create {v.subresources: {status: {}}, s.minProperties: 1} => Invalid spec.validation.openAPIV3Schema
    create {v.additionalPrinterColumns: [{name: A, type: string, format: long, jsonPath: a}]} => Invalid spec.additionalPrinterColumns[0].JSONPath, Invalid spec.additionalPrinterColumns[0].format
    create {v.selectableFields: [{jsonPath: .a}]} => accepted
    create {v.selectableFields: [{jsonPath: .a}, {jsonPath: .a}, {jsonPath: .b}]} => Duplicate spec.selectableFields[1].jsonPath, Invalid spec.selectableFields[2].jsonPath
    create {spec.conversion: {strategy: Webhook}} => Required spec.conversion.conversionReviewVersions, Required spec.conversion.webhookClientConfig
    create {spec.conversion: {strategy: Webhook, webhook: {conversionReviewVersions: [v2], clientConfig: {url: "http://a"}}}} => Invalid spec.conversion.conversionReviewVersions, Invalid spec.conversion.webhookClientConfig.url
    # Structure and keywords.
    create {s.type: null} => Required spec.validation.openAPIV3Schema.type
    create {s.nullable: true} => Forbidden spec.validation.openAPIV3Schema.nullable
    create {p.metadata: {type: object, required: [name]}} => Forbidden spec.validation.openAPIV3Schema.properties[metadata]
    create {p.metadata: {type: object, properties: {name: {type: string, default: a}}}} => Forbidden spec.validation.openAPIV3Schema.properties[metadata].properties[name].default
    create {p.kind: {type: integer}} => Invalid spec.validation.openAPIV3Schema.properties[kind].type
    create {p.a: {type: array}} => Required spec.validation.openAPIV3Schema.properties[a].items
    create {p.a: {type: array, items: {}}} => Required spec.validation.openAPIV3Schema.properties[a].items.type
    create {p.a: {type: array, items: [{type: string}]}} => Forbidden spec.validation.openAPIV3Schema.properties[a].items
    create {p.a: {type: array, items: {type: string, nullable: false, unknown: 1}}} show p.a => accepted [{"items":{"type":"string"},"type":"array"}]
    create {p.a.items: []} => accepted
    create {p.a.$ref: b} => Forbidden spec.validation.openAPIV3Schema.properties[a].$ref
    create {p.a.$schema: b} => Invalid spec.validation.openAPIV3Schema
    create {p.a.pattern: '^[\w-.]{1,253}$'} => accepted
    create {p.a.pattern: '^(?!a)'} => Invalid spec.validation.openAPIV3Schema.properties[a].pattern
    create {p.a.format: colour} show warnings => accepted [["unrecognized format \"colour\""]]
    create {p.a.x-kubernetes-int-or-string: true} => accepted
    create {p.a.x-kubernetes-preserve-unknown-fields: false} => Invalid spec.validation.openAPIV3Schema.properties[a].x-kubernetes-preserve-unknown-fields
    create {p.a.x-kubernetes-map-type: atomic} => Invalid spec.validation.openAPIV3Schema.properties[a].type
    create {p.a: {type: object, x-kubernetes-embedded-resource: true}} => Required spec.validation.openAPIV3Schema.properties[a].properties
    create {p.a: {x-kubernetes-int-or-string: true, anyOf: [{type: integer}, {type: string}]}} => accepted
    create {s.allOf: [{properties: {a: {minLength: 1}}, required: [a]}]} => accepted
    create {s.allOf: [{x-kubernetes-validations: [{rule: "true"}]}]} => Forbidden spec.validation.openAPIV3Schema.allOf[0].x-kubernetes-validations
    create {s.allOf: [{anyOf: [{properties: {a: {type: string}}}]}]} => Forbidden spec.validation.openAPIV3Schema.allOf[0].anyOf[0].properties[a].type
    create {s.allOf: [{properties: {b: {minLength: 1}}}]} => Required spec.validation.openAPIV3Schema.properties[b]
    create {p.a: {type: array, x-kubernetes-list-type: set, items: {type: object}}} => Invalid spec.validation.openAPIV3Schema.properties[a].items.x-kubernetes-map-type
    create {p.a: {type: array, x-kubernetes-list-type: set, items: {type: string, nullable: true}}} => Forbidden spec.validation.openAPIV3Schema.properties[a].items.nullable
    create {p.a: {type: array, x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [k], items: {type: object, properties: {k: {type: string}}}}} => Required spec.validation.openAPIV3Schema.properties[a].items.properties[k].default
    create {p.a: {type: array, x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [k], items: {type: object}}} => Invalid spec.validation.openAPIV3Schema.properties[a].x-kubernetes-list-map-keys
    create {p.a: {type: array, items: {type: 1}}} => 400
    create {p.a: {type: array, items: {type: object, properties: {b: {type: array, items: {required: [1]}}}}}} => 400
    create {p.a: {type: array, items: [1]}} => 400
    create {p.a: {type: object, additionalProperties: []}} => 400
    update {p.a.additionalItems: text} => 400
    create {p.a.additionalItems: {}} => Forbidden spec.validation.openAPIV3Schema.properties[a].additionalItems
    create {p.a.dependencies: {}} => Forbidden spec.validation.openAPIV3Schema.properties[a].dependencies
    create {p.a: {x-kubernetes-int-or-string: true, anyOf: [{type: integer, example: 1}, {type: string, externalDocs: {url: a}}]}} => Forbidden spec.validation.openAPIV3Schema.properties[a].anyOf[0].type, Forbidden spec.validation.openAPIV3Schema.properties[a].anyOf[1].type
    create {p.a: {x-kubernetes-int-or-string: true, anyOf: [{type: integer, $ref: ""}, {type: string}]}} => Forbidden spec.validation.openAPIV3Schema.properties[a].anyOf[0].$ref
    create {p.a: {x-kubernetes-int-or-string: true, anyOf: [{type: integer, minimum: 1}, {type: string}]}} => Forbidden spec.validation.openAPIV3Schema.properties[a].anyOf[0].type, Forbidden spec.validation.openAPIV3Schema.properties[a].anyOf[1].type
    create {p.metadata: {type: object, example: {name: a}}} => Forbidden spec.validation.openAPIV3Schema.properties[metadata]
    # Defaults.
    create {p.a: {type: INTEGER, default: 1}} => NotSupported spec.validation.openAPIV3Schema.properties[a].type, TypeInvalid spec.validation.openAPIV3Schema.properties[a].default
    create {p.a.default: 1} => TypeInvalid spec.validation.openAPIV3Schema.properties[a].default
    create {p.a.default: a, p.a.minLength: 2} => Invalid spec.validation.openAPIV3Schema.properties[a].default
    create {p.a: {type: object, default: {unknown: 1}}} => Invalid spec.validation.openAPIV3Schema.properties[a].default
    create {p.a: {type: object, default: {unknown: 1}, x-kubernetes-preserve-unknown-fields: true}} => accepted
    create {p.a: {type: object, default: {}, required: [b], properties: {b: {type: string, default: c}}}} => Required spec.validation.openAPIV3Schema.properties[a].default.b
    create {p.a: {type: object, additionalProperties: {type: string, default: 1}}} => accepted
    create {p.a.default: b, p.a.x-kubernetes-validations: [{rule: "self == 'a'"}]} => Invalid spec.validation.openAPIV3Schema.properties[a].default
    create {p.a.default: b, p.a.x-kubernetes-validations: [{rule: self != oldSelf}]} => Invalid spec.validation.openAPIV3Schema.properties[a].default
    # Rules.
    create {p.a.x-kubernetes-validations: [{rule: self.b}, {rule: self}, {rule: "true", messageExpression: "1"}]} => Invalid spec.validation.openAPIV3Schema.properties[a].x-kubernetes-validations[0].rule, Invalid spec.validation.openAPIV3Schema.properties[a].x-kubernetes-validations[1].rule, Invalid spec.validation.openAPIV3Schema.properties[a].x-kubernetes-validations[2].messageExpression
    create {p.a.x-kubernetes-validations: [{rule: "true", optionalOldSelf: true}]} => Invalid spec.validation.openAPIV3Schema.properties[a].x-kubernetes-validations[0].optionalOldSelf
    create {p.a.x-kubernetes-validations: [{rule: "true", reason: Other}]} => NotSupported spec.validation.openAPIV3Schema.properties[a].x-kubernetes-validations[0].reason
    create {p.a.x-kubernetes-validations: [{rule: "true", messageExpression: oldSelf}]} => accepted
    create {s.x-kubernetes-validations: [{rule: "true", fieldPath: "['a']"}, {rule: "true", fieldPath: .b}, {rule: "true", fieldPath: ä}]} => Invalid spec.validation.openAPIV3Schema.x-kubernetes-validations[1].fieldPath, Invalid spec.validation.openAPIV3Schema.x-kubernetes-validations[2].fieldPath
    create {p.a: {type: array, maxItems: 9, items: {type: integer, x-kubernetes-validations: [{rule: self == oldSelf}]}}} => Invalid spec.validation.openAPIV3Schema.properties[a].items.x-kubernetes-validations[0].rule
    create {p.a: {x-kubernetes-int-or-string: true, x-kubernetes-validations: [{rule: "type(self) == int ? self > 0 : self.endsWith('%')"}]}} => accepted
    create {p.a: {type: array, items: {type: string, x-kubernetes-validations: [{rule: "self.contains('abc')"}]}}} => Forbidden spec.validation.openAPIV3Schema, Forbidden spec.validation.openAPIV3Schema.properties[a].items.x-kubernetes-validations[0].rule
    create {p.a: {type: array, items: {type: string, maxLength: 9, x-kubernetes-validations: [{rule: "self.contains('abc')"}]}}} => accepted
    create {p.a: {type: array, items: {type: string}, x-kubernetes-validations: [{rule: "self.all(x, self.exists(y, x < y))"}]}} => Forbidden spec.validation.openAPIV3Schema, Forbidden spec.validation.openAPIV3Schema.properties[a].x-kubernetes-validations[0].rule
    create {p.a: {type: array, maxItems: 99, items: {type: string}}, s.x-kubernetes-validations: [{rule: "self.a.map(x, x).all(x, x.contains('a'))"}]} => accepted
    create {p.a.x-kubernetes-validations: [{rule: "true", messageExpression: "'is ' + string(size(self))"}]} => Forbidden spec.validation.openAPIV3Schema, Forbidden spec.validation.openAPIV3Schema.properties[a].x-kubernetes-validations[0].messageExpression
- definition:
    apiVersion: apiextensions.k8s.io/v1
    kind: CustomResourceDefinition
    metadata: {name: games.verdicts.example}
    spec:
      group: verdicts.example
      scope: Namespaced
      names: {plural: games, kind: Game}
      versions:
      - name: v1
        served: true
        storage: true
        schema:
          openAPIV3Schema:
            type: object
            properties:
              word: {type: string, pattern: '^[\w.-]{1,253}$'}
              count: {type: integer}
              tenths: {type: number, multipleOf: 0.1}
              even: {type: integer, multipleOf: 2}
              share: {type: number, minimum: 0.5}
              pause: {type: string, format: duration, x-kubernetes-validations: [{rule: "self > duration('23h')"}]}
              day: {type: string, format: date, x-kubernetes-validations: [{rule: self.getFullYear() > 2000}]}
              rising: {type: integer, x-kubernetes-validations: [{rule: self > oldSelf}]}
              first: {type: string, x-kubernetes-validations: [{rule: "oldSelf.orValue('a') == self", optionalOldSelf: true}]}
              maybe: {type: object, properties: {a: {type: string, nullable: true}}, x-kubernetes-validations: [{rule: has(self.a)}]}
              tags:
                type: object
                additionalProperties: {type: string}
                x-kubernetes-validations: [{rule: "!('a.b' in self)", fieldPath: "['a.b']"}]
              inner: {type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true}
              host: {type: string, format: hostname}
              mail: {type: string, format: email}
              ip: {type: string, format: ipv4}
              mac: {type: string, format: mac}
              isbn: {type: string, format: isbn}
              card: {type: string, format: creditcard}
              id: {type: string, format: uuid4}
              colour: {type: string, format: rgbcolor}
  object: {apiVersion: verdicts.example/v1, kind: Game, metadata: {name: a}}
  cases: |
    create {word: a-b.c} => accepted
    create {word: ä} => Invalid word
    create {count: 1.0} show count => accepted [1]
    create {count: 1.5} => Invalid <nil>, TypeInvalid count
    create {tenths: 123456789.1} => accepted
    create {tenths: 0.15} => Invalid tenths
    create {tenths: 1.0e+30} => Invalid tenths
    create {even: 9007199254740993} => Invalid even
    create {share: 0} => accepted
    create {share: 0.4} => Invalid share
    create {metadata.name: ""} => Invalid <nil>, Required metadata.name
    create {inner: {apiVersion: 1, kind: Pod}} => 400
    create {inner: {apiVersion: v1, kind: null}} => 400
    create {inner: {apiVersion: v1, kind: Pod, metadata: {managedFields: [{operation: Update}, {fieldsType: other}]}}} => Invalid inner.metadata.managedFields[1].fieldsType, Invalid inner.metadata.managedFields[1].operation
    create {pause: 1d, day: "9999-12-31"} => accepted
    create {pause: 22 hours} => Invalid pause
    create {rising: 1} then update {rising: 2} => accepted
    create {rising: 1} then update {word: a} => Invalid rising
    create {first: b} => Invalid first
    create {maybe: {a: null}} => Invalid maybe
    create {tags: {a.b: c}} => Invalid tags.[a.b]
    create {inner: {apiVersion: v1, kind: Pod, metadata: {name: "A:b"}}} => accepted
    create {inner: {apiVersion: v1, kind: Pod, metadata: {name: a/b, namespace: A, labels: {"a b": c}}}} => Invalid inner.metadata.labels, Invalid inner.metadata.name, Invalid inner.metadata.namespace
    create {host: ä-1.example, mail: "Ann <a@b.c>", ip: 010.0.0.1, mac: 0000.5e00.5301, colour: "rgb(0, 10,255)"} => accepted
    create {isbn: 978-0321751041, card: 4111 1111 1111 1111, id: 123e4567-e89b-42d3-a456-426614174000} => accepted
    create {isbn: "0321751043"} => accepted
    create {host: a.b1, mail: a@b@c, ip: 1.2.3, mac: "00:00", colour: "rgb(0,0,256)"} => Invalid <nil>, TypeInvalid colour, TypeInvalid host, TypeInvalid ip, TypeInvalid mac, TypeInvalid mail
    create {isbn: 978-0321751042, card: 4111 1111 1111 1112, id: 123e4567-e89b-42d3-7456-426614174000} => Invalid <nil>, TypeInvalid card, TypeInvalid id, TypeInvalid isbn
- object:
    apiVersion: admissionregistration.k8s.io/v1
    kind: ValidatingWebhookConfiguration
    metadata: {name: verdicts}
    webhooks:
    - name: a.verdicts.example
      admissionReviewVersions: [v1]
      sideEffects: None
      clientConfig: {service: {namespace: a, name: b}}
      rules: [{operations: [CREATE], apiGroups: [none.example], apiVersions: [v1], resources: [a]}]
  paths: {w: webhooks.0}
  cases: |
    create {w.failurePolicy: "", w.matchPolicy: "", w.rules.0.scope: ""} => NotSupported webhooks[0].failurePolicy, NotSupported webhooks[0].matchPolicy, NotSupported webhooks[0].rules[0].scope
    create {w.rules.0.resources: [a/*, a/b]} => Invalid webhooks[0].rules[0].resources[1]
    create {w.rules.0.resources: [a, "*"]} => accepted
    create {w.rules.0.resources: ["*/*", a]} => Invalid webhooks[0].rules[0].resources
    create {w.clientConfig.service.path: /a//B, w.clientConfig.service.port: 0} => Invalid webhooks[0].clientConfig.service.path, Invalid webhooks[0].clientConfig.service.port
    create {w.clientConfig: {url: "HTTPS://a.example/b@c?"}} => accepted
    create {w.clientConfig: {url: "https://u@a.example"}} => Invalid webhooks[0].clientConfig.url
    create {w.clientConfig: {url: "https://a.example:x"}} => Required webhooks[0].clientConfig.url
- object:
    apiVersion: admissionregistration.k8s.io/v1
    kind: MutatingAdmissionPolicy
    metadata: {name: verdicts}
    spec:
      matchConstraints: {resourceRules: [{operations: [CREATE], apiGroups: [none.example], apiVersions: [v1], resources: [a]}]}
      reinvocationPolicy: Never
      mutations: [{patchType: JSONPatch, jsonPatch: {expression: "[JSONPatch{op: 'remove', path: jsonpatch.escapeKey('a')}]"}}]
  paths: {r: spec.matchConstraints.resourceRules.0}
  cases: |
    create {r.operations: ["*"]} => accepted
    create {r.operations: [CONNECT]} => accepted
    create {r.operations: [DELETE]} => NotSupported spec.matchConstraints.resourceRules.operations
    create {spec.paramKind: {apiVersion: v1, kind: a_b}} => Invalid spec.paramKind.kind
    create {spec.variables: [{name: a, expression: "jsonpatch.escapeKey('a')"}]} => Invalid spec.variables[0].expression
    create {spec.variables: [{name: a, expression: "[JSONPatch{op: 'remove', path: '/a'}]"}]} => Invalid spec.variables[0].expression
- object:
    apiVersion: admissionregistration.k8s.io/v1
    kind: ValidatingAdmissionPolicy
    metadata: {name: verdicts}
    spec:
      matchConstraints: {resourceRules: [{operations: [CREATE], apiGroups: [none.example], apiVersions: [v1], resources: [a]}]}
      validations: [{expression: "true"}]
  paths: {v: spec.validations.0}
  cases: |
    create {v.expression: "'%s'.format([[optional.of(1)]]) == ''"} => Invalid spec.validations[0].expression
    create {v.expression: "'%s'.format([{'a': [1]}]) == ''"} => accepted
    create {v.reason: Unauthorized} => NotSupported spec.validations[0].reason
    create {v.messageExpression: "authorizer.path('/').check('get').reason()"} => Invalid spec.validations[0].messageExpression
    create {v.expression: "cel.bind(x, true, x)"} => Invalid spec.validations[0].expression
    create {v.expression: "'a' in [object.a, 'b']"} => Invalid spec.validations[0].expression
    create {v.expression: "'a' in [object.a, object.b] && [[], ['a']].size() > 0"} => accepted
    create {v.expression: "'a' in [request.name, 'b'] && [object.?a, optional.none()].size() > 0"} => accepted
    create {spec.variables: [{name: a, expression: request.userInfo}], v.expression: "[variables.a, object].size() > 0"} => accepted
    create {spec.variables: [{name: a, expression: "'a'"}], v.expression: "[variables.a, 'b'].size() > 0"} => accepted
    status {status: {typeChecking: {expressionWarnings: [{fieldRef: " "}]}}} => Required status.typeChecking.expressionWarnings[0].fieldRef, Required status.typeChecking.expressionWarnings[0].warning
- object:
    apiVersion: admissionregistration.k8s.io/v1
    kind: MutatingAdmissionPolicyBinding
    metadata: {name: verdicts}
    spec: {policyName: none}
  cases: |
    create {spec.paramRef: {name: a}} => Required spec.paramRef.parameterNotFoundAction
    create {spec.matchResources: {resourceRules: [{operations: [DELETE], apiGroups: [a], apiVersions: [v1], resources: [a]}]}} => NotSupported spec.matchResources.resourceRules.operations
- object:
    apiVersion: apiregistration.k8s.io/v1
    kind: APIService
    metadata: {name: v1.local.verdicts.example}
    spec: {group: local.verdicts.example, version: v1, groupPriorityMinimum: 1, versionPriority: 1}
  cases: |
    create {spec.service: {namespace: a, name: b, port: 0}} => Invalid spec.service.port
    create {spec.version: V1} => Invalid metadata.name, Invalid spec.version
