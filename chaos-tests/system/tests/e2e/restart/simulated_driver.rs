//! Clusters of the driver `simulated`, for a user without any privilege.

use crate::world::{GO_SETTINGS, succeed, text, wait};
use std::os::unix::fs::MetadataExt as _;
use std::process::Command;
use test_harness::paths;

const USER: u32 = 65534;
const PROFILES: [&str; 2] = ["e2e-one", "e2e-two"];
const DATABASE: &str = "
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 2
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers: [{name: db, image: example.invalid/db:1, volumeMounts: [{name: data, mountPath: /data}]}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
";

/// A user with a new home directory, whose clusters are deleted at the end.
struct User(tempfile::TempDir);

impl User {
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new("setpriv");
        command.args([&format!("--reuid={USER}"), &format!("--regid={USER}")]);
        command
            .args(["--clear-groups", "--no-new-privs", "./trireme"])
            .args(line.split(' '));
        command
            .env_remove("KUBECONFIG")
            .env_remove("XDG_STATE_HOME")
            .env_remove("XDG_CONFIG_HOME");
        command
            .env("HOME", self.0.path())
            .env("TRIREME_PROFILE", PROFILES[0])
            .envs(GO_SETTINGS);
        command.current_dir(self.0.path());
        command
    }

    fn types(&self, line: &str) -> String {
        succeed(self.command(line))
    }

    fn is_told(&self, line: &str, code: i32, words: &str) {
        let output = self.command(line).output().expect("trireme");
        let said = text(&[output.stdout, output.stderr].concat());
        assert!(
            output.status.code() == Some(code) && said.contains(words),
            "{line}: {said}"
        );
    }

    fn waits_for(&self, line: &str, expected: &str) {
        assert!(
            wait(|| self.types(line) == expected),
            "{line}: {}",
            self.types(line)
        );
    }
}

impl Drop for User {
    fn drop(&mut self) {
        for profile in PROFILES {
            let _deleted_already = self.command(&format!("delete -p {profile}")).output();
        }
    }
}

#[test]
fn a_user_without_privileges_has_whole_clusters_side_by_side() {
    let user = User(tempfile::tempdir().expect("a directory"));
    std::os::unix::fs::chown(user.0.path(), Some(USER), Some(USER)).expect("the user's");
    // The user may have no access to the directories above the program.
    let program = paths::trireme();
    let copy = user.0.path().join("trireme");
    let linked = std::fs::hard_link(program, &copy);
    linked
        .or_else(|_| std::fs::copy(program, &copy).map(drop))
        .expect("a copy");
    let state = user.0.path().join(".local/state/trireme/simulated/e2e-one");
    user.types("up --driver simulated -n 2 --cpus 4");
    user.types("start --driver simulated -p e2e-two");
    assert_eq!(state.metadata().expect("a directory").mode() & 0o777, 0o700);
    assert_eq!(user.types("profile list").matches(" healthy ").count(), 2);
    user.is_told("status --context trireme-e2e-two", 0, "cluster `e2e-two`");
    user.is_told(
        "addons enable typo -p e2e-two",
        1,
        "`trireme addons list -p e2e-two`",
    );
    user.types("delete -p e2e-two");
    assert_eq!(
        user.types("kubectl get nodes -o=jsonpath={.items[*].status.capacity.cpu}"),
        "4 4"
    );

    let manifest = user.0.path().join("db.yaml");
    std::fs::write(&manifest, DATABASE).expect("written");
    user.types("kubectl create namespace app");
    user.types(&format!("kubectl apply -n app -f {}", manifest.display()));
    user.types("kubectl rollout status -n app statefulset/db --timeout=120s");
    user.types("snapshot save known");
    user.types("kubectl delete namespace app --timeout=120s");
    user.waits_for("kubectl get persistentvolumes -o=name", "");
    user.types("snapshot restore known");
    let restarts = "{.items[*].status.containerStatuses[?(@.ready==true)].restartCount}";
    user.waits_for(&format!("kubectl get pods -n app -o=jsonpath={restarts}"), "1 1");
    user.is_told("why -A -p e2e-one", 0, "no problems");
    user.types("kubectl delete -n app statefulset/db");
    user.waits_for("kubectl get pods -n app -o=name", "");

    user.is_told("up --api-faults", 1, "without --api-faults");
    for line in ["fault kill 1", "node add", "image list", "ssh", "pause"] {
        user.is_told(line, 1, "is simulated");
    }
    let log = user.types("logs --tail 9999");
    assert!(
        log.contains("registered the node") && !log.contains("nft"),
        "{log}"
    );
    user.types("stop");
    user.is_told("status", 3, "Stopped");
    user.is_told("why", 1, "is stopped");
    user.is_told("delete", 0, "deleted its snapshot `known`");
    assert!(!state.exists());
}
