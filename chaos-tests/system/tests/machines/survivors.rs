//! A store loses its quorum, and its survivors have different writes.

use crate::founding::{init, lan};
use test_harness::{Machine, wait};

#[test]
fn no_repair_deletes_the_writes_that_only_one_survivor_has() {
    let lan = lan();
    let [mut behind, mut ahead, mut lost] = [1, 2, 3].map(|number| lan.machine(number));
    let token = init(&mut behind, "--no-node").server;
    let join = |token: &str, address: &str| format!("join {address} --server --no-node --token {token}");
    for machine in [&mut ahead, &mut lost] {
        machine.start_until_ready(&join(&token, &behind.address));
    }
    behind.stop();
    ahead.kubectl("create configmap acknowledged");
    lost.kill();

    let name = ahead.name().to_owned();
    let advice = format!("`trireme server reset-quorum` on {name}");
    let refusal = behind.refuses("server reset-quorum");
    assert!(refusal.contains(&advice), "{refusal}");
    wait("the status names the survivor with the most writes", || {
        let (_, status) = ahead.attempt("status");
        status.contains(&advice).then_some(()).ok_or(status)
    });

    // The operator goes on without that survivor.
    ahead.stop();
    let (code, said) = behind.attempt("server reset-quorum");
    assert_eq!(code, Some(0), "{said}");
    let warning = said.lines().find(|line| line.contains("couldn't be compared"));
    assert!(warning.is_some_and(|line| line.contains(&name)), "{said}");
    assert!(
        said.contains("its last write was") && !said.contains("leave"),
        "{said}"
    );
    behind.start_until_ready("init");

    let said = ahead.trireme("leave --force --keep-volumes");
    assert!(said.contains("has writes that the others lack"), "{said}");
    let token = behind.trireme("token create --server");
    ahead.start_until_ready(&join(token.trim(), &behind.address));
    assert!(ahead.path("/var/lib/trireme-server/damaged-1/CURRENT").exists());
}

#[test]
fn a_node_that_has_seen_the_recovered_store_refuses_the_former_one() {
    const DATA: &str = "/var/lib/trireme-server";
    let lan = lan();
    let [mut server, mut worker] = [1, 2].map(|number| lan.machine(number));
    let token = init(&mut server, "--no-node").node;
    worker.start_until_ready(&format!("join {} --token {token}", server.address));
    let reset = |server: &mut Machine| {
        server.trireme("server reset-quorum");
        server.start_until_ready("init");
    };
    server.stop();
    server.sh(&format!("cp -a {DATA} /var/backups/former"));
    reset(&mut server);
    let saved = worker.path("/var/lib/trireme-agent/replaced-stores.json");
    wait("the worker's record", || {
        saved.exists().then_some(()).ok_or("none".to_owned())
    });

    worker.stop();
    server.stop();
    server.wipe(DATA);
    server.sh(&format!("cp -a /var/backups/former/. {DATA}"));
    server.start_until_ready("init");
    server.kubectl("run outdated --image=trireme/hello:1 --overrides={\"spec\":{\"tolerations\":[{\"operator\":\"Exists\"}]}}");
    worker.start(&format!("join {}", server.address));
    worker.logs("a restore or a quorum reset has replaced");
    let phase = "get pod outdated -o jsonpath={.status.phase}";
    assert_eq!(server.kubectl(phase), "Pending");

    // The operator chooses the former data after all.
    server.stop();
    reset(&mut server);
    server.kubectl_until(phase, |phase| phase == "Running");
}
