use super::{CLIENT, KUBELET_CLIENT, KUBELET_SERVING, NODE, conditions, invalid_requests, request, with};
use crate::csr::API_SERVER_LABEL;
use crate::csr::approval::Permission::{AnyNode, OwnNode};
use crate::csr::approval::{Verdict, plan, review, verdict};
use crate::csr::serving_names::{Objection, Owners};
use controllers_runtime::testing::{ago, merged, now, object, story};
use serde_json::{Value, json};

const APPROVED: &str = "approval CertificateSigningRequest r";

fn node(name: &str, address: &str) -> Value {
    json!({"metadata": {"name": name, "creationTimestamp": ago(100)},
        "status": {"addresses": [{"type": "InternalIP", "address": address}]}})
}

fn labelled(node: Value, label: &str) -> Value {
    merged(node, json!({"metadata": {"labels": {label: ""}}}))
}

fn cluster(nodes: &[Value]) -> Owners {
    Owners {
        nodes: nodes.iter().cloned().map(object).collect(),
        services: vec![object(
            json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": {"clusterIPs": ["10.50.0.1"]}}),
        )],
        service_ranges: vec![object(
            json!({"spec": {"cidrs": ["10.96.0.0/12", "fd00:96::/108"]}}),
        )],
        api_endpoints: Some(object(json!({"subsets": [{"addresses": [{"ip": "10.0.0.1"}]}]}))),
        api_server_names: ["api.example.com", "10.0.0.100", "m1"].map(str::to_owned).into(),
    }
}

/// Checks what happens when the first of `nodes` requests a serving certificate.
#[track_caller]
fn serving(nodes: &[Value], names: &str, expected: &str) {
    let user = format!("system:node:{}", nodes[0]["metadata"]["name"].as_str().unwrap());
    let request = request(KUBELET_SERVING, &format!("/O=system:nodes/CN={user}"), names);
    let request = with(&request, json!({"spec": {"username": user}}));
    let story = story(&plan(&request, &verdict(&request, &cluster(nodes)), None, now()));
    std::assert_matches!(&story[..], [line] if line.contains(expected),
        "{names}"
    );
}

#[test]
fn an_invalid_request_is_not_approved() {
    let owners = cluster(&[node("n1", "10.0.0.7")]);
    for (request, message) in invalid_requests() {
        assert_eq!(verdict(&request, &owners), Verdict::Ignore, "{message}");
    }
}

#[test]
fn decided_requests_and_those_for_other_signers_are_left_alone() {
    let request = request(KUBELET_CLIENT, NODE, "");
    for over in [
        conditions(&["Approved"]),
        conditions(&["Denied"]),
        conditions(&["Failed"]),
        json!({"status": {"certificate": "eA=="}}),
        json!({"spec": {"signerName": CLIENT}}),
        json!({"spec": {"signerName": "example.com/other"}}),
    ] {
        assert_eq!(verdict(&with(&request, over), &cluster(&[])), Verdict::Ignore);
    }
}

#[test]
fn a_client_certificate_needs_the_permission_of_its_requester() {
    let own = request(KUBELET_CLIENT, NODE, "");
    assert_eq!(verdict(&own, &cluster(&[])), Verdict::Review(&[OwnNode, AnyNode]));
    let other = with(
        &own,
        json!({"spec": {"username": "system:node:n2", "uid": "u", "extra": {"a": ["b"]}}}),
    );
    let verdict = verdict(&other, &cluster(&[]));
    assert_eq!(verdict, Verdict::Review(&[AnyNode]));
    assert_eq!(
        json!(review(&other, AnyNode).spec),
        json!({"user": "system:node:n2", "uid": "u", "groups": ["system:nodes"], "extra": {"a": ["b"]},
            "resourceAttributes": {"verb": "create", "group": "certificates.k8s.io", "version": "*",
                "resource": "certificatesigningrequests", "subresource": "nodeclient"}})
    );
    assert_eq!(story(&plan(&other, &verdict, Some(AnyNode), now())), [APPROVED]);
    let rejected = plan(&other, &verdict, None, now());
    assert!(rejected.actions.is_empty() && rejected.requeue_after.is_some());
}

#[test]
fn a_join_token_does_not_get_the_identity_of_a_servers_node() {
    let owners = cluster(&[labelled(node("n1", "10.0.0.1"), API_SERVER_LABEL)]);
    let own = request(KUBELET_CLIENT, NODE, "");
    assert_eq!(verdict(&own, &owners), Verdict::Review(&[OwnNode, AnyNode]));
    let joiner = with(&own, json!({"spec": {"username": "system:bootstrap:abc"}}));
    assert_eq!(verdict(&joiner, &owners), Verdict::Hold(Objection::NodeOfServer));
}

#[test]
fn only_a_registered_node_gets_a_serving_certificate_for_what_it_reports() {
    let nodes = [node("n1", "10.0.0.7")];
    serving(&nodes, "DNS:n1,IP:10.0.0.7", APPROVED);
    serving(
        &nodes,
        "DNS:n1,IP:10.0.0.8",
        "isn't a name or address of the node",
    );
    let request = request(KUBELET_SERVING, NODE, "DNS:n1");
    assert_eq!(verdict(&request, &cluster(&[])), Verdict::Hold(Objection::NoNode));
    for spec in [json!({"username": "system:node:n2"}), json!({"groups": []})] {
        assert_eq!(
            verdict(&with(&request, json!({"spec": spec})), &cluster(&nodes)),
            Verdict::Ignore
        );
    }
}

#[test]
fn a_node_gets_no_serving_certificate_for_what_belongs_to_others() {
    for (objection, names) in [
        (
            "for Services",
            "DNS:kubernetes.default DNS:kubernetes.default.svc DNS:Kubernetes.Default.SVC",
        ),
        (
            "for Services",
            "DNS:later.shop.svc.cluster.local DNS:web.shop DNS:web.shop.svc.other",
        ),
        (
            "for Services",
            "IP:10.96.0.1 IP:::ffff:10.96.0.1 DNS:10.96.0.1 IP:fd00:96::1 IP:10.50.0.1",
        ),
        (
            "an API server",
            "DNS:kubernetes DNS:localhost DNS:api.example.com",
        ),
        ("an API server", "IP:127.0.0.1 IP:10.0.0.1 IP:10.0.0.100"),
        ("plain host name", "DNS:*.example.com DNS:api.example.com."),
        ("node n2", "DNS:N2 IP:10.0.0.8"),
    ] {
        for name in names.split(' ') {
            let (_, host) = name.split_once(':').unwrap();
            // A node chooses its addresses, and also its name.
            for own in [node("n1", host), node(host, "10.0.0.7")] {
                serving(&[own, node("n2", "10.0.0.8")], name, objection);
            }
        }
    }
}

#[test]
fn a_servers_node_shares_its_address_whatever_workers_report() {
    for label in [API_SERVER_LABEL, "node-role.kubernetes.io/control-plane"] {
        let server = |address| labelled(node("m1", address), label);
        serving(
            &[server("10.0.0.1"), node("n1", "10.0.0.1"), node("n2", "m1")],
            "DNS:m1,IP:10.0.0.1",
            APPROVED,
        );
        serving(&[server("10.96.0.1")], "IP:10.96.0.1", "for Services");
        serving(&[server("kubernetes")], "DNS:kubernetes", "an API server");
    }
}

#[test]
fn the_address_of_a_lost_node_passes_only_to_a_node_that_joined_later() {
    for (status, since, expected) in [
        ("Unknown", 200, APPROVED),
        ("Unknown", 50, "node n2"),
        ("False", 200, "node n2"),
    ] {
        let ready = json!({"type": "Ready", "status": status, "lastTransitionTime": ago(since)});
        let other = merged(node("n2", "10.0.0.7"), json!({"status": {"conditions": [ready]}}));
        serving(&[node("n1", "10.0.0.7"), other], "IP:10.0.0.7", expected);
    }
}
