//! Administrative tasks on highly available clusters under load.

use std::path::Path;
use std::time::Duration;
use test_harness::operations::{Report, day_two, grow_released};
use test_harness::paths;
use test_harness::run;

/// Without a pause, the two writers' kubectl takes two cores.
/// With it, they still write several times during each restart.
const WRITE_INTERVAL: Duration = Duration::from_millis(250);

fn check(report: &Report) {
    println!("{report}");
    assert!(report.is_good(), "see above");
}

mod long {
    use super::{Path, WRITE_INTERVAL, check, day_two, paths};

    #[test]
    fn planned_work_fails_no_write_and_nothing_is_lost() {
        check(&day_two(Path::new(paths::trireme()), WRITE_INTERVAL));
    }
}

#[test]
fn a_cluster_of_77c4e30_becomes_highly_available_and_keeps_everything() {
    let directory = tempfile::tempdir().expect("a folder");
    let archive = Path::new(&std::env::var_os("CARGO_MANIFEST_DIR").expect("set by cargo"))
        .join("tests/e2e/released/77c4e30.tar.xz");
    let target = directory.path().to_string_lossy();
    run("tar", &["-xJf", &archive.to_string_lossy(), "-C", &target]);
    check(&grow_released(
        &directory.path().join("trireme"),
        Path::new(paths::trireme()),
        WRITE_INTERVAL,
    ));
}
