//! Three servers, each with a member of the store, and two workers.

use crate::founding::{first_answer, five_machines, init, lan, status_says, tell};
use std::time::{Duration, Instant};
use test_harness::{Disk, Machine, wait};

#[test]
fn five_commands_make_a_cluster_that_survives_its_machines() {
    let lan = lan();
    let began = Instant::now();
    let mut machines = five_machines(&lan, "--dedicated-servers");
    tell("five machines are ready after", began);
    machines[0].kubectl("create deployment hello --image=trireme/hello:1 --replicas=2");
    first_answer(&machines[0], "hello");
    tell("the first pod answers after", began);

    let nodes = machines[1].kubectl("get nodes --no-headers");
    assert_eq!(
        nodes.lines().filter(|line| line.contains(" Ready ")).count(),
        5,
        "{nodes}"
    );
    assert_eq!(
        nodes
            .lines()
            .filter(|line| line.contains("control-plane"))
            .count(),
        3,
        "{nodes}"
    );
    let servers = "get nodes -l trireme.io/server -o name";
    machines[1].kubectl_until(servers, |names| names.lines().count() == 3);
    let tainted = "get nodes -o jsonpath={.items[*].spec.taints[*].key}";
    machines[1].kubectl_until(tainted, |keys| keys.matches("control-plane").count() == 3);
    let servers = machines[2].trireme("server list");
    assert_eq!(servers.matches("serving").count(), 3, "{servers}");

    // The first server loses its power and its data.
    // The others continue, and it returns with the same command.
    let began = Instant::now();
    machines[0].kill();
    machines[1].kubectl_until("create configmap while-away", |_| true);
    tell("a write succeeds after the loss of the founder after", began);
    machines[0].wipe("/var/lib/trireme-server");
    let began = Instant::now();
    machines[0].start("init");
    machines[0].says("ready", 2);
    tell("the founder is back without its data after", began);
    machines[0].kubectl("get configmap while-away");
    let cluster = "get namespace kube-system -o jsonpath={.metadata.uid}";
    let uids: Vec<String> = machines[..3]
        .iter()
        .map(|server| server.kubectl(cluster))
        .collect();
    assert!(uids.iter().all(|uid| *uid == uids[1]), "two clusters: {uids:?}");

    // A server gets another address, and keeps its member.
    machines[2].kill();
    // Soon after joining, its saved list of members doesn't have its name yet.
    let list = "/etc/trireme/store-members.json";
    let nameless = machines[2].run("cat", &[list]).replace(machines[2].name(), "");
    machines[2].run(
        "sh",
        &["-c", "printf %s \"$0\" > \"$1\"", nameless.trim_end(), list],
    );
    machines[2].move_to("10.77.0.13");
    machines[2].start_until_ready("join 10.77.0.1 --server --address 10.77.0.13");
    let servers = machines[0].trireme("server list");
    let is_moved = |line: &str| line.contains("10.77.0.13 ") && !line.contains(" down ");
    assert!(servers.lines().any(is_moved), "{servers}");

    // A server that is gone is removed by another one. The first attempt can't revoke its node.
    let damage = "cd /etc/trireme; etcdctl --endpoints https://10.77.0.2:2379 --cacert store-ca.crt \
                  --cert apiserver-store-client.crt --key apiserver-store-client.key --dial-timeout 30s \
                  --command-timeout 30s put /registry/trireme/revocations damaged";
    machines[1].run("sh", &["-c", damage]);
    let name = machines[2].name().to_owned();
    machines[2].kill();
    let refusal = machines[1].refuses(&format!("remove {name} --force"));
    assert!(refusal.contains("--server"), "{refusal}");
    let removed = machines[1].refuses(&format!("remove --server {name}"));
    assert!(removed.contains("has left the store"), "{removed}");
    assert!(removed.contains("failed to revoke"), "{removed}");
    machines[1].trireme("keys unrevoke --all");
    machines[1].trireme(&format!("remove --server {name}"));
    machines[1].kubectl("create configmap after-removal");
    // It boots, and its node stays out.
    machines[2].start("agent --config /etc/trireme/agent.yaml");
    crate::revocation::is_refused(&machines[2]);
    assert!(!machines[1].kubectl("get nodes").contains(&name));
    machines[2].kill();
    // It is cleaned without a flag, although its own server doesn't run.
    machines[2].trireme("leave");
    assert_eq!(machines[2].run("ls", &["-A", "/etc/trireme"]), "");

    // A server that works takes its member and its node with it.
    machines[0].trireme("leave");
    let nodes = machines[1].kubectl("get nodes");
    let servers = machines[1].trireme("server list");
    assert!(!(nodes + &servers).contains(machines[0].name()), "{servers}");
}

#[test]
fn status_knows_regions_and_counts_what_is_dead() {
    let lan = lan();
    let mut machines: Vec<Machine> = (1..=4).map(|number| lan.machine(number)).collect();
    let mut disk = Disk::mount(&machines[0], "/var/lib/trireme-server");
    let tokens = init(&mut machines[0], "--no-node --region east --zone east-1");
    let first = machines[0].address.clone();
    let as_server = format!("--server --no-node --token {}", tokens.server);
    machines[1].start(&format!("join {first} {as_server} --region west"));
    machines[2].start(&format!("join {first} {as_server} --region south"));
    machines[3].start(&format!(
        "join {first} --token {} --region west --zone west-2",
        tokens.node
    ));
    for machine in &mut machines[1..] {
        machine.says("ready", 1);
    }
    rejoins_after_damage(&mut machines[2]);
    let place = "topology.kubernetes.io/region=west,topology.kubernetes.io/zone=west-2";
    assert!(
        machines[0]
            .kubectl(&format!("get nodes -l {place}"))
            .contains(machines[3].name())
    );
    let regions = [
        "3 of 3 members are healthy; 1 more may fail",
        " ms\n",
        "region east (east-1): the cluster survives its loss",
        "region south: the cluster survives its loss",
        // It has the only node.
        "region west (west-2): the cluster DOESN'T survive its loss",
    ];
    status_says(&machines[0], &[], 0, &regions);
    // Away from the store's keys, an API server gives the same verdict.
    machines[0].run("cp", &["/etc/trireme/admin.conf", "/var/log/admin.conf"]);
    let remotely = ["--kubeconfig", "/var/log/admin.conf"];
    status_says(&machines[0], &remotely, 0, &[regions[0], regions[2]]);

    disk.hang_during(|| works_with_a_hung_disk(&machines[0], &machines[1]));
    status_says(&machines[0], &[], 0, &regions[..1]);

    machines[2].kill();
    let refusal = machines[1].refuses("server rejoin");
    assert!(refusal.contains("no quorum without this one"), "{refusal}");
    machines[0].kubectl_until("get endpointslice kubernetes -o yaml", |slice| {
        !slice.contains(&machines[2].address)
    });
    let one_is_dead = [
        "2 of 3 members are healthy; no other may fail",
        "API servers: 2 of 3 ready",
        "region east (east-1): the cluster DOESN'T survive its loss",
    ];
    status_says(&machines[0], &[], 4, &one_is_dead);

    machines[1].kill();
    let stopped = [
        "NO QUORUM",
        "API servers: 0 of 3 ready",
        "nodes: unknown",
        "last backup: unknown",
    ];
    let said = status_says(&machines[0], &[], 4, &stopped);
    assert!(!said.contains("[+]"), "{said}");
}

fn works_with_a_hung_disk(hung: &Machine, other: &Machine) {
    let began = Instant::now();
    // A write that the hang interrupts may have an unknown outcome, so the first one can be repeated.
    hung.kubectl_until("label namespace default disk=hung --overwrite", |_| true);
    tell("the server with the hung disk writes after", began);
    let named = ["2 of 3 members are healthy", "/var/lib/trireme-server"];
    status_says(other, &[], 4, &named);
    other.kubectl("create deployment hello --image=trireme/hello:1");
    hung.kubectl_until("get pods -l app=hello", |pods| pods.contains("1/1"));
    tell("status has named the disk, and a new pod runs after", began);
}

fn rejoins_after_damage(server: &mut Machine) {
    server.kubectl("create configmap before-damage");
    wait("the list of members", || {
        let list = server.run("cat", &["/etc/trireme/store-members.json"]);
        (list.matches(":2379").count() == 3).then_some(()).ok_or(list)
    });
    server.kill();
    let data = server.path("/var/lib/trireme-server");
    std::fs::write(data.join("CURRENT"), "damaged").expect("written");
    let refusal = server.refuses("server --config /etc/trireme/server.yaml");
    assert!(refusal.contains("`trireme server rejoin`"), "{refusal}");
    // The second time, it replaces a running member, as after a CORRUPT alarm.
    for aside in ["damaged-1", "damaged-2"] {
        server.start_until_ready("server rejoin");
        server.kubectl("get configmap before-damage");
        assert!(data.join(aside).join("raft").is_dir());
    }
    assert_eq!(
        std::fs::read(data.join("damaged-1/CURRENT")).expect("kept"),
        b"damaged"
    );
}

#[test]
fn one_machine_is_a_cluster_and_a_lost_store_is_not_founded_again() {
    let lan = lan();
    let mut machine = lan.machine(1);
    let tokens = init(
        &mut machine,
        "--endpoint api.example.com --service-cidr 10.43.0.0/16",
    );
    // It is the only one: it takes pods.
    machine.kubectl("create deployment hello --image=trireme/hello:1");
    first_answer(&machine, "hello");
    let names = machine.run(
        "openssl",
        &[
            "x509",
            "-in",
            "/etc/trireme/apiserver.crt",
            "-noout",
            "-ext",
            "subjectAltName",
        ],
    );
    assert!(
        ["api.example.com", "10.43.0.1", machine.name()]
            .iter()
            .all(|name| names.contains(name)),
        "{names}"
    );

    let listed = machine.trireme("token list");
    assert_eq!(listed.lines().count(), 3, "{listed}");
    machine.trireme(&format!("token delete {}", tokens.node));
    let mut late = lan.machine(2);
    late.start(&format!("join {} --token {}", machine.address, tokens.node));
    late.logs("has expired or was revoked");

    machine.kill();
    machine.wipe("/var/lib/trireme-server");
    machine.start("init");
    machine.logs("does not begin an empty one");
}

#[test]
fn everything_goes_on_past_the_end_of_the_first_certificates() {
    let lan = lan();
    let mut server = lan.machine(1);
    init(&mut server, "--no-node --certificate-validity 30s");
    let shown = |server: &Machine| {
        let line = "openssl s_client -connect 127.0.0.1:6443 -showcerts </dev/null 2>/dev/null | openssl x509 -noout -serial";
        server.run("sh", &["-c", line])
    };
    let first = shown(&server);
    let began = Instant::now();
    // The first certificates were issued before `began`.
    while began.elapsed() < Duration::from_secs(35) {
        server.kubectl("create configmap now");
        server.kubectl("delete configmap now");
        std::thread::sleep(Duration::from_millis(500));
    }
    assert_ne!(shown(&server), first);
    // The controllers' certificates have been renewed, too: somebody makes this.
    server.kubectl("create namespace late");
    server.kubectl_until("get serviceaccount default -n late", |_| true);
    server.kubectl("create deployment hello -n late --image=trireme/hello:1");
    server.kubectl_until("get pods -n late -o name", |pods| pods.contains("hello"));
}
