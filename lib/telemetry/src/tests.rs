use std::os::unix::process::ExitStatusExt as _;
use std::process::Command;
use support::panics::{contain, install_hook};

#[test]
fn only_a_panic_outside_of_all_units_ends_the_process_and_no_value_is_logged() {
    const CHILD: &str = "TRIREME_TEST_PANICS";
    const SIGABRT: i32 = 6;
    if std::env::var_os(CHILD).is_some() {
        crate::init(crate::Format::Text);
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
