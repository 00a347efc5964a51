use super::{Panicked, contain, install_hook, metrics, spawn, supervise};
use crate::telemetry;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Command;

#[tokio::test]
async fn a_panic_ends_one_task_and_is_counted() {
    let task = spawn("counted task", async {
        tokio::task::yield_now().await;
        panic!("broken")
    });
    let ended: Result<(), _> = task.await.unwrap();
    assert_eq!(ended, Err(Panicked { unit: "counted task" }));
    assert!(metrics().contains("trireme_panics_total{unit=\"counted task\"} 1\n"));
}

#[tokio::test]
async fn a_loop_starts_again_after_a_panic() {
    let mut starts = 0;
    let looping = supervise("loop", || {
        starts += 1;
        async move {
            assert!(starts > 1);
            starts
        }
    });
    assert_eq!(looping.await, 2);
}

#[test]
fn only_a_panic_outside_of_all_units_ends_the_process_and_no_value_is_logged() {
    const CHILD: &str = "TRIREME_TEST_PANICS";
    const SIGABRT: i32 = 6;
    if std::env::var_os(CHILD).is_some() {
        telemetry::init(telemetry::Format::Text);
        install_hook();
        let password = String::from("hunter2é");
        contain("request", || &password[..8]).unwrap_err();
        contain("request", || &password[..80]).unwrap_err();
        let vital = std::thread::spawn(move || panic!("failed to apply: {password}"));
        vital.join().unwrap_err();
        return;
    }
    let child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", std::thread::current().name().unwrap()])
        .env(CHILD, "1")
        .output()
        .unwrap();
    let log = String::from_utf8_lossy(&child.stderr);
    assert_eq!(child.status.signal(), Some(SIGABRT), "{log}");
    assert_eq!(log.matches("the request panicked").count(), 2, "{log}");
    assert!(
        log.contains("failed to apply") && !log.contains("hunter2"),
        "{log}"
    );
}
