//! Twenty published bugs of others' operators, as `deploy/examples/published_bugs` rebuilds them.
//! Each is tested with the default flags.

use crate::world::{World, text};
use test_harness::paths;

const RECREATE: &[&str] = &["{}", DELETE, "{}"];
const DOWN_AND_UP: &[&str] = &["{replicas: 2}", "{replicas: 1}", "{replicas: 2}"];
const TO_ZERO: &[&str] = &["{replicas: 2}", "{replicas: 1}", "{replicas: 0}"];
const OFF_AND_ON: &[&str] = &["{enabled: true}", "{enabled: false}", "{enabled: true}"];
const EXPAND: &[&str] = &["{storage: 1Mi}", "{storage: 2Mi}"];
const DELETE: &str = "kubectl delete database db";

/// Each step is a spec of the database, or [`DELETE`]. The report of the bug must have `difference`.
fn is_found_and_its_repair_passes(bug: &str, steps: &[&str], difference: &str) {
    let world = World::with(bug, &["--driver", "simulated", "--api-faults"]);
    world.kubectl(&[
        "apply",
        "-f",
        &paths::repository("deploy/examples/published_bugs/crd.yaml"),
    ]);
    world.kubectl(&["wait", "--for=condition=Established", "crd", "--all"]);
    let reports = world.kubeconfig().with_file_name("reports");
    let test = |arguments: &str| {
        let program = paths::example("published_bugs");
        let mut command = world.trireme_command(&["chaos", "operator", "--command"]);
        command.arg(format!("exec '{}' {arguments}", program.display()));
        for &step in steps {
            let object = format!(
                "apiVersion: bugs.example.com/v1\nkind: Database\nmetadata: {{name: db}}\nspec: {step}"
            );
            let apply = format!("echo '{object}' | kubectl apply --validate=false -f -");
            command.args(["--step", if step == DELETE { step } else { &apply }]);
        }
        command
            .arg("--report")
            .arg(&reports)
            .env("KUBECACHEDIR", &reports);
        let output = command.output().unwrap();
        let said = text(&output.stdout) + &text(&output.stderr);
        println!("{said}");
        (output.status.code(), said)
    };
    let (code, said) = test(bug);
    assert!(
        code == Some(1) && said.contains(difference),
        "the bug wasn't found"
    );
    assert_eq!(
        test(&format!("{bug} repaired")).0,
        Some(0),
        "the repair didn't pass"
    );
}

macro_rules! bugs {
    ($($test:ident: $steps:expr => $difference:literal,)*) => {$(
        #[test]
        fn $test() {
            is_found_and_its_repair_passes(&stringify!($test).replace('_', "-"), $steps, $difference);
        }
    )*};
}

// Intermediate states.
bugs! {
    cass_1023: RECREATE => "secrets keystore: expected present, found absent",
    casskop_370: TO_ZERO => ": expected absent, found present",
    psmdb_578: OFF_AND_ON => "secrets ssl-internal: expected present, found absent",
    pxc_897: &["{}"] => "secrets ssl-internal: expected present, found absent",
    nifikop_49: &["{config: b2xk}", "{config: bmV3}"] => "pods node: expected that it is deleted and created again",
    rabbitmq_782: EXPAND => r#"spec.resources.requests.storage: expected "2Mi", found "1Mi""#,
}

// Stale states.
bugs! {
    cass_559: RECREATE => "persistentvolumeclaims data-db-0 metadata.deletionTimestamp: expected absent",
    cassandra_402: RECREATE => "persistentvolumeclaims data-db-0 metadata.deletionTimestamp: expected absent",
    cassandra_407: DOWN_AND_UP => "persistentvolumeclaims data-db-1 metadata.deletionTimestamp: expected absent",
    casskop_321: &["{maxUnavailable: 1}", "{maxUnavailable: 4}", "{maxUnavailable: 1}"] => "policy db: expected that it stays",
    eck_5249: RECREATE => "secrets certificates: expected that it stays",
    psmdb_433: OFF_AND_ON => "statefulsets.apps cfg: expected that it stays",
    rabbitmq_648: RECREATE => "statefulsets.apps db: expected that it stays",
    rabbitmq_653: EXPAND => "statefulsets.apps db: expected that it stays",
    yugabyte_36: OFF_AND_ON => "services ui: expected that it stays",
    zookeeper_314: DOWN_AND_UP => "persistentvolumeclaims data-db-1: expected that it stays",
}

// Unobserved states.
bugs! {
    cassandra_398: DOWN_AND_UP => "persistentvolumeclaims data-db-1: expected absent, found present",
    casskop_342: TO_ZERO => "spec.replicas: expected 0, found 2",
    rabbitmq_758: &["{replicas: 1}", "{replicas: 3}", "{replicas: 2}"] => "spec.replicas: expected 3, found 2",
    yugabyte_39: &["{factor: 3, replicas: 3}", "{factor: 4, replicas: 4}", "{factor: 4, replicas: 3}"] => "spec.replicas: expected 4, found 3",
}
