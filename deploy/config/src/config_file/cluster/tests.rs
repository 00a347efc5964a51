use super::{ClusterFile, schema};
use clap::{Arg, Command};

const HEAD: &str = "apiVersion: trireme.io/v1\nkind: Cluster\n";
const FILE: &str = "servers: {endpoint: api.example.com, store: 'https://etcd:2379'}
nodes: {max-pods: 200, shutdown-grace-period: 1m}
machines:
- {name: w1, max-pods: 50}
- {name: m1, role: server, address: 10.0.0.1}
- {name: m2, role: server}
";

fn parse(text: &str) -> anyhow::Result<ClusterFile> {
    Ok(ClusterFile::parse(&format!("{HEAD}{text}"))?.expect("a cluster file"))
}

fn line(name: &'static str, machine: &str) -> Result<String, String> {
    let keys = ["address", "endpoint", "max-pods", "server", "store"];
    let command = Command::new(name).args(keys.map(|key| Arg::new(key).long(key)));
    let flags = parse(FILE).unwrap().flags(&command, machine);
    let flags = flags.map_err(|error| error.to_string())?;
    Ok(flags.into_values().flatten().collect::<Vec<_>>().join(" "))
}

#[test]
fn each_machine_gets_its_own_flags() {
    let first = "--address=10.0.0.1 --endpoint=api.example.com --max-pods=200 --store=https://etcd:2379";
    assert_eq!(line("init", "m1").unwrap(), first);
    assert_eq!(line("join", "m2").unwrap(), "--max-pods=200 --server");
    assert_eq!(line("join", "w1").unwrap(), "--max-pods=50");
    assert_eq!(line("join", "unlisted").unwrap(), "--max-pods=200");
}

#[test]
fn only_the_first_server_founds_the_cluster() {
    for machine in ["m2", "w1", "unlisted"] {
        assert!(
            line("init", machine)
                .unwrap_err()
                .contains("only the first server, m1")
        );
    }
}

#[test]
fn a_machine_asks_the_other_servers_and_then_their_shared_address() {
    let file = parse(FILE).unwrap();
    assert_eq!(file.contacts("w1"), ["10.0.0.1", "m2", "api.example.com"]);
    assert_eq!(file.contacts("m1"), ["m2", "api.example.com"]);
}

#[test]
fn a_mistake_is_named_with_its_line() {
    for (text, said) in [
        ("server: {a: b}", "line 3: unknown key `server`"),
        ("servers:\n  max-pods: 5", "line 4: unknown key `max-pods`"),
        ("servers: {address: 10.0.0.1}", "unknown key `address`"),
        ("nodes: {pod-cidr: 10.1.0.0/16}", "unknown key `pod-cidr`"),
        ("nodes: {max-pods: many}", "line 3: max-pods"),
        (
            "servers: {scheduler-config: here.yaml}",
            "expected an absolute path",
        ),
        ("nodes: {maxPods: 5}", "use `max-pods` under `nodes`"),
        ("servers: {podPidsLimit: 5}", "use `pod-max-pids` under `nodes`"),
        ("servers: {tls-san: a}", "use `endpoint` under `servers`"),
        ("servers: {hardend: true}", "a similar one is `hardened`"),
        (
            "nodes: {register-with-taints: [{key: a}]}",
            "expected KEY=VALUE:EFFECT",
        ),
        ("metadata: {uid: prod}", "16 hexadecimal digits"),
        ("metadata: {name: ''}", "expected a text"),
        ("machines: {m1: {}}", "expected a list"),
        ("machines: [{role: server}]", "has no name"),
        ("machines: [{name: a, role: master}]", "role"),
        ("machines: [{name: A}]", "isn't a valid node name"),
        ("machines: [{name: a}, {name: a}]", "two machines are called a"),
        (
            "machines: [{name: a, address: 10.0.0.1}, {name: b, address: 10.0.0.1}]",
            "b has the address of a",
        ),
    ] {
        let error = format!("{:#}", parse(text).expect_err(text));
        assert!(error.contains(said), "{text}: {error}");
    }
    assert!(ClusterFile::parse("max-pods: 5").unwrap().is_none());
    assert!(ClusterFile::parse("kind: Cluster\napiVersion: kind.x-k8s.io/v1alpha4").is_err());
}

#[test]
fn the_schema_has_the_types_of_the_flags() {
    let schema = schema();
    let key = |section: &str, key: &str| schema["properties"][section]["properties"][key].clone();
    assert_eq!(key("nodes", "max-pods")["type"], "integer");
    assert_eq!(key("servers", "anonymous-auth")["type"], "boolean");
    assert_eq!(key("servers", "cni")["enum"][1], "wireguard");
    assert_eq!(key("servers", "endpoint")["anyOf"][1]["type"], "array");
    assert!(key("servers", "pki").is_null());
}

#[test]
fn the_forms_of_kubernetes_are_accepted_and_a_machine_adds_to_the_labels() {
    let text = "metadata: {name: shop, uid: 0123456701234567}
nodes: {hardened: 'true', node-labels: {a: yes, b: 1.10}, eviction-hard: {nodefs.available: 10%}}
machines: [{name: w1, role: worker, node-labels: 'a=no,c=d', system-reserved: {cpu: 200m}}]";
    let file = parse(text).unwrap();
    assert_eq!(file.metadata.uid.unwrap().to_string(), "0123456701234567");
    let keys = ["eviction-hard", "hardened", "node-labels", "system-reserved"];
    let join = Command::new("join").args(keys.map(|key| Arg::new(key).long(key)));
    let expected = [
        "--eviction-hard=nodefs.available<10%",
        "--hardened",
        "--node-labels=b=1.10,a=no,c=d",
        "--system-reserved=cpu=200m",
    ];
    assert_eq!(
        file.flags(&join, "w1")
            .unwrap()
            .into_values()
            .flatten()
            .collect::<Vec<_>>(),
        expected
    );
}

#[test]
fn a_release_needs_a_binary_for_each_architecture() {
    let [a, b] = ["a", "b"].map(|name| format!("{{from: /{name}, sha256: {}}}", name.repeat(64)));
    let mixed = std::collections::BTreeSet::from(["amd64", "arm64"].map(str::to_owned));
    let for_arm = |text: String| {
        let release = parse(&format!("release: {text}"))?.release.unwrap();
        release.check(&mixed)?;
        anyhow::Ok(release.binary("arm64")?.from.clone())
    };
    assert_eq!(for_arm(format!("{{amd64: {a}, arm64: {b}}}")).unwrap(), "/b");
    for (text, said) in [
        (a.clone(), "has one binary"),
        (format!("{{amd64: {a}}}"), "no binary for arm64"),
        (format!("{{amd64: {a}, arm64: {a}}}"), "its own binary"),
        (format!("{{amd64: {a}, aarch64: {b}}}"), "not `aarch64`"),
    ] {
        let error = for_arm(text).unwrap_err().to_string();
        assert!(error.contains(said), "{error}");
    }
}
