//! The warning about a pod that doesn't listen where a Service sends it connections.

use super::World;
use nodeagent_server::NodeHost as _;
use serde_json::json;
use std::path::Path;
use std::time::Duration;

impl World {
    async fn listen(&self, table: &str, address: &str) {
        let path = Path::new("/proc/7/net").join(table);
        let line = format!("0: {address} 0:0 0A");
        self.host
            .replace_file(&path, line.as_bytes())
            .await
            .expect("a table");
    }
}

#[tokio::test]
async fn a_warning_names_the_refused_ports_and_the_listeners() {
    let mut world = World::new().await;
    world.config.port_check_interval = Duration::from_millis(20);
    // So the warning would also name a port with a listener, if the agent connected to it.
    world.host.refuse_connections(true);
    world.listen("tcp", "0100007F:1F90").await;
    world
        .listen("tcp6", "00000000000000000000000000000000:0050")
        .await;
    world.start_rigged();
    world.pod(json!({"containers": [{"name": "c", "image": "busybox:1"}]}));
    world.ready("True").await;
    let pod = world.api.get("pods", "default", "p").expect("a pod");
    let ip = pod["status"]["podIP"].as_str().expect("an address");
    let slice = json!({"addressType": "IPv4", "ports": [{"port": 80}, {"port": 8080}, {"port": 9090}],
        "endpoints": [{"addresses": [ip], "nodeName": "n1"}]});
    world.api.put("endpointslices", "default", "web", slice);
    let both = format!("to {ip}:8080, {ip}:9090; it listens on 127.0.0.1:8080, [::]:80");
    world.warning("NotListening", &both).await;
    world.listen("tcp", "00000000:1F90").await;
    world.warning("NotListening", &format!("to {ip}:9090; ")).await;
    world.cancel.cancel();
}
