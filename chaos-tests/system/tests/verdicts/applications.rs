//! Applications with a mistake that people make.

use crate::case::{Application, Case, PROBE, SERVE};
use serde_json::json;

const POD: &str = "pod:app=app";
const NODE: &str = "node-of:pod:app=app";

/// Returns a script that serves `/cgi-bin/run`, which runs `body`, and answers with its output if
/// it succeeds.
fn handler(body: &str) -> String {
    format!(
        "mkdir -p /www/cgi-bin; cat > /www/cgi-bin/run <<'END'\n#!/bin/sh\n\
         if page=$({body}); then printf 'Content-Type: text/plain\\r\\n\\r\\n%s\\n' \"$page\"\n\
         else printf 'Status: 500 Failed\\r\\n\\r\\n'; fi\nEND\nchmod +x /www/cgi-bin/run; {SERVE}"
    )
}

#[test]
fn a_single_replica_is_lost_with_its_node() {
    let case = Case::new("single", &["-n", "3"]);
    case.deploy(&Application::new(1, SERVE));
    case.fails(
        &format!("fault: kill, target: '{NODE}', for: 20s"),
        &PROBE,
        "stays available",
        &["caused by fault 1, kill", "pod default/app-0"],
    );
    case.deploy(&Application::new(3, SERVE));
    case.passes(["kill,pause,cut", NODE], &PROBE);
}

#[test]
fn a_slow_start_without_a_readiness_probe_gets_requests_too_early() {
    let case = Case::new("early", &[]);
    let flags = [&PROBE[..], &["--min-success", "85"]].concat();
    let slow = Application::new(3, &format!("[ -e /www/index.html ] && sleep 15; {SERVE}"));
    case.deploy(&Application {
        is_probed: false,
        ..slow.clone()
    });
    case.fails(
        &format!("fault: kill, target: '{POD}', for: 15s"),
        &flags,
        "succeeds often enough",
        &["refused", "is ready, restart count 1"],
    );
    case.deploy(&slow);
    case.passes(["kill,restart", POD], &flags);
}

#[test]
fn a_replica_that_hangs_stays_in_its_service_without_a_probe() {
    let case = Case::new("hangs", &[]);
    let flags = [&PROBE[..], &["--min-success", "80"]].concat();
    case.deploy(&Application {
        is_probed: false,
        ..Application::new(3, SERVE)
    });
    case.fails(
        &format!("fault: pause, target: '{POD}', for: 30s"),
        &flags,
        "succeeds often enough",
        &["no answer within", "pause of default/app-0"],
    );
    case.deploy(&Application::new(3, SERVE));
    case.passes(["pause,cut", POD], &flags);
}

#[test]
fn a_replica_that_comes_back_half_initialised_never_recovers() {
    let case = Case::new("half", &[]);
    let application = |fill: &str| {
        Application::new(
            3,
            &format!("rm -f /www/page; {fill} echo ok > /www/page; {SERVE}"),
        )
    };
    let probe = ["--probe", "http://app.default.svc/page"];
    case.deploy(&application("[ -e /www/index.html ] ||"));
    let flags = [&probe[..], &["--max-recovery", "30s"]].concat();
    case.fails(
        &format!("fault: kill, target: '{POD}', for: 3s"),
        &flags,
        "/page recovers",
        &["without recovering", "status 404"],
    );
    case.deploy(&application(""));
    case.passes(["kill,restart,pause", POD], &probe);
}

#[test]
fn a_lookup_for_each_request_fails_with_dns() {
    const LOOKUP: &str = "timeout 1 nslookup -type=a kubernetes.default.svc.cluster.local";
    let case = Case::new("lookup", &[]);
    let probe = ["--probe", "http://app.default.svc/cgi-bin/run"];
    case.deploy(&Application::new(1, &handler(LOOKUP)));
    case.fails(
        &format!("fault: dns, target: '{POD}', for: 10s"),
        &probe,
        "stays available",
        &["caused by fault 1, dns", "status 500"],
    );
    let refresh = format!("while :; do {LOOKUP} > /www/new && mv /www/new /www/address; sleep 1; done &");
    case.deploy(&Application::new(
        1,
        &format!("{refresh} {}", handler("cat /www/address")),
    ));
    case.passes(["dns", POD], &probe);
}

#[test]
fn a_write_that_is_not_synced_is_lost_in_a_power_cut() {
    let case = Case::new("unsynced", &["--volume-disk", "256Mi"]);
    let store = |sync: &str| {
        let body = format!(
            "if [ -n \"$QUERY_STRING\" ]; then echo $QUERY_STRING >> /data/log{sync}; else cat /data/log; fi"
        );
        Application {
            has_volume: true,
            ..Application::new(1, &format!("touch /data/log; {}", handler(&body)))
        }
    };
    case.deploy(&store(""));
    let get = format!(
        "curl --silent --fail --noproxy '*' --max-time 2 {}/cgi-bin/run",
        case.0.url("app")
    );
    let write = format!("id=$(date +%s%N); {get}?$id && echo $id >> acknowledged");
    let verify = format!(
        "sort acknowledged > wanted; {get} > stored || exit 75; \
         ! sort stored | comm -23 wanted - | grep --quiet . || {{ echo writes are lost >&2; exit 1; }}"
    );
    let flags = ["--check", &write, "--invariant", &verify, "--max-outage", "90s"];
    std::fs::write(case.shared().join("acknowledged"), "").unwrap();
    case.fails(
        &format!("fault: power-cut, target: '{NODE}', for: 2s"),
        &flags,
        "never fails",
        &["writes are lost", "fault 1, power-cut"],
    );
    case.deploy(&store(" && sync /data/log /data"));
    std::fs::write(case.shared().join("acknowledged"), "").unwrap();
    case.passes(["power-cut", NODE], &flags);
}

#[test]
fn a_log_in_the_path_of_a_request_hangs_with_its_disk() {
    let case = Case::new("log", &["--volume-disk", "256Mi"]);
    let probe = ["--probe", "http://app.default.svc/cgi-bin/run"];
    let logging = |script: String| Application {
        has_volume: true,
        ..Application::new(1, &script)
    };
    case.deploy(&logging(handler("echo served >> /data/log")));
    case.fails(
        &format!("fault: hung-disk, target: '{NODE}', for: 10s"),
        &probe,
        "stays available",
        &["caused by fault 1, hung-disk", "no answer within"],
    );
    let shipper = "while :; do cp /www/log /data/log; sleep 1; done &";
    case.deploy(&logging(format!(
        "{shipper} {}",
        handler("echo served >> /www/log")
    )));
    case.passes(["hung-disk,full-disk", NODE], &probe);
}

#[test]
fn a_standby_that_promotes_itself_makes_two_primaries() {
    let case = Case::new("split", &[]);
    // Each pod has a file while it is the primary. The repaired one needs a lock that both can still reach.
    let member = |may_lead: &str| {
        let peer = "timeout 2 wget -q -O /dev/null http://app-0.peers.default.svc.cluster.local/";
        let role = format!(
            "if {{ [ $HOSTNAME = app-0 ] || ! {peer}; }} && {may_lead}; then touch /shared/primary-$HOSTNAME; else rm -f /shared/primary-$HOSTNAME; fi"
        );
        Application::new(2, &format!("while sleep 1; do {role}; done & {SERVE}"))
    };
    let flags = [
        "--invariant",
        "[ $(ls | grep -c ^primary-) -le 1 ] || { echo two primaries >&2; exit 1; }",
    ];
    case.deploy(&member("true"));
    case.fails(
        &format!("fault: partition, target: '{POD}', for: 8s"),
        &flags,
        "never fails",
        &["two primaries", "caused by fault 1, partition"],
    );
    case.deploy(&member(
        "{ mkdir /shared/lock 2>/dev/null && touch /shared/lock/$HOSTNAME; [ -e /shared/lock/$HOSTNAME ]; }",
    ));
    case.passes(["partition,cut,pause", "pods:app=app"], &flags);
}

#[test]
fn a_forced_deletion_runs_a_pod_of_a_stateful_set_twice() {
    let case = Case::new("forced", &["-n", "2"]);
    case.deploy(&Application::new(1, SERVE));
    let healer = |how: &str| {
        let ready = "kubectl get pod app-0 -o 'jsonpath={.status.conditions[?(@.type==\"Ready\")].status} {.status.phase}'";
        format!(
            "sleep 3; if [ \"$({ready})\" = 'False Running' ]; then kubectl delete pod app-0 --wait=false {how}; fi; true"
        )
    };
    let forcing = healer("--force --grace-period=0");
    let waiting = healer("");
    let fault = format!("fault: cut, target: '{NODE}', for: 35s");
    case.fails(
        &fault,
        &["--check", &forcing, "--max-outage", "30s"],
        "no pod runs twice",
        &["default/app-0 runs on"],
    );
    case.deploy(&Application::new(1, SERVE));
    case.passes(
        ["cut,partition", NODE],
        &["--check", &waiting, "--max-outage", "30s"],
    );
}

#[test]
fn a_replica_that_crashes_for_good_fails_although_the_others_serve() {
    let case = Case::new("lock", &[]);
    let flags = [&PROBE[..], &["--max-recovery", "30s"]].concat();
    case.deploy(&Application::new(
        3,
        &format!("mkdir /www/lock || exit 1; {SERVE}"),
    ));
    case.fails(
        &format!("fault: kill, target: '{POD}', for: 3s"),
        &flags,
        "workloads are as ready as before",
        &["2 ready pods instead of 3"],
    );
    case.deploy(&Application::new(3, SERVE));
    case.passes(["kill", POD], &flags);
}

#[test]
fn a_server_that_exits_at_once_drops_its_requests_in_a_rollout() {
    let case = Case::new("hasty", &[]);
    let probe = ["--probe", "http://app.default.svc/cgi-bin/run"];
    let slow = handler("sleep 1");
    let hasty = format!("trap exit TERM; {} & wait", slow.replace("exec httpd", "httpd"));
    case.deploy(&Application::new(3, &hasty));
    case.fails(
        &format!("fault: rollout, target: '{POD}', for: 5s"),
        &probe,
        "loses nothing in an orderly fault",
        &["preStop"],
    );
    case.deploy(&Application::new(3, &slow));
    case.passes(["rollout,restart", POD], &probe);
}

#[test]
fn a_drain_takes_all_replicas_of_a_node_unless_a_budget_keeps_one() {
    let case = Case::new("budget", &["-n", "2"]);
    let world = &case.0;
    let [first, second] = [1, 2].map(|number| format!("{}-{number}", world.profile));
    let labels = json!({"app": "app"});
    let container = json!({"name": "app", "image": "trireme/hello:1",
        "readinessProbe": {"tcpSocket": {"port": 80}, "initialDelaySeconds": 20, "periodSeconds": 1}});
    let deploy_together = || {
        world.kubectl(&["delete", "deployment", "--all", "--cascade=foreground"]);
        world.kubectl(&["cordon", &second]);
        case.apply(&[
            json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "app"},
            "spec": {"replicas": 2, "selector": {"matchLabels": labels},
                "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}}}}),
        ]);
        world.kubectl(&["rollout", "status", "deployment/app"]);
        world.kubectl(&["uncordon", &second]);
    };
    let budget = |count: u8| {
        case.apply(&[
            json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "app"},
            "spec": {"minAvailable": count, "selector": {"matchLabels": labels}}}),
        ]);
    };
    let fault = format!("fault: drain, target: 'machine:{first}', for: 30s");
    deploy_together();
    world.kubectl(&["expose", "deployment", "app", "--port=80"]);
    case.fails(&fault, &PROBE, "loses nothing", &["fault 1, drain"]);

    deploy_together();
    let scenario = world.file("drain.yaml", &format!("faults: [{{{fault}}}]"));
    let drain = || case.run(&[&PROBE[..], &["--scenario", &scenario.to_string_lossy()]].concat());
    budget(2);
    let (code, said) = drain();
    assert!(code == Some(2) && said.contains("see its PodDisruptionBudget"));
    budget(1);
    assert_eq!(drain().0, Some(0));
}

#[test]
fn a_request_that_needs_much_memory_fails_under_pressure() {
    let case = Case::new("memory", &[]);
    let probe = ["--probe", "http://app.default.svc/cgi-bin/run"];
    let needing = |block: &str| Application {
        memory: Some("256Mi"),
        ..Application::new(
            1,
            &handler(&format!("dd if=/dev/zero of=/dev/null bs={block} count=1")),
        )
    };
    let flags = [&probe[..], &["--min-success", "100"]].concat();
    case.deploy(&needing("40M"));
    case.fails(
        &format!("fault: memory, target: '{POD}', for: 10s"),
        &flags,
        "succeeds often enough",
        &["fault 1, memory"],
    );
    case.deploy(&needing("4k"));
    case.passes(["memory,cpu", POD], &flags);
}

#[test]
fn a_partition_between_groups_parts_only_those() {
    let case = Case::new("groups", &[]);
    let reach = "for peer in 0 1 2; do timeout 1 wget -q -O /dev/null http://app-$peer.peers.default.svc.cluster.local/ \
                 || [ ! -e /shared/begun ] || touch /shared/missed-$HOSTNAME-$peer; done";
    case.deploy(&Application::new(
        3,
        &format!("while sleep 1; do {reach}; done & {SERVE}"),
    ));
    let pod = |index| format!("['pod:apps.kubernetes.io/pod-index={index}']");
    let scenario = format!(
        "faults:\n- {{fault: run, command: 'touch begun', for: 1s}}\n- {{fault: partition, groups: [{}, {}], for: 10s}}",
        pod(0),
        pod(2)
    );
    let scenario = case.0.file("groups.yaml", &scenario);
    assert_eq!(case.run(&["--scenario", &scenario.to_string_lossy()]).0, Some(0));
    let files = std::fs::read_dir(case.shared()).unwrap();
    let mut missed: Vec<_> = files
        .map(|file| file.unwrap().file_name().into_string().unwrap())
        .collect();
    missed.retain(|name| name.starts_with("missed-"));
    missed.sort();
    assert_eq!(missed, ["missed-app-0-2", "missed-app-2-0"]);
}

#[test]
fn a_shrunk_scenario_follows_a_pod_to_its_next_node() {
    let case = Case::new("moved", &["-n", "2"]);
    let world = &case.0;
    world.kubectl(&[
        "create",
        "deployment",
        "app",
        "--image=trireme/hello:1",
        "--port=80",
    ]);
    world.kubectl(&["expose", "deployment", "app"]);
    let scenario =
        "{rest: 2s, faults: [{fault: kill, target: node, for: 25s}, {fault: kill, target: node, for: 25s}]}";
    let scenario = world.file("nodes.yaml", scenario);
    let run = |flags: &[&str]| case.run(&[&PROBE[..], flags].concat()).0;
    assert_eq!(
        run(&["--scenario", &scenario.to_string_lossy(), "--shrink"]),
        Some(1)
    );
    for _ in 0..5 {
        assert_eq!(
            run(&[
                "--scenario",
                "chaos-report/shrunk-scenario.yaml",
                "--report",
                "again"
            ]),
            Some(1)
        );
    }
}
