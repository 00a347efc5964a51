use super::plan::{Observed, plan, withdraw};
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::testing::{ago, merged, now, object, story};
use k8s_openapi::api::core::v1::{Node, Service};
use serde_json::{Value, json};
use std::sync::Arc;

fn node(name: &str, address: &str, over: Value) -> Arc<Node> {
    object(merged(
        json!({"metadata": {"name": name, "annotations": {"trireme.io/host-ports": "tcp/22,tcp/10250"}},
            "status": {"addresses": [{"type": "InternalIP", "address": address}],
                "conditions": [{"type": "Ready", "status": "True"}]}}),
        over,
    ))
}

fn service(name: &str, port: i32, over: Value) -> Arc<Service> {
    object(merged(
        json!({"metadata": {"name": name, "namespace": "default", "uid": name, "creationTimestamp": ago(60)},
            "spec": {"type": "LoadBalancer", "clusterIP": "10.96.0.5", "selector": {"app": name},
                "ports": [{"port": port, "nodePort": 30000 + port}]}}),
        over,
    ))
}

fn observed(service: &Arc<Service>) -> Observed {
    Observed {
        service: Arc::clone(service),
        services: vec![Arc::clone(service)],
        nodes: vec![
            node("n1", "10.0.0.1", json!({})),
            node("n2", "10.0.0.2", json!({})),
        ],
        slices: Vec::new(),
        pods: Vec::new(),
        virtual_ip: Some(([10, 0, 0, 100], 8443).into()),
        now: now(),
    }
}

/// The Service as the plan leaves it.
fn after(plan: &Plan) -> Arc<Service> {
    let body = plan.actions.iter().find_map(|action| match action {
        Action::UpdateStatus(body) => Some((*body.value).clone()),
        _ => None,
    });
    object(body.expect("a write of the status"))
}

fn given(plan: &Plan) -> Vec<String> {
    let service = serde_json::to_value(after(plan)).expect("a service");
    let ingress = service["status"]["loadBalancer"]["ingress"].as_array().cloned();
    let addresses = ingress.unwrap_or_default();
    let texts = addresses.iter().filter_map(|ingress| ingress["ip"].as_str());
    texts.map(str::to_owned).collect()
}

#[test]
fn a_service_gets_the_addresses_of_all_ready_nodes_once() {
    let web = service("web", 80, json!({}));
    let mut world = observed(&web);
    world.nodes.push(node(
        "n3",
        "10.0.0.3",
        json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}),
    ));
    let excluded = json!({"node.kubernetes.io/exclude-from-external-load-balancers": ""});
    world
        .nodes
        .push(node("n4", "10.0.0.4", json!({"metadata": {"labels": excluded}})));
    let first = plan(&world);
    assert_eq!(given(&first), ["10.0.0.1", "10.0.0.2"]);
    assert_eq!(
        story(&first)[1..],
        ["event EnsuredLoadBalancer: Ensured load balancer at 10.0.0.1, 10.0.0.2"]
    );
    let served = after(&first);
    let mut world = observed(&served);
    assert_eq!(plan(&world), Plan::nothing());
    // The node and its address disappear.
    world.nodes.remove(0);
    assert_eq!(given(&plan(&world)), ["10.0.0.2"]);
    world.nodes[0] = node("n2", "10.0.0.2", json!({"status": {"conditions": []}}));
    assert_eq!(given(&plan(&world)), ["10.0.0.2"], "no node is ready");
    world.nodes.clear();
    assert!(given(&plan(&world)).is_empty());
}

#[test]
fn addresses_and_classes_of_other_balancers_are_left_alone() {
    let theirs = json!({"status": {"loadBalancer": {"ingress": [{"ip": "203.0.113.1"}]}}});
    assert_eq!(
        plan(&observed(&service("web", 80, theirs.clone()))),
        Plan::nothing()
    );
    let classed = service(
        "web",
        80,
        json!({"spec": {"loadBalancerClass": "example.com/lb"}}),
    );
    assert!(!super::is_balanced(&classed));
    let own = service(
        "web",
        80,
        json!({"spec": {"loadBalancerClass": "trireme.io/node-addresses"}}),
    );
    assert!(super::is_balanced(&own));
    // When another balancer is installed later, it replaces ours: our condition is removed, and
    // its addresses stay.
    let served = after(&plan(&observed(&service("web", 80, json!({})))));
    let replaced = serde_json::to_value(served.as_ref()).expect("a service");
    let replaced: Arc<Service> = object(merged(replaced, theirs));
    let left = after(&plan(&observed(&replaced)));
    assert_eq!(
        serde_json::to_value(left.status.as_ref()).expect("a status"),
        json!({"loadBalancer": {"ingress": [{"ip": "203.0.113.1"}]}, "conditions": []})
    );
}

#[test]
fn a_service_that_needs_no_balancer_any_more_loses_its_addresses() {
    let served = after(&plan(&observed(&service("web", 80, json!({})))));
    assert!(given(&withdraw(&served)).is_empty());
    assert_eq!(withdraw(&after(&withdraw(&served))), Plan::nothing());
}

#[test]
fn ports_of_machines_pods_and_other_services_are_not_taken_away() {
    let ssh = service("git", 22, json!({}));
    let rejected = plan(&observed(&ssh));
    assert!(given(&rejected).is_empty());
    assert_eq!(
        story(&rejected)[1],
        "event PortConflict: Ports of the load balancer are taken: port 22/TCP on node n1 by the machine itself; \
         port 22/TCP on node n2 by the machine itself"
    );
    assert_eq!(
        plan(&observed(&after(&rejected))),
        Plan::nothing(),
        "it is told once"
    );

    let web = service("web", 80, json!({}));
    let mut world = observed(&web);
    let pod = |app: &str| {
        let over = json!({"metadata": {"labels": {"app": app}},
            "spec": {"nodeName": "n1", "containers": [{"name": "c", "ports": [{"containerPort": 8080, "hostPort": 80}]}]}});
        controllers_runtime::testing::pod("proxy", None, over)
    };
    world.pods = vec![pod("other")];
    assert_eq!(given(&plan(&world)), ["10.0.0.2"]);
    // The port belongs to a pod of this Service.
    world.pods = vec![pod("web")];
    assert_eq!(given(&plan(&world)), ["10.0.0.1", "10.0.0.2"]);
}

#[test]
fn of_two_services_with_one_port_the_first_has_it_until_it_goes() {
    let old = service("old", 80, json!({}));
    let new = service("new", 80, json!({"metadata": {"creationTimestamp": ago(5)}}));
    let mut world = observed(&new);
    world.services.push(Arc::clone(&old));
    let rejected = plan(&world);
    assert_eq!(
        story(&rejected)[1],
        "event PortConflict: Ports of the load balancer are taken: port 80/TCP by Service default/old"
    );
    let mut first = observed(&old);
    first.services.push(Arc::clone(&new));
    assert_eq!(given(&plan(&first)), ["10.0.0.1", "10.0.0.2"]);
    // An older Service can't take a port that another one already uses.
    let served = after(&plan(&observed(&new)));
    first.services = vec![Arc::clone(&old), served];
    assert!(given(&plan(&first)).is_empty());
    let gone = observed(&after(&rejected));
    assert_eq!(given(&plan(&gone)), ["10.0.0.1", "10.0.0.2"]);
}

#[test]
fn with_the_local_policy_only_nodes_with_endpoints_are_named() {
    let web = service("web", 80, json!({"spec": {"externalTrafficPolicy": "Local"}}));
    let mut world = observed(&web);
    world.slices = vec![object(
        json!({"metadata": {"name": "web-1", "namespace": "default",
        "labels": {"kubernetes.io/service-name": "web"}}, "addressType": "IPv4", "endpoints": [
            {"addresses": ["10.244.2.2"], "nodeName": "n2", "conditions": {"ready": true}},
            {"addresses": ["10.244.1.2"], "nodeName": "n1", "conditions": {"ready": false}}]}),
    )];
    assert_eq!(given(&plan(&world)), ["10.0.0.2"]);
}

#[test]
fn a_local_service_has_addresses_before_its_pods_start_and_while_they_end() {
    let mut world = observed(&service(
        "web",
        80,
        json!({"spec": {"externalTrafficPolicy": "Local"}}),
    ));
    assert_eq!(given(&plan(&world)), ["10.0.0.1", "10.0.0.2"]);
    world.service = after(&plan(&world));
    let slice = |serving: bool| {
        object(
            json!({"metadata": {"labels": {"kubernetes.io/service-name": "web"}}, "addressType": "IPv4",
            "endpoints": [{"addresses": ["10.244.2.2"], "nodeName": "n2"},
                {"addresses": ["10.244.1.2"], "nodeName": "n1", "conditions": {"ready": false, "serving": serving}}]}),
        )
    };
    world.slices = vec![slice(true)];
    assert_eq!(plan(&world), Plan::nothing());
    world.slices = vec![slice(false)];
    assert_eq!(given(&plan(&world)), ["10.0.0.2"]);
    world.service = after(&plan(&world));
    world.slices.clear();
    assert_eq!(plan(&world), Plan::nothing());
}

/// Plans `service` while `other` exists.
fn beside(service: &Arc<Service>, other: &Arc<Service>) -> Plan {
    let mut world = observed(service);
    world.services.push(Arc::clone(other));
    plan(&world)
}

#[test]
fn an_older_service_that_adds_a_port_neither_takes_it_nor_learns_who_has_it() {
    let old = after(&plan(&observed(&service("old", 80, json!({})))));
    let old = object(merged(
        json!(old),
        json!({"spec": {"ports": [{"port": 80}, {"port": 443}]}}),
    ));
    let elsewhere = json!({"metadata": {"namespace": "b", "creationTimestamp": ago(5)}});
    let holder = after(&plan(&observed(&service("new", 443, elsewhere))));
    assert_eq!(beside(&holder, &old), Plan::nothing());
    // Earlier releases listed no ports in the status.
    let ingress = json!([{"ip": "10.0.0.1"}, {"ip": "10.0.0.2"}]);
    let unlisted = object(merged(
        json!(holder),
        json!({"status": {"loadBalancer": {"ingress": ingress}}}),
    ));
    assert_eq!(after(&beside(&unlisted, &old)).status, holder.status);
    for holder in [holder, unlisted] {
        assert_eq!(
            story(&beside(&old, &holder))[1..],
            [
                "event PortConflict: Ports of the load balancer are taken: port 443/TCP by a Service of another namespace"
            ]
        );
    }
}

#[test]
fn external_ips_and_node_ports_keep_a_port_only_if_they_were_first() {
    let web = service("web", 443, json!({}));
    let served = after(&plan(&observed(&web)));
    for (spec, left) in [
        (
            json!({"type": "ClusterIP", "externalIPs": ["10.0.0.1"]}),
            &["10.0.0.2"][..],
        ),
        (
            json!({"type": "NodePort", "ports": [{"port": 1, "nodePort": 443}]}),
            &[],
        ),
    ] {
        let other = service(
            "other",
            443,
            json!({"metadata": {"namespace": "b"}, "spec": spec}),
        );
        assert_eq!(given(&beside(&web, &other)), left);
        assert_eq!(beside(&served, &other), Plan::nothing());
    }
}

#[test]
fn a_controller_that_keeps_emptying_the_status_gets_the_service() {
    let emptied = |plan: &Plan| -> Arc<Service> {
        object(merged(
            json!(after(plan)),
            json!({"status": {"loadBalancer": {"ingress": []}}}),
        ))
    };
    let first = plan(&observed(&service("web", 80, json!({}))));
    let second = plan(&observed(&emptied(&first)));
    assert_eq!(given(&second).len(), 2);
    assert_eq!(plan(&observed(&after(&second))), Plan::nothing());
    let mut much_later = observed(&emptied(&second));
    much_later.now += jiff::SignedDuration::from_hours(1);
    assert_eq!(given(&plan(&much_later)).len(), 2);
    let third = plan(&observed(&emptied(&second)));
    assert!(given(&third).is_empty());
    assert_eq!(plan(&observed(&emptied(&third))), Plan::nothing());
    let younger = service("young", 80, json!({}));
    assert_eq!(
        given(&beside(&younger, &after(&third))).len(),
        2,
        "its port is free"
    );
}

#[test]
fn a_new_service_that_asks_for_an_address_is_left_to_others() {
    let annotated = |key: &str, value: &str| json!({"metadata": {"annotations": {key: value}}});
    let at_node_address = service("web", 80, json!({"spec": {"loadBalancerIP": "10.0.0.1"}}));
    assert_eq!(given(&plan(&observed(&at_node_address))).len(), 2);
    let azure = "service.beta.kubernetes.io/azure-load-balancer-internal";
    let served = after(&plan(&observed(&service("web", 80, annotated(azure, "false")))));
    for request in [
        json!({"spec": {"loadBalancerIP": "203.0.113.1"}}),
        annotated("metallb.io/address-pool", "a"),
        annotated("networking.gke.io/load-balancer-type", "Internal"),
        annotated(azure, "true"),
    ] {
        let left = plan(&observed(&service("web", 80, request.clone())));
        assert!(given(&left).is_empty(), "{request}");
        assert_eq!(plan(&observed(&after(&left))), Plan::nothing());
        let withdrawn = service("web", 80, json!({"status": after(&left).status}));
        assert_eq!(given(&plan(&observed(&withdrawn))).len(), 2);
        let later = object(merged(json!(served), request.clone()));
        if request.to_string().contains("load-balancer") {
            assert!(given(&plan(&observed(&later))).is_empty(), "{request}");
        } else {
            assert_eq!(plan(&observed(&later)), Plan::nothing());
        }
        let ours = merged(
            request,
            json!({"spec": {"loadBalancerClass": "trireme.io/node-addresses"}}),
        );
        assert_eq!(given(&plan(&observed(&service("web", 80, ours)))).len(), 2);
    }
}

#[test]
fn the_labels_of_k3s_choose_the_nodes() {
    let labelled = |enabled: &str, pool: &str| json!({"metadata": {"labels": {"svccontroller.k3s.cattle.io/enablelb": enabled, "svccontroller.k3s.cattle.io/lbpool": pool}}});
    for (pool, expected) in [
        ("", &["10.0.0.3", "10.0.0.4"][..]),
        ("inner", &["10.0.0.3"]),
        ("other", &[]),
    ] {
        let mut world = observed(&service("web", 80, labelled("", pool)));
        world.nodes.extend([
            node("n3", "10.0.0.3", labelled("true", "inner")),
            node("n4", "10.0.0.4", labelled("true", "outer")),
            node("n5", "10.0.0.5", labelled("false", "inner")),
        ]);
        assert_eq!(given(&plan(&world)), expected, "{pool}");
    }
}

#[test]
fn a_tainted_server_gets_no_new_service() {
    let mut world = observed(&service("web", 80, json!({})));
    let served = after(&plan(&world));
    let taint = json!({"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"});
    world.nodes[0] = node("n1", "10.0.0.1", json!({"spec": {"taints": [taint]}}));
    assert_eq!(given(&plan(&world)), ["10.0.0.2"]);
    let new = std::mem::replace(&mut world.service, served);
    assert_eq!(plan(&world), Plan::nothing());
    world.service = new;
    world.nodes.pop();
    assert_eq!(given(&plan(&world)), ["10.0.0.1"], "no worker is left");
}

/// Plans with a server that isn't ready, and has reported only one port.
fn with_server(service: &Arc<Service>) -> Plan {
    let mut world = observed(service);
    let server = json!({"status": {"conditions": []}, "metadata": {
        "labels": {"node-role.kubernetes.io/control-plane": ""},
        "annotations": {"trireme.io/host-ports": "tcp/2222"}}});
    world.nodes[0] = node("n1", "10.0.0.1", server);
    plan(&world)
}

#[test]
fn the_virtual_ip_comes_first_where_it_works() {
    for (spec, expected) in [
        (json!({}), &["10.0.0.100", "10.0.0.2"][..]),
        (json!({"loadBalancerIP": "10.0.0.100"}), &["10.0.0.100"]),
        (json!({"externalTrafficPolicy": "Local"}), &["10.0.0.2"]),
        (json!({"ipFamilies": ["IPv6"]}), &["10.0.0.2"]),
    ] {
        let first = with_server(&service("web", 80, json!({"spec": spec})));
        assert_eq!(given(&first), expected);
        assert_eq!(with_server(&after(&first)), Plan::nothing());
        assert!(given(&withdraw(&after(&first))).is_empty());
    }
}

#[test]
fn a_service_keeps_its_first_address_when_it_gets_the_virtual_ip() {
    let web = service("web", 80, json!({}));
    let mut released = observed(&web);
    released.virtual_ip = None;
    released.nodes.remove(0);
    let upgraded = with_server(&after(&plan(&released)));
    assert_eq!(given(&upgraded), ["10.0.0.2", "10.0.0.100"]);
    assert_eq!(with_server(&after(&upgraded)), Plan::nothing());
    // A new port makes the controller write the addresses again.
    for served in [upgraded, with_server(&web)] {
        let status = json!({"status": after(&served).status});
        assert_eq!(given(&with_server(&service("web", 81, status))), given(&served));
    }
}

#[test]
fn no_service_gets_a_port_of_the_servers_at_the_virtual_ip() {
    for port in [22, 2222, 2379, 8443, 10250] {
        let refused = with_server(&service(
            "web",
            port,
            json!({"spec": {"loadBalancerIP": "10.0.0.100"}}),
        ));
        assert!(given(&refused).is_empty(), "{port}");
        assert!(story(&refused)[1].contains(&format!("port {port}/TCP of the virtual IP")));
    }
}

fn behind_nat(number: u8, metadata: Value) -> Arc<Node> {
    let internal = format!("10.0.0.{number}");
    let addresses = json!([{"type": "InternalIP", "address": internal},
        {"type": "ExternalIP", "address": format!("203.0.113.{number}")}]);
    let over = json!({"metadata": metadata, "status": {"addresses": addresses}});
    node(&format!("n{number}"), &internal, over)
}

#[test]
fn a_node_is_published_with_its_external_address_unless_that_is_from_a_cloud_provider() {
    let mut world = observed(&service("web", 80, json!({})));
    let provided = json!({"annotations": {"alpha.kubernetes.io/provided-node-ip": "10.0.0.3"}});
    world.nodes[0] = behind_nat(1, json!({}));
    world.nodes.push(behind_nat(3, provided));
    assert_eq!(given(&plan(&world)), ["10.0.0.2", "10.0.0.3", "203.0.113.1"]);
}

#[test]
fn a_port_at_the_internal_address_of_a_node_behind_nat_stays_with_who_had_it_first() {
    let over = json!({"metadata": {"namespace": "other"}, "spec": {"type": "ClusterIP",
        "externalIPs": ["10.0.0.1"], "ports": [{"port": 80}]}});
    let other = service("other", 80, over);
    let world = |web: &Arc<Service>, has_other: bool| {
        let mut world = observed(web);
        world.nodes[0] = behind_nat(1, json!({}));
        world.services.extend(has_other.then(|| Arc::clone(&other)));
        world
    };
    let web = service("web", 80, json!({}));
    assert_eq!(given(&plan(&world(&web, true))), ["10.0.0.2"]);
    let served = after(&plan(&world(&web, false)));
    assert_eq!(plan(&world(&served, true)), Plan::nothing());
}
