//! What the built-in parts leave on a real machine when they are turned off.

use super::{World, eventually, shell};
use serde_json::json;

/// The cluster must have a NetworkPolicy.
pub async fn parts_leave_the_machine_and_return(world: &World) {
    let disable = |list: &str| {
        let namespace = json!({"metadata": {"annotations": {"trireme.io/disabled": list}}});
        world.api.put("namespaces", "", "kube-system", namespace);
    };
    let traces = || {
        let machine = shell("nft list ruleset; ip address; ss -Hlntu");
        let ours = [
            "trireme-policies",
            "10.96.0.10/32",
            "10.96.0.10:10253",
            ":10256",
            &world.config.service_cidr,
        ];
        ours.map(|trace| machine.contains(trace))
    };
    shell("ip address add 192.0.2.53/32 dev lo");
    disable("network-policy,service-proxy,dns");
    eventually("a machine without the parts", || traces() == [false; 5]).await;
    assert!(shell("ip address").contains("192.0.2.53"));
    world.node_is_ready().await;

    let _name_server = std::net::UdpSocket::bind("0.0.0.0:53").expect("a free port");
    let other_server = std::net::UdpSocket::bind("0.0.0.0:10253").expect("a free port");
    disable("");
    eventually("a node that says why it isn't ready", || {
        let node = world
            .api
            .get("nodes", "", &world.config.node_name)
            .expect("a node");
        node["status"]["conditions"]
            .to_string()
            .contains("failed to serve cluster DNS: failed to listen on 10.96.0.10:10253")
    })
    .await;
    drop(other_server);
    eventually("a machine with the parts", || traces() == [true; 5]).await;
    world.node_is_ready().await;
}
