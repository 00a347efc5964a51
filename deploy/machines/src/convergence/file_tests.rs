//! What a cluster makes of a file, before it stores anything.

use super::export::Exported;
use super::removals::Removals;
use super::review::{self, Facts};
use super::target_cluster::Joined;
use super::tests::{file, wanted};
use super::wanted::Wanted;
use crate::desired::state::State;
use nodeagent_server::NodeResources;
use std::path::Path;
use trireme_config::check::NodeFacts;
use trireme_config::config_file::cluster::{ClusterFile, Role};

const USUAL: &str = "
servers: {hardened: true, endpoint: [API.example.com, '10.0.0.8:6443'], virtual-ip: 10.0.0.9, audit-log-path: '-',
  authorization-mode: 'Node,RBAC', anonymous-auth: false, node-monitor-grace-period: 50s, node-eviction-rate: 1,
  certificate-validity: 90d, store-quota: 8Gi, history-retention: 7d, service-node-port-range: 20000-32767,
  service-account-issuer: ['https://id.example.com', 'https://kubernetes.default.svc.cluster.local']}
nodes: {hardened: true, seccomp-default: false, max-pods: 250, node-labels: {a: b}, pod-max-pids: -1,
  system-reserved: 'cpu=200m,memory=500Mi,pid=1000', node-lease-duration-seconds: 40, container-log-max-size: 50Mi,
  eviction-hard: {memory.available: 500Mi, nodefs.available: 15%}, eviction-soft-grace-period: memory.available=90s}
machines: [{name: w1, node-labels: c=d, register-with-taints: 'db:NoExecute', eviction-soft: memory.available<1Gi}]";

/// Each line has a file, and what its refusal says.
const HARMFUL: &str = "\
nodes: {eviction-hard: nodefs.available<90%} | must stay free
nodes: {eviction-hard: memory.available<500m} | must stay free
nodes: {eviction-hard: memory.available<500Gi} | w1: the node's size, reservations and eviction thresholds leave pods 0%
nodes: {eviction-hard: imagefs.available<80Gi} | 20% of its disk
nodes: {eviction-hard: pid.available<4000000} | process ids
nodes: {eviction-hard: ''} | no threshold
nodes: {eviction-soft: memory.available<1Gi} | needs an entry
nodes: {eviction-minimum-reclaim: nodefs.available=100%} | must stay free
nodes: {system-reserved: cpu=500} | with its unit
nodes: {system-reserved: cpu=1500m} | less than they request
nodes: {system-reserved: memory=3Gi}; machines: [{name: w1, kube-reserved: memory=3Gi}] | of its memory
nodes: {node-memory-mib: 16} | a number from 512
nodes: {max-pods: 1} | a number from 5
nodes: {max-pods: 20} | has 30 pods
nodes: {max-pods: 1000} | 253 addresses
nodes: {pod-max-pids: 4} | 0 or a number
nodes: {register-with-taints: 'a:NoExecute'} | every node
nodes: {node-labels: kubernetes.io/hostname=a} | replaces a label
nodes: {cluster-dns: 8.8.8.8} | not 10.96.0.10
nodes: {resolv-conf: /dev/null} | no DNS server
nodes: {container-log-max-size: 50m} | a size from
machines: [{name: later, container-log-max-size: 50MB}] | node later: container-log-max-size
nodes: {image-gc-high-threshold: 70} | must be less
nodes: {node-lease-duration-seconds: 40} | count as lost
nodes: {cgroup-driver: systemd} | drain
nodes: {cloud-provider: external} | cloud controller
nodes: {registry-mirror: docker.io} | REGISTRY=URL
nodes: {unreserved-ports: '0.0.0.0:6443'} | any Service
servers: {endpoint: 'https://api.shop.test:6443'} | a DNS name
servers: {endpoint: 'a.test,b.test'} | a DNS name
servers: {virtual-ip: 10.0.0.4}; machines: [{name: w1, address: 10.0.0.4}] | belongs to w1
servers: {virtual-ip: 10.96.0.10} | belongs to service-cidr
servers: {certificate-validity: 12m} | a duration from 24h
servers: {node-monitor-grace-period: 5s} | count as lost
servers: {default-unreachable-toleration-seconds: 0} | a number from 1
servers: {unhealthy-zone-threshold: 55} | to 1
servers: {node-eviction-rate: NaN} | finite
servers: {authorization-mode: RBAC} | lacks Node
servers: {authorization-mode: AlwaysAllow} | administrator
servers: {authorization-mode: 'Node,rbac'} | unknown authorizer
servers: {disable-admission-plugins: ServiceAccount} | rely
servers: {enable-admission-plugins: AlwaysPullImages} | no registry
servers: {service-account-issuer: 'https://new'} | tokens of all pods
servers: {api-audiences: vault} | tokens of all pods
servers: {service-node-port-range: 1-65535} | own port
servers: {service-node-port-range: 40000-41000} | lacks the port 30080
servers: {store-quota: 1Gi} | already holds
servers: {disable: dns} | addons disable
servers: {history-retention: 0} | undone
servers: {tls-cipher-suites: NONSENSE} | not supported
servers: {hardened: true, audit-log-path: /etc/trireme/ca.key} | path of a log";

fn state(text: &str) -> State {
    let Wanted { servers, nodes, .. } = wanted(text, &State::default()).unwrap();
    State {
        nodes,
        ..State::first(servers)
    }
}

fn refusal(text: &str, state: &State) -> String {
    let mut facts = Facts::from_file(&file(text));
    let node = NodeFacts {
        capacity: NodeResources::parse(&["cpu=4", "memory=8Gi", "ephemeral-storage=100Gi"]).unwrap(),
        requested: NodeResources::parse(&["cpu=3"]).unwrap(),
        pods: 30,
    };
    facts.nodes.insert("w1".to_owned(), node);
    facts.cluster.node_ports.insert(30_080);
    facts.cluster.store_bytes = 1 << 30;
    facts.cluster.local_image = Some("app".to_owned());
    match wanted(text, state).and_then(|wanted| review::findings(&wanted, Some(state), &facts)) {
        Ok(findings) => findings
            .0
            .into_iter()
            .map(|finding| finding.text + "\n")
            .collect(),
        Err(error) => format!("{error:#}"),
    }
}

#[test]
fn harmful_files_are_refused_unless_the_cluster_has_their_values_already() {
    for line in HARMFUL.lines() {
        let (text, reason) = line.split_once(" | ").unwrap();
        let text = text.replace("; ", "\n");
        let said = refusal(&text, &State::default());
        assert!(said.contains(reason), "{line}\n{said}");
        if wanted(&text, &State::default()).is_ok() {
            let unrelated = text.replace("nodes: {", "nodes: {seccomp-default: true, ");
            let unrelated = unrelated.replace("servers: {", "servers: {audit-log-maxage: 7, ");
            assert_eq!(refusal(&unrelated, &state(&text)), "", "{line}");
        }
    }
}

#[test]
fn usual_values_and_improvements_pass() {
    let tight = state("nodes: {system-reserved: memory=6Gi}");
    assert_eq!(refusal("nodes: {system-reserved: memory=5Gi}", &tight), "");
    assert_eq!(refusal(USUAL, &State::default()), "");
}

#[test]
fn a_new_cluster_may_take_risks_but_no_machine_gets_nonsense() {
    let check = |text| review::check_new_cluster(&file(text), Path::new("/p"));
    check("servers: {pod-cidr: 10.1.0.0/16, disable: dns}\nnodes: {cluster-dns: 169.254.20.10}").unwrap();
    assert!(check("machines: [{name: w9, container-log-max-size: 50m}]").is_err());
}

#[test]
fn an_edit_of_a_named_file_is_checked() {
    let profiles = tempfile::NamedTempFile::new().unwrap();
    let write = |name: &str| {
        let head = "kind: KubeSchedulerConfiguration\napiVersion: kubescheduler.config.k8s.io/v1";
        std::fs::write(
            &profiles,
            format!("{head}\nprofiles: [{{schedulerName: {name}}}]"),
        )
        .unwrap();
    };
    let text = format!("servers: {{scheduler-config: {}}}", profiles.path().display());
    write("default-scheduler");
    assert_eq!(refusal(&text, &State::default()), "");
    let state = state(&text);
    write("packing");
    assert!(refusal(&text, &state).contains("stay pending"));
}

#[test]
fn an_absent_section_keeps_its_settings_and_an_empty_one_removes_them() {
    let state = state(
        "servers: {hardened: true, endpoint: [a, b]}\nnodes: {max-pods: 50}\nmachines: [{name: w1, hardened: true}]",
    );
    for (text, guarded, others) in [
        ("backups: {every: 1h}", 0, 0),
        ("servers:\nnodes:\nmachines:", 0, 0),
        ("servers: {}", 1, 0),
        ("servers: {hardened: true, endpoint: a}", 1, 0),
        ("nodes: {}", 0, 1),
        ("machines: []", 1, 0),
    ] {
        let wanted = wanted(text, &state).unwrap();
        let removals = Removals::from_settings(&wanted, &state);
        assert_eq!(
            (removals.guarded.len(), removals.others.len()),
            (guarded, others),
            "{text}"
        );
        assert_eq!(wanted.differences(&state).len(), guarded + others, "{text}");
    }
}

#[test]
fn backups_are_not_given_up_without_a_question() {
    let policy = |text: &str| file(&format!("backups: {{{text}}}")).backups.unwrap();
    for (text, asks) in [
        ("s3: {url: 's3://b/p'}, every: 1h, keep: 99", false),
        ("s3: {url: 's3://b/p'}, keep: 1", true),
        ("s3: {url: 's3://b/other'}", true),
        ("s3: {url: 's3://b/p'}, every: 1m", true),
        ("every: 1h", true),
        ("disabled: true", true),
    ] {
        let mut removals = Removals::default();
        removals.add_backups(&policy("s3: {url: 's3://b/p'}"), &policy(text));
        assert_eq!(removals.guarded.len(), usize::from(asks), "{text}");
    }
    let mut removals = Removals::default();
    removals.add_backups(&policy("every: 6h, keep: 28"), &policy("every: 1m, keep: 3"));
    assert!(removals.guarded[0].ends_with("reach back 3m0s instead of 168h0m0s"));
}

#[test]
fn an_exported_file_has_the_whole_state() {
    let state = state(USUAL);
    assert_eq!(
        state.nodes.for_node("w1")["node-labels"],
        serde_json::json!(["a=b", "c=d"])
    );
    let text = yaml::to_string(&Exported::new(&state, Vec::new())).unwrap();
    let file = ClusterFile::parse(&text).unwrap().unwrap();
    let wanted = Wanted::new(&file, &State::default(), Path::new("/p")).unwrap();
    assert_eq!((wanted.servers, wanted.nodes), (state.servers, state.nodes));
}

#[test]
fn keys_that_apply_ignores_are_named() {
    let notes = super::locations::ignored(
        &file("servers: {election-timeout: 5000, memory-budget: 2Gi, hardened: true}"),
        &[],
    );
    assert!(
        notes.concat().contains(": election-timeout, memory-budget;"),
        "{notes:?}"
    );
}

#[test]
fn the_state_of_a_copy_has_no_way_back_to_the_original() {
    let original = state("servers: {virtual-ip: 10.0.0.9}\nnodes: {cloud-provider: external, max-pods: 50}");
    let copy = original.for_copy(Default::default());
    assert!(copy.servers.values.is_empty() && copy.fallback.values.is_empty());
    assert_eq!(copy.nodes.all.keys().collect::<Vec<_>>(), ["max-pods"]);
}

#[test]
fn a_new_folder_for_backups_must_be_writable() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("file"), "").unwrap();
    let findings = |below: &str| {
        let text = format!("backups: {{folder: {}/{below}}}", directory.path().display());
        review::check_backups(&Default::default(), &file(&text).backups.unwrap())
            .0
            .len()
    };
    assert_eq!((findings("new/backups"), findings("file/backups")), (0, 1));
    assert_eq!(directory.path().read_dir().unwrap().count(), 1);
}

#[test]
fn an_exported_server_without_a_node_causes_no_note() {
    let joined = |has_node| {
        vec![Joined {
            name: "m1".to_owned(),
            role: Role::Server,
            has_node,
            address: None,
        }]
    };
    let text = yaml::to_string(&Exported::new(&State::default(), joined(false))).unwrap();
    let file = ClusterFile::parse(&text).unwrap().unwrap();
    let notes = |has_node| super::locations::ignored(&file, &joined(has_node)).len();
    assert_eq!((notes(false), notes(true)), (0, 1));
}
