//! `trireme chaos operator` on the operator of `deploy/examples/fleet_operator.rs`, with the
//! steps of its tutorial.

use crate::paths;
use crate::world::{World, text};
use serde_json::Value;
use std::path::PathBuf;

pub struct Fleets(World);

fn examples() -> PathBuf {
    paths::repository("deploy/examples/fleet").into()
}

impl Fleets {
    pub fn new(name: &str) -> Self {
        let world = World::with(name, &["--driver", "simulated", "--api-faults"]);
        world.kubectl(&["apply", "-f", &examples().join("crds.yaml").to_string_lossy()]);
        world.kubectl(&["wait", "--for=condition=Established", "crd", "--all"]);
        Self(world)
    }

    pub fn reports(&self) -> PathBuf {
        self.0.kubeconfig().with_file_name("reports")
    }

    /// Tests the operator with a bug, or with none for an empty name.
    /// Returns the exit code, the output and the report.
    pub fn test(&self, bug: &str, flags: &[&str]) -> (Option<i32>, String, Value) {
        let program = paths::example("fleet_operator");
        let mut command = self.0.trireme_command(&[&["chaos", "operator"], flags].concat());
        command
            .arg("--command")
            .arg(format!("'{}' {bug}", program.display()));
        for step in ["apply -f north.yaml", "apply -f south.yaml", "delete fleet blue"] {
            command.arg("--step").arg(format!("kubectl {step}"));
        }
        command
            .arg("--report")
            .arg(self.reports())
            .current_dir(examples());
        let output = command
            .env("KUBECACHEDIR", self.reports())
            .output()
            .expect("trireme");
        let said = text(&output.stdout) + &text(&output.stderr);
        println!("{said}");
        let report = std::fs::read(self.reports().join("report.json")).expect("a report");
        (
            output.status.code(),
            said,
            serde_json::from_slice(&report).expect("JSON"),
        )
    }

    /// The bug must be found by this kind of fault and shrunk.
    /// The repaired operator must survive what is left.
    pub fn finds(&self, bug: &str, kind: &str, flags: &[&str]) -> String {
        let (code, said, report) = self.test(
            bug,
            &[&["--faults", kind, "--for", "0s", "--shrink"], flags].concat(),
        );
        assert_eq!(code, Some(1), "{said}");
        let faults = report["failure"]["faults"].as_array().expect("the faults");
        assert!(
            matches!(faults.len(), 1 | 2) && faults.iter().all(|fault| fault.to_string().contains(kind)),
            "{said}"
        );
        let scenario = self.reports().join("shrunk-scenario.yaml");
        let (code, repaired, _) = self.test("", &["--scenario", &scenario.to_string_lossy()]);
        assert_eq!(code, Some(0), "{repaired}");
        said
    }
}
