//! A copy of a local cluster that has a volume, as in "Backups" of `docs/local-backups.md`.

use super::worker;
use crate::world::{World, wait};

#[test]
fn a_copy_leaves_the_volumes_of_the_original_alone_and_gets_its_own_cas() {
    let original = World::up("original", 1);
    worker::start(&original);
    let file = original.trireme(&["apply", "--export"]);
    let file = original.file(
        "cluster.yaml",
        &file.replace("servers: {}", "servers: {hardened: true}"),
    );
    original.trireme(&["apply", "-f", &file.to_string_lossy()]);
    let volume = original.kubectl(&["get", "pv", "-o=jsonpath={..spec.local.path}"]);
    let [backup, key] = ["backup", "key"].map(|name| {
        let file = original.kubeconfig().with_file_name(name);
        file.to_string_lossy().into_owned()
    });
    original.file("key", "the passphrase of this test\n");
    original.trireme(&["backup", "save", &backup, "--key-file", &key]);
    let said = original.trireme(&["keys", "revoke", "--user", "kubernetes-admin"]);
    assert!(said.contains("has the new certificate"), "{said}");
    let refusal = original.trireme_refused(&["keys", "rotate"]);
    assert!(refusal.contains("without --topology"), "{refusal}");

    let copy = World::with("copy", &["--restore", &backup, "--key-file", &key]);
    assert_eq!(
        copy.kubectl(&["get", "pvc", "-o=name"]).trim(),
        "persistentvolumeclaim/notes"
    );
    let files =
        |world: &World| world.trireme(&["node", "ssh", "--", "ls", &volume[..volume.rfind('/').unwrap()]]);
    assert_eq!(files(&copy), "");
    assert!(files(&original).contains("pvc-"));

    let has_audited = |world: &World, server: &str| {
        let log = world.state().join(format!("logs/{server}-audit/audit.log"));
        std::fs::read_to_string(log)
            .expect("an audit log")
            .contains("only-in-the-copy")
    };
    copy.kubectl(&["create", "secret", "generic", "only-in-the-copy"]);
    assert!(wait(|| has_audited(&copy, &format!("{}-server-1", copy.profile))));
    assert!(!has_audited(&original, "control-plane"));

    copy.kubectl(&["delete", "node", &format!("{}-1", original.profile)]);
    copy.kubectl(&["config", "set-context", "other"]);
    copy.kubectl(&["config", "use-context", "other"]);
    let ca = || {
        copy.kubectl(&[
            "config",
            "view",
            "--raw",
            "-o=jsonpath={..certificate-authority-data}",
        ])
    };
    let former = ca();
    copy.trireme(&["keys", "rotate", "--token-grace", "1s"]);
    assert_ne!(ca(), former);
    assert_eq!(copy.kubectl(&["config", "current-context"]).trim(), "other");
    copy.kubectl(&[
        "--context",
        &format!("trireme-{}", copy.profile),
        "get",
        "pvc",
        "notes",
    ]);
    assert_eq!(
        original.kubectl(&["exec", "worker", "--", "cat", "/notes/life"]),
        "start\n"
    );
}
