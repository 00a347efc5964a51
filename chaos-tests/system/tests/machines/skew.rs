//! A machine whose release is too old for a rolling upgrade.

use crate::founding::{init, lan};
use test_harness::{paths, run, wait};

#[test]
fn an_old_machine_prevents_upgrades_until_it_is_stopped_and_gets_the_new_binary() {
    let lan = lan();
    let mut server = lan.machine(1);
    let mut node = lan.machine(2);
    let token = init(&mut server, "--no-node").node;

    // The old release is this program with another version of the same length.
    let directory = tempfile::tempdir().expect("a directory");
    let old = directory.path().join("trireme");
    let printed = server.trireme("--version");
    let version = printed.split_whitespace().nth(1).expect("a version");
    let former: String = "0.3.0+"
        .chars()
        .chain(std::iter::repeat('0'))
        .take(version.len())
        .collect();
    let pattern = version.replace('.', "\\.");
    let script = format!("LC_ALL=C sed 's/{pattern}/{former}/g' \"$0\" >\"$1\"; chmod 755 \"$1\"");
    run("sh", &["-ec", &script, paths::trireme(), &old.to_string_lossy()]);
    node.install(&old);
    let join = format!("join {} --token {token}", server.address);
    node.start_until_ready(&join);

    let named = format!("{} runs {former}", node.name());
    let status_names_it = |wanted: bool| {
        wait("the node's report", || {
            let (code, status) = server.attempt("status");
            (code == Some(0) && status.contains(&named) == wanted)
                .then_some(())
                .ok_or(status)
        });
    };
    status_names_it(true);
    let digest = "0".repeat(64);
    let file =
        format!("apiVersion: trireme.io/v1\nkind: Cluster\nrelease: {{from: /new, sha256: '{digest}'}}");
    std::fs::write(server.path("/var/backups/cluster.yaml"), file).expect("written");
    let upgrade = format!("upgrade --binary {}", paths::trireme());
    let forced = format!("{upgrade} --force");
    for said in [
        server.refuses(&upgrade),
        server.refuses("apply -f /var/backups/cluster.yaml"),
        node.refuses(&upgrade),
        node.refuses(&forced),
    ] {
        assert!(
            said.contains(&named) && said.contains("stop all machines"),
            "{said}"
        );
    }
    assert!(node.trireme("--version").contains(&former));

    node.stop();
    node.trireme(&forced);
    node.start_until_ready(&join);
    status_names_it(false);
    server.trireme(&upgrade);
}
