//! Tests the texts of errors, and updates of objects that earlier releases stored.
//! `tests/verdicts` has the other cases.

use jsontree::{Value, json};

use crate::built_in_strategy::built_in;

pub(super) fn texts(errors: impl IntoIterator<Item = impl ToString>) -> Vec<String> {
    errors.into_iter().map(|error| error.to_string()).collect()
}

fn create(group: &str, plural: &str, mut object: Value) -> Vec<String> {
    let strategy = built_in(group, plural);
    strategy.default(&mut object);
    strategy.prepare_for_create(&mut object);
    texts(strategy.validate(&object))
}

fn update(group: &str, plural: &str, new: &Value, old: &Value) -> Vec<String> {
    texts(built_in(group, plural).validate_update(new, old))
}

/// Returns the valid object with the field at `pointer` replaced by `bad`. A null removes the field.
fn spoiled(good: &Value, pointer: &str, bad: &Value) -> Value {
    let mut object = good.clone();
    let (parent, field) = pointer.rsplit_once('/').unwrap();
    match object.pointer_mut(parent).unwrap() {
        Value::Array(items) => items[field.parse::<usize>().unwrap()] = bad.clone(),
        parent if bad.is_null() => drop(parent.as_object_mut().unwrap().remove(field)),
        parent => parent[field] = bad.clone(),
    }
    object
}

struct Kind {
    resource: (&'static str, &'static str),
    good: Value,
    /// Each case has a JSON pointer, an invalid value, and the start of the expected error.
    bad: Vec<(&'static str, Value, &'static str)>,
}

#[expect(
    clippy::too_many_lines,
    reason = "a table of all kinds reads best in one piece"
)]
fn kinds() -> Vec<Kind> {
    vec![
        Kind {
            resource: ("", "endpoints"),
            good: json!({"subsets": [{"addresses": [{"ip": "10.0.0.1"}], "ports": [{"port": 80}]}]}),
            bad: vec![
                (
                    "/subsets/0/addresses",
                    json!([]),
                    "subsets[0]: Required value: must specify `addresses` or `notReadyAddresses`",
                ),
                (
                    "/subsets/0/addresses/0/ip",
                    json!("169.254.1.1"),
                    "subsets[0].addresses[0].ip: Invalid value: \"169.254.1.1\": may not be in the link-local range",
                ),
            ],
        },
        Kind {
            resource: ("discovery.k8s.io", "endpointslices"),
            good: json!({"addressType": "IPv4", "endpoints": [{"addresses": ["10.0.0.1"]}], "ports": [{"port": 80}]}),
            bad: vec![
                ("/addressType", json!(null), "addressType: Required value"),
                (
                    "/endpoints/0/addresses",
                    json!([]),
                    "endpoints[0].addresses: Required value: must contain at least 1 address",
                ),
                (
                    "/endpoints/0/addresses/0",
                    json!("fd00::1"),
                    "endpoints[0].addresses: Invalid value: \"fd00::1\": must be an IPv4 address",
                ),
                (
                    "/ports",
                    json!([{"port": 1}, {"port": 2}]),
                    "ports[1].name: Duplicate value: \"\"",
                ),
            ],
        },
        Kind {
            resource: ("", "configmaps"),
            good: json!({"metadata": {"finalizers": ["a.b/c"]}, "data": {"a.b": "c"}, "binaryData": {"d": "AA=="}}),
            bad: vec![
                (
                    "/metadata/finalizers/0",
                    json!("abc"),
                    "metadata.finalizers[0]: Invalid value: \"abc\": name is neither a standard finalizer name",
                ),
                (
                    "/binaryData",
                    json!({"a.b": ""}),
                    "data[a.b]: Invalid value: \"a.b\": duplicate of key present in binaryData",
                ),
            ],
        },
        Kind {
            resource: ("", "secrets"),
            good: json!({"type": "kubernetes.io/tls", "data": {"tls.crt": "AA==", "tls.key": "AA=="}}),
            bad: vec![(
                "/data",
                json!({"tls.crt": "AA=="}),
                "data[tls.key]: Required value",
            )],
        },
        Kind {
            resource: ("", "nodes"),
            good: json!({"spec": {"podCIDRs": ["10.0.0.0/24"], "taints": [{"key": "a", "effect": "NoSchedule"}]}}),
            bad: vec![
                (
                    "/spec/podCIDRs/0",
                    json!("10.0.0.0"),
                    "spec.podCIDRs[0]: Invalid value: \"10.0.0.0\": must be a valid CIDR value",
                ),
                (
                    "/spec/taints/0/effect",
                    json!("Never"),
                    "metadata.taints[0].effect: Unsupported value: \"Never\"",
                ),
            ],
        },
        Kind {
            resource: ("", "events"),
            good: json!({"metadata": {"namespace": "ns"}, "involvedObject": {"namespace": "ns"}}),
            bad: vec![(
                "/involvedObject/namespace",
                json!("other"),
                "involvedObject.namespace: Invalid value: \"other\": does not match event.namespace",
            )],
        },
        Kind {
            resource: ("coordination.k8s.io", "leases"),
            good: json!({"metadata": {"finalizers": ["plain"]}, "spec": {"leaseDurationSeconds": 15}}),
            bad: vec![(
                "/spec/leaseDurationSeconds",
                json!(0),
                "spec.leaseDurationSeconds: Invalid value: 0: must be greater than 0",
            )],
        },
        Kind {
            resource: ("rbac.authorization.k8s.io", "clusterroles"),
            good: json!({"rules": [{"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]},
                {"verbs": ["get"], "nonResourceURLs": ["/healthz"]}]}),
            bad: vec![
                (
                    "/rules/0/verbs",
                    json!([]),
                    "rules[0].verbs: Required value: verbs must contain at least one value",
                ),
                (
                    "/rules/0/apiGroups",
                    json!([]),
                    "rules[0].apiGroups: Required value: resource rules must supply at least one api group",
                ),
            ],
        },
        Kind {
            resource: ("rbac.authorization.k8s.io", "rolebindings"),
            good: json!({"roleRef": {"kind": "Role", "name": "r"}, "subjects": [{"kind": "User", "name": "u"}]}),
            bad: vec![
                ("/roleRef/name", json!(""), "roleRef.name: Required value"),
                (
                    "/subjects/0/kind",
                    json!("Robot"),
                    "subjects[0].kind: Unsupported value: \"Robot\"",
                ),
            ],
        },
        Kind {
            resource: ("", "persistentvolumeclaims"),
            good: json!({"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}),
            bad: vec![
                (
                    "/spec/accessModes",
                    json!([]),
                    "spec.accessModes: Required value: at least 1 access mode is required",
                ),
                (
                    "/spec/resources/requests/storage",
                    json!("0"),
                    "spec.resources[storage]: Invalid value: \"0\": must be greater than zero",
                ),
            ],
        },
        Kind {
            resource: ("", "persistentvolumes"),
            good: json!({"spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/a"}}}),
            bad: vec![
                (
                    "/spec/hostPath",
                    json!(null),
                    "spec: Required value: must specify a volume type",
                ),
                (
                    "/spec/local",
                    json!({"path": "/b"}),
                    "spec.local: Forbidden: may not specify more than 1 volume type",
                ),
            ],
        },
        Kind {
            resource: ("storage.k8s.io", "storageclasses"),
            good: json!({"provisioner": "example.com/disk"}),
            bad: vec![("/provisioner", json!(""), "provisioner: Required value")],
        },
        Kind {
            resource: ("certificates.k8s.io", "certificatesigningrequests"),
            good: json!({"spec": {"signerName": "example.com/s", "usages": ["client auth"],
                "request": "LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlISE1HNENBUUF3RERFS01BZ0dBMVVFQXd3QllUQlpNQk1HQnlxR1NNNDlBZ0VHQ0NxR1NNNDlBd0VIQTBJQQpCTlRHVmFKKzQ1bWtWYXNnYXI0Y2RuZ2dwRnl6M0NGWDBjQXVPYW9hU0l3Ukh4dUVzTlVKVm1hajJ1eFJtb3dtClZCY0hkemViMzRSN0hHT3VLd2x0eElXZ0FEQUtCZ2dxaGtqT1BRUURBZ05KQURCR0FpRUE3dTFmT1VvWUFvV2gKZUhrd2F0ek9jOVF5eCtvRU1HODJ6WGNzVGZYU29Eb0NJUURmZXk5VnBQMyt3c3RXRUtLalJvRDJlUW1HaTA2awpKSjUzdHdaRElRNFVSdz09Ci0tLS0tRU5EIENFUlRJRklDQVRFIFJFUVVFU1QtLS0tLQo="}}),
            bad: vec![
                ("/spec/usages", json!([]), "spec.usages: Required value"),
                (
                    "/spec/request",
                    json!("AA=="),
                    "spec.request: Invalid value: \"AA==\": PEM block type must be CERTIFICATE REQUEST",
                ),
                (
                    "/spec/expirationSeconds",
                    json!(1),
                    "spec.expirationSeconds: Invalid value: 1: may not specify a duration less than 600 seconds (10 minutes)",
                ),
            ],
        },
        Kind {
            resource: ("networking.k8s.io", "ingresses"),
            good: json!({"spec": {"rules": [{"host": "*.a.b", "http": {"paths": [{"path": "/", "pathType": "Prefix",
                "backend": {"service": {"name": "s", "port": {"number": 80}}}}]}}]}}),
            bad: vec![
                (
                    "/spec/rules",
                    json!([]),
                    "spec: Invalid value: []: either `defaultBackend` or `rules` must be specified",
                ),
                (
                    "/spec/rules/0/http/paths/0/pathType",
                    json!(null),
                    "spec.rules[0].http.paths[0].pathType: Required value: pathType must be specified",
                ),
                (
                    "/spec/rules/0/http/paths/0/path",
                    json!("a"),
                    "spec.rules[0].http.paths[0].path: Invalid value: \"a\": must be an absolute path",
                ),
            ],
        },
        Kind {
            resource: ("networking.k8s.io", "networkpolicies"),
            good: json!({"spec": {"podSelector": {}, "ingress": [{"from": [{"ipBlock": {"cidr": "10.0.0.0/8",
                "except": ["10.1.0.0/16"]}}], "ports": [{"port": 80, "endPort": 90}]}]}}),
            bad: vec![
                (
                    "/spec/ingress/0/from/0",
                    json!({}),
                    "spec.ingress[0].from[0]: Required value: must specify a peer",
                ),
                (
                    "/spec/ingress/0/from/0/ipBlock/except/0",
                    json!("11.0.0.0/16"),
                    "spec.ingress[0].from[0].ipBlock.except[0]: Invalid value: \"11.0.0.0/16\": must be a strict subset of `cidr`",
                ),
                (
                    "/spec/ingress/0/ports/0/endPort",
                    json!(70),
                    "spec.ingress[0].ports[0].endPort: Invalid value: 80: must be greater than or equal to `port`",
                ),
            ],
        },
        Kind {
            resource: ("networking.k8s.io", "servicecidrs"),
            good: json!({"spec": {"cidrs": ["10.0.0.0/24", "fd00::/112"]}}),
            bad: vec![
                (
                    "/spec/cidrs",
                    json!([]),
                    "spec.cidrs: Required value: at least one CIDR required",
                ),
                (
                    "/spec/cidrs/0",
                    json!("other"),
                    "spec.cidrs[0]: Invalid value: \"other\": must be a valid CIDR value",
                ),
                (
                    "/spec/cidrs/0",
                    json!("10.0.0.1/24"),
                    "spec.cidrs[0]: Invalid value: \"10.0.0.1/24\": must not have bits set beyond the prefix length",
                ),
                (
                    "/spec/cidrs/1",
                    json!("FD00::/112"),
                    "spec.cidrs[1]: Invalid value: \"FD00::/112\": must be in canonical form (\"fd00::/112\")",
                ),
                (
                    "/spec/cidrs/1",
                    json!("10.1.0.0/24"),
                    "spec.cidrs: Invalid value: [\"10.0.0.0/24\",\"10.1.0.0/24\"]: may specify no more than one IP",
                ),
            ],
        },
        Kind {
            resource: ("networking.k8s.io", "ipaddresses"),
            good: json!({"spec": {"parentRef": {"resource": "services", "name": "s"}}}),
            bad: vec![
                ("/spec/parentRef", json!(null), "spec.parentRef: Required value"),
                (
                    "/spec/parentRef/name",
                    json!(null),
                    "spec.parentRef.name: Required value",
                ),
            ],
        },
        Kind {
            resource: ("storage.k8s.io", "csidrivers"),
            good: json!({"spec": {"tokenRequests": [{"audience": "a", "expirationSeconds": 600}]}}),
            bad: vec![
                (
                    "/spec/fsGroupPolicy",
                    json!("All"),
                    "spec.fsGroupPolicy: Unsupported value: \"All\"",
                ),
                (
                    "/spec/tokenRequests/0/expirationSeconds",
                    json!(599),
                    "spec.tokenRequests[0].expirationSeconds: Invalid value: 599: may not specify a duration less than 10 minutes",
                ),
            ],
        },
        Kind {
            resource: ("storage.k8s.io", "csinodes"),
            good: json!({"spec": {"drivers": [{"name": "a.b", "nodeID": "n", "topologyKeys": ["a.b/zone"]}]}}),
            bad: vec![(
                "/spec/drivers/0/nodeID",
                json!(""),
                "spec.drivers[0].nodeID: Required value",
            )],
        },
        Kind {
            resource: ("storage.k8s.io", "volumeattachments"),
            good: json!({"spec": {"attacher": "a.b", "nodeName": "n", "source": {"persistentVolumeName": "v"}}}),
            bad: vec![(
                "/spec/source",
                json!({}),
                "spec.source: Required value: must specify exactly one of inlineVolumeSpec and persistentVolumeName",
            )],
        },
        Kind {
            resource: ("storage.k8s.io", "csistoragecapacities"),
            good: json!({"storageClassName": "c", "capacity": "1Gi"}),
            bad: vec![(
                "/capacity",
                json!("-1Gi"),
                "capacity: Invalid value: \"-1Gi\": must be greater than or equal to 0",
            )],
        },
        Kind {
            resource: ("storage.k8s.io", "volumeattributesclasses"),
            good: json!({"driverName": "a.b", "parameters": {"iops": "1"}}),
            bad: vec![(
                "/parameters",
                json!(null),
                "parameters: Required value: must contain at least one key/value pair",
            )],
        },
        Kind {
            resource: ("node.k8s.io", "runtimeclasses"),
            good: json!({"handler": "runc", "overhead": {"podFixed": {"cpu": "100m"}}}),
            bad: vec![(
                "/handler",
                json!("a.b"),
                "handler: Invalid value: \"a.b\": must not contain dots",
            )],
        },
        Kind {
            resource: ("admissionregistration.k8s.io", "mutatingwebhookconfigurations"),
            good: json!({"webhooks": [{"name": "a.b.c", "sideEffects": "None", "admissionReviewVersions": ["v1"],
                "clientConfig": {"service": {"name": "s", "namespace": "n", "path": "/p"}},
                "rules": [{"operations": ["*"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}]}]}),
            bad: vec![
                (
                    "/webhooks/0/name",
                    json!("a.b"),
                    "webhooks[0].name: Invalid value: \"a.b\": should be a domain with at least three segments separated by dots",
                ),
                (
                    "/webhooks/0/sideEffects",
                    json!("Some"),
                    "webhooks[0].sideEffects: Unsupported value: \"Some\": supported values: \"None\", \"NoneOnDryRun\"",
                ),
                (
                    "/webhooks/0/timeoutSeconds",
                    json!(31),
                    "webhooks[0].timeoutSeconds: Invalid value: 31: the timeout value must be between 1 and 30 seconds",
                ),
                (
                    "/webhooks/0/clientConfig",
                    json!({"url": "http://a"}),
                    "webhooks[0].clientConfig.url: Invalid value: \"http\": 'https' is the only allowed URL scheme",
                ),
            ],
        },
    ]
}

#[test]
fn every_kind_takes_what_is_right_and_names_what_is_wrong() {
    for Kind {
        resource: (group, plural),
        good,
        bad,
    } in kinds()
    {
        assert_eq!(
            create(group, plural, good.clone()),
            Vec::<String>::new(),
            "{plural}"
        );
        for (pointer, value, expected) in bad {
            let errors = create(group, plural, spoiled(&good, pointer, &value));
            assert_eq!(errors.len(), 1, "{plural} {pointer}: {errors:?}");
            assert!(
                errors[0].starts_with(expected),
                "{plural} {pointer}: {}",
                errors[0]
            );
        }
    }
}

#[test]
fn what_may_not_change_is_rejected() {
    let cases = [
        (
            ("rbac.authorization.k8s.io", "rolebindings"),
            json!("s"),
            "/roleRef/name",
            "roleRef: Invalid value: {",
        ),
        (
            ("", "persistentvolumeclaims"),
            json!(["ReadOnlyMany"]),
            "/spec/accessModes",
            "spec: Forbidden: spec is immutable after creation except resources.requests and volumeAttributesClassName",
        ),
        (
            ("", "persistentvolumes"),
            json!("/b"),
            "/spec/hostPath/path",
            "spec.persistentvolumesource: Forbidden: spec.persistentvolumesource is immutable after creation",
        ),
        (
            ("storage.k8s.io", "storageclasses"),
            json!("other.com/disk"),
            "/provisioner",
            "provisioner: Invalid value: \"other.com/disk\": field is immutable",
        ),
        (
            ("discovery.k8s.io", "endpointslices"),
            json!("FQDN"),
            "/addressType",
            "addressType: Invalid value: \"FQDN\": field is immutable",
        ),
        (
            ("node.k8s.io", "runtimeclasses"),
            json!("kata"),
            "/handler",
            "handler: Invalid value: \"kata\": field is immutable",
        ),
        (
            ("", "nodes"),
            json!(["10.1.0.0/24"]),
            "/spec/podCIDRs",
            "spec.podCIDRs: Forbidden: node updates may not change podCIDR except from \"\" to valid",
        ),
    ];
    for ((group, plural), value, pointer, expected) in cases {
        let mut old = kinds()
            .into_iter()
            .find(|kind| kind.resource == (group, plural))
            .map(|kind| kind.good)
            .unwrap();
        built_in(group, plural).default(&mut old);
        assert_eq!(
            update(group, plural, &old, &old),
            Vec::<String>::new(),
            "{plural}"
        );
        let errors = update(group, plural, &spoiled(&old, pointer, &value), &old);
        assert!(!errors.is_empty(), "{plural} {pointer}");
        assert!(errors[0].starts_with(expected), "{plural}: {}", errors[0]);
    }
}

#[test]
fn claims_are_bound_once_and_grow() {
    let mut old = json!({"spec": {"accessModes": ["ReadWriteOnce"], "volumeMode": "Filesystem",
        "resources": {"requests": {"storage": "2Gi"}}}, "status": {"phase": "Pending"}});
    let mut bound = old.clone();
    bound["spec"]["volumeName"] = json!("v");
    bound["spec"]["storageClassName"] = json!("c");
    assert_eq!(
        update("", "persistentvolumeclaims", &bound, &old),
        Vec::<String>::new()
    );
    old = bound;
    old["status"] = json!({"phase": "Bound", "capacity": {"storage": "2Gi"}});
    let sized = |size: &str| {
        let mut claim = old.clone();
        claim["spec"]["resources"]["requests"]["storage"] = json!(size);
        update("", "persistentvolumeclaims", &claim, &old)
    };
    assert_eq!(sized("3Gi"), Vec::<String>::new());
    assert_eq!(
        sized("1Gi"),
        ["spec.resources.requests.storage: Forbidden: field can not be less than status.capacity"]
    );
}

/// Returns the errors of an update that changes the stored object `old` with `change`.
fn update_stored(
    resource: (&str, &str),
    subresource: &str,
    old: &Value,
    change: impl Fn(&mut Value),
) -> Vec<String> {
    let strategy = built_in(resource.0, resource.1);
    let mut new = old.clone();
    change(&mut new);
    strategy.default(&mut new);
    if subresource.is_empty() {
        strategy.prepare_for_update(&mut new, old);
        texts(strategy.validate_update(&new, old))
    } else {
        strategy.prepare_for_subresource_update(subresource, &mut new, old);
        texts(strategy.validate_subresource_update(subresource, &new, old))
    }
}

#[test]
fn objects_of_earlier_releases_can_lose_their_finalizers() {
    let tolerations = json!([{"key": "not a key"}]);
    let stored = [
        (
            ("", "nodes"),
            json!({"spec": {"podCIDR": "10.0.0.1/24", "podCIDRs": ["10.1.0.0/24"]}}),
        ),
        (
            ("", "persistentvolumeclaims"),
            json!({"spec": {"accessModes": ["ReadWriteOnce"], "volumeMode": "Filesystem",
                "resources": {"requests": {"storage": "1"}}, "dataSource": {"kind": "PersistentVolumeClaim", "name": "a"}}}),
        ),
        (
            ("resource.k8s.io", "resourceclaims"),
            json!({"spec": {"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": "c",
                    "allocationMode": "ExactCount", "count": 1, "tolerations": tolerations}}]}},
                "status": {"allocation": {"devices": {"results": [{"request": "r", "driver": "a.b", "pool": "p",
                    "device": "d", "shareID": "1", "tolerations": tolerations}]}}}}),
        ),
        (
            ("certificates.k8s.io", "certificatesigningrequests"),
            json!({"spec": {"request": "AA==", "usages": ["all"]}, "status": {"certificate": "AA=="}}),
        ),
        (
            ("storage.k8s.io", "volumeattachments"),
            json!({"spec": {"source": {"inlineVolumeSpec": {"rbd": {}}}}}),
        ),
    ];
    for (resource, mut old) in stored {
        old["metadata"] = json!({"name": "a", "finalizers": ["a.b/c"]});
        for subresource in ["", "status"] {
            let errors = update_stored(resource, subresource, &old, |new| {
                new["metadata"]["finalizers"] = json!([])
            });
            assert_eq!(errors, [""; 0], "{resource:?} {subresource}");
        }
    }
}

#[test]
fn an_invalid_stored_value_may_move_but_not_multiply() {
    let policy = |cidrs: &[&str]| {
        let peers: Value = cidrs
            .iter()
            .map(|cidr| json!({"ipBlock": {"cidr": cidr}}))
            .collect();
        json!({"spec": {"ingress": [{"from": peers}]}})
    };
    let errors = |cidrs: &[&str]| {
        update(
            "networking.k8s.io",
            "networkpolicies",
            &policy(cidrs),
            &policy(&["10.0.0.1/8"]),
        )
    };
    assert_eq!(errors(&["11.0.0.0/8", "10.0.0.1/8"]), [""; 0]);
    assert_eq!(errors(&["10.0.0.1/8", "10.0.0.1/8"]).len(), 1);
    assert_eq!(
        errors(&["10.0.0.2/8"]),
        [
            "spec.ingress[0].from[0].ipBlock.cidr: Invalid value: \"10.0.0.2/8\": must not have bits set beyond the prefix length"
        ]
    );
}

#[test]
fn the_progress_deadline_must_exceed_the_time_to_become_available() {
    let errors = |deadline: u32| {
        let labels = json!({"app": "web"});
        let pod = json!({"containers": [{"name": "web", "image": "web:1"}]});
        let spec = json!({"minReadySeconds": 30, "progressDeadlineSeconds": deadline,
            "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});
        create("apps", "deployments", json!({"spec": spec}))
    };
    assert_eq!(errors(31), [""; 0]);
    assert_eq!(
        errors(30),
        ["spec.progressDeadlineSeconds: Invalid value: 30: must be greater than minReadySeconds"]
    );
}
