//! A local cluster from the file of a real one.

use crate::world::World;

const FILE: &str = "
apiVersion: trireme.io/v1
kind: Cluster
metadata: {name: shop, uid: 0123456789abcdef}
servers: {virtual-ip: 192.0.2.9, default-not-ready-toleration-seconds: 77}
machines:
- {name: m1, role: server, address: 192.0.2.1, max-pods: 40, zone: a, register-with-taints: [db=yes:PreferNoSchedule]}
release: {from: /absent, sha256: '0000000000000000000000000000000000000000000000000000000000000000'}
";

#[test]
fn a_twin_has_the_settings_of_the_file_and_none_of_its_addresses() {
    let world = World::existing(&format!("e2e-twin-{}", std::process::id()));
    let file = world.file("cluster.yaml", FILE).to_string_lossy().into_owned();
    let said = world.trireme(&["up", "--config", &file]);
    assert!(said.contains("leaves out: release, virtual-ip"), "{said}");
    assert!(!said.contains("doesn't report its settings"), "{said}");
    assert!(!said.contains("doesn't change a region or zone"), "{said}");
    let mut schedule = world.trireme_command(&["node", "ssh", "--"]);
    schedule.arg(crate::loopback::trireme().get_program());
    schedule.args(["backup", "schedule", "--s3", "s3://backups/twin"]);
    schedule.args(["--s3-endpoint", "http://127.0.0.1:1"]);
    let refusal = schedule.output().expect("a shell").stderr;
    let refusal = String::from_utf8_lossy(&refusal);
    assert!(refusal.contains("doesn't back up to a bucket"), "{refusal}");
    world.kubectl_until(&["get", "nodes", "-o", "jsonpath={..capacity.pods}"], |pods| {
        pods == "40"
    });
    let registered = r#"jsonpath={..labels.topology\.kubernetes\.io/zone} {..taints[?(@.key=="db")].value}"#;
    assert_eq!(world.kubectl(&["get", "nodes", "-o", registered]), "a yes");
    let run = [
        "run",
        "p",
        "--image=i",
        "--dry-run=server",
        "-o",
        "jsonpath={.spec.tolerations[0].tolerationSeconds}",
    ];
    assert_eq!(world.kubectl(&run), "77");
    assert!(
        world
            .trireme(&["up", "--config", &file])
            .contains("nothing to change")
    );
    world.file("cluster.yaml", &format!("{FILE}addons: [ingress]"));
    let said = world.trireme(&["apply", "-f", &file, "--dry-run"]);
    assert!(said.contains("addons: ingress is to be enabled"), "{said}");
    world.file("cluster.yaml", &world.trireme(&["apply", "--export"]));
    let said = world.trireme(&["apply", "-f", &file]);
    assert!(said.contains("nothing to change"), "{said}");
}
