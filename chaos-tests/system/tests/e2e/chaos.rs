//! `trireme chaos run` on a cluster in three regions.
//! One cluster serves all checks, because starting it takes longest.

mod control_plane;
mod everyday;
mod workloads;

use crate::world::{World, succeed, text, wait};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::path::PathBuf;
use std::process::{Command, Stdio};

const PAGES: &str = concat!(
    include_str!("../../../../docs/chaos.md"),
    include_str!("../../../../docs/chaos-faults.md")
);
const ROUND_TRIP_MS: u32 = 20;
/// The last fault outlasts the longest outage that is allowed.
const SCENARIO: &str = "
rest: 1s
faults:
- {fault: kill, target: leader, for: 3s}
- {fault: delay, target: node, delay: 50ms, overlap: 0s, for: 3s}
- {fault: loss, target: node, overlap: 0s, for: 3s}
- {fault: full-disk, target: follower, for: 2s}
- {fault: cut, target: region, for: 8s}
";

mod long {
    #[test]
    fn a_chaos_test_passes_with_three_replicas_and_names_the_fault_that_breaks_one() {
        super::in_three_regions();
    }
}

fn blocks() -> impl Iterator<Item = &'static str> {
    let starts = PAGES.split("```yaml\n").skip(1);
    starts.filter_map(|rest| rest.split("```").next())
}

fn application() -> &'static str {
    blocks().next().expect("the application")
}

fn in_three_regions() {
    let round_trip = format!("{ROUND_TRIP_MS}ms");
    let layout = [
        "--regions",
        "3",
        "--region-rtt",
        &round_trip,
        "--store-disk",
        "512Mi",
    ];
    let world = World::topology("chaos", "ha-stacked", &layout);
    let taints = world.kubectl(&["get", "nodes", "-o", "jsonpath={.items[*].spec.taints[*].key}"]);
    assert_eq!(taints.matches("control-plane").count(), 3, "{taints}");
    world.apply(application(), &[]);
    world.kubectl(&[
        "create",
        "deployment",
        "solo",
        "--image=trireme/hello:1",
        "--port=80",
    ]);
    world.kubectl(&["expose", "deployment", "solo", "--type=NodePort"]);
    for scenario in blocks().filter(|block| block.contains("faults:")) {
        succeed(chaos(&world, scenario, &["--dry-run"]));
    }
    for name in ["deployment/web", "deployment/solo"] {
        world.kubectl(&["rollout", "status", name, "--timeout=180s"]);
    }

    a_single_replica_fails(&world);
    world.kubectl(&["rollout", "status", "deployment/web", "--timeout=180s"]);
    let observers = [
        "--probe",
        "http://web.default.svc/",
        "--check",
        "test -n $TRIREME_PROFILE",
    ];
    println!("{}", succeed(chaos(&world, SCENARIO, &observers)));
    let report = report(&world);
    assert_eq!(report["verdict"], "passed");
    assert_eq!(report["faults"].as_array().map(Vec::len), Some(5));
    workloads::a_fault_without_an_effect_gives_no_verdict(&world);
    workloads::a_broken_invariant_is_shrunk_to_its_fault(&world);
    an_interrupted_run_heals(&world);
    regions_are_apart(&world);
}

/// `cargo xtask verdicts` does this for each kind of fault.
#[test]
fn bugs_of_an_operator_are_found_and_shrunk() {
    // The operator's four watches share one backoff. After a 410 for each, its delays can add up to 24 s.
    let fleets = test_harness::fleets::Fleets::new("fleets");
    let flags = ["--max-recovery", "30s", "--settle", "2s"];
    let said = fleets.finds("needs-event", "expired-watch", &flags);
    assert!(
        said.contains("blue-1: expected absent, found present") && said.contains("it gets 410"),
        "{said}"
    );

    // A scenario passes only if each fault has had an effect, and the test itself has left no trace.
    let scenario = fleets.reports().join("requests.yaml");
    let faults = "faults:
- {fault: failed-write, step: 1, write: 1, error: reset}
- {fault: failed-read, step: 2, resource: boats.fleet.example.com, error: 503}
- {fault: conflict, step: 2, write: 1}";
    std::fs::write(&scenario, faults).expect("written");
    let (code, said, _) = fleets.test(
        "",
        &[&flags[..], &["--scenario", &scenario.to_string_lossy()]].concat(),
    );
    assert_eq!(code, Some(0), "{said}");
}

fn a_single_replica_fails(world: &World) {
    let node = world.kubectl(&[
        "get",
        "pods",
        "-l",
        "app=solo",
        "-o",
        "jsonpath={.items[0].spec.nodeName}",
    ]);
    let scenario = format!(
        "{{rest: 2s, faults: [{{fault: pause, target: follower, for: 1s}}, {{fault: kill, target: 'machine:{node}', for: 8s}}]}}"
    );
    let address = world.kubectl(&[
        "get",
        "node",
        &node,
        "-o",
        "jsonpath={.status.addresses[?(@.type=='InternalIP')].address}",
    ]);
    let port = world.kubectl(&[
        "get",
        "service",
        "web",
        "-o",
        "jsonpath={.spec.ports[0].nodePort}",
    ]);
    // It has replicas on the other nodes, but is reached only through this one.
    let one_entry = format!("http://{address}:{port}/");
    let mut run = chaos(
        world,
        &scenario,
        &["--probe", "http://solo.default.svc/", "--probe", &one_entry],
    );
    let output = run.output().expect("trireme");
    let said = text(&output.stdout) + &text(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{said}");
    let cause = format!("caused by fault 2, kill of {node}");
    assert!(said.contains(&cause), "{said}");
    let promises = report(world)["promises"].take();
    for probe in ["http://solo", &one_entry] {
        let is_broken =
            |promise: &Value| promise["name"].to_string().contains(probe) && promise["outcome"] == "broken";
        assert!(
            promises.as_array().expect("promises").iter().any(is_broken),
            "{probe}: {said}"
        );
    }
    assert_eq!(report(world)["faults"][0]["blamed"], false, "{said}");
    assert!(report(world)["problems"].is_array(), "{said}");
    for file in ["junit.xml", "report.html"] {
        let content = std::fs::read_to_string(reports(world).join(file)).expect(file);
        assert!(content.contains(&cause), "{content}");
    }
}

fn an_interrupted_run_heals(world: &World) {
    let scenario = "{rest: 0s, faults: [{fault: cut, target: node, for: 1h}, {fault: cut, target: 'pod:app=web', overlap: 0s, for: 1h}, {fault: pause, target: node, overlap: 0s, for: 1h}]}";
    let mut run = chaos(world, scenario, &[])
        .stdout(Stdio::null())
        .spawn()
        .expect("trireme");
    let faults = || world.status()["faults"].to_string();
    let hangs = wait(|| faults().contains("hangs"));
    kill_process(Pid::from_child(&run), Signal::TERM).expect("a signal");
    assert_eq!((hangs, run.wait().expect("an end").code()), (true, Some(2)));
    assert_eq!(
        (faults().as_str(), &report(world)["verdict"]),
        ("null", &"incomplete".into())
    );
}

/// A busy machine only makes a connection slower.
fn regions_are_apart(world: &World) {
    let nodes = world.trireme(&["node", "list"]);
    let far = nodes
        .split_whitespace()
        .last()
        .expect("the address of the third node");
    let port = world.kubectl(&[
        "get",
        "service",
        "web",
        "-o",
        "jsonpath={.spec.ports[0].nodePort}",
    ]);
    let mut curl = Command::new("nsenter");
    curl.arg(format!("--net=/run/netns/trireme-{}-1", world.profile))
        .args([
            "curl",
            "--silent",
            "--noproxy",
            "*",
            "--max-time",
            "5",
            "--output",
            "/dev/null",
        ])
        .args(["--write-out", "%{time_connect}", &format!("http://{far}:{port}/")]);
    let mut seconds = String::new();
    assert!(wait(|| {
        let output = curl.output().expect("curl");
        seconds = text(&output.stdout);
        output.status.success()
    }));
    assert!(
        seconds.parse::<f64>().expect("a time") * 1e3 >= ROUND_TRIP_MS.into(),
        "{seconds}"
    );
}

/// The limit for writes is that of a busy machine.
fn chaos(world: &World, scenario: &str, args: &[&str]) -> Command {
    let mut command = world.trireme_command(&[&["chaos", "run", "--max-stall", "1m"], args].concat());
    command
        .arg("--scenario")
        .arg(world.file("scenario.yaml", scenario));
    command.arg("--report").arg(reports(world));
    command
}

fn reports(world: &World) -> PathBuf {
    world.kubeconfig().with_file_name("reports")
}

fn report(world: &World) -> Value {
    let bytes = std::fs::read(reports(world).join("report.json")).expect("a report");
    serde_json::from_slice(&bytes).expect("JSON")
}
