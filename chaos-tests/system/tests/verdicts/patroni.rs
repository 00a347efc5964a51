//! The tutorial of `docs/chaos-databases.md`, with an image that is made from Debian's packages
//! without an engine.

use crate::case::Case;
use crate::images::pack_layer;
use crate::world::{succeed, wait};
use std::path::PathBuf;
use std::process::Command;
use test_harness::paths;

fn example(file: &str) -> String {
    paths::repository(&format!("deploy/examples/patroni/{file}"))
}

/// `cargo xtask verdicts` has made the root file system.
fn image(case: &Case) -> PathBuf {
    let root = std::env::var_os("TRIREME_PATRONI_ROOT").expect("set by xtask");
    let archive = case.0.file("patroni.tar", "");
    pack_layer(&std::fs::read(root).unwrap(), "localhost/patroni:1", &archive);
    archive
}

#[test]
fn patroni_loses_writes_unless_its_replication_is_synchronous() {
    let case = Case::new("patroni", &["-n", "3"]);
    let world = &case.0;
    let ledger = example("ledger");
    world.trireme(&["image", "load", &image(&case).to_string_lossy()]);
    world.kubectl(&["apply", "-f", &example("db.yaml")]);
    world.kubectl(&["rollout", "status", "statefulset/db", "--timeout=10m"]);
    let ledger = format!("PGHOST={} {ledger}", world.trireme(&["ip"]).trim());
    let test = || {
        let mut start = Command::new("sh");
        start
            .args(["-c", &format!("{ledger} start")])
            .current_dir(case.shared());
        succeed(start);
        let write = format!("{ledger} write");
        let verify = format!("{ledger} verify");
        let scenario = example("partition.yaml");
        case.run(&[
            "--scenario",
            &scenario,
            "--check",
            &write,
            "--invariant",
            &verify,
            "--max-outage",
            "1m",
        ])
    };
    let (code, said) = test();
    assert!(
        code == Some(1) && said.contains("acknowledged writes are lost"),
        "{said}"
    );

    let patronictl = |words: &str| {
        let command = ["exec", "db-0", "--", "patronictl", "-c", "/config/patroni.yaml"];
        world.kubectl(&command.into_iter().chain(words.split(' ')).collect::<Vec<_>>())
    };
    patronictl("edit-config --force --set synchronous_mode=true --set synchronous_mode_strict=true");
    assert!(wait(|| patronictl("list").contains("Sync Standby")));
    let (code, said) = test();
    assert_eq!(code, Some(0), "{said}");
}
