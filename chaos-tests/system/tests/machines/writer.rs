//! A client that writes to three servers through `trireme balancer`.

use std::time::Duration;
use test_harness::clients::{Clients, History};
use test_harness::{Machine, wait};

const KUBECONFIG: &str = "/var/backups/admin.conf";

/// Runs `change` while `client`, which isn't a server, writes with this kubeconfig.
pub fn write_during<T>(
    kubeconfig: &str,
    client: &Machine,
    change: impl FnOnce(&Clients) -> T,
) -> (T, History) {
    client.write(KUBECONFIG, kubeconfig);
    let balancer = client.spawn(
        "balancer",
        &format!("{} balancer --kubeconfig {KUBECONFIG}", client.program()),
    );
    wait("the balancer's probes", || {
        let log = balancer.log();
        let knows_all = log
            .lines()
            .any(|line| line.contains("servers=") && line.matches(',').count() >= 2);
        // Only changes of health are logged. There are none if the servers accept anonymous probes.
        let probe = ["-fskm5", "https://127.0.0.1:6443/readyz"];
        let is_ready = log.matches("health=Ready").count() >= 3
            || (knows_all && client.output("curl", &probe).status.success());
        is_ready.then_some(()).ok_or(log)
    });
    let flags = [
        "--kubeconfig",
        KUBECONFIG,
        "--server=https://127.0.0.1:6443",
        "--request-timeout=60s",
    ];
    let writer = Clients::writing(client.command("kubectl", &flags), 1, Duration::from_millis(50));
    (change(&writer), writer.stop())
}

/// Like [`write_during`], but no write may fail or be lost.
pub fn while_writing<T>(server: &Machine, client: &Machine, change: impl FnOnce() -> T) -> (T, History) {
    let (changed, history) = write_during(&server.read("/etc/trireme/admin.conf"), client, |writer| {
        let changed = change();
        writer.wait_for(30_usize.saturating_sub(writer.history().acknowledged.len()));
        changed
    });
    history.assert_none_failed();
    history.assert_none_lost(&server.config_maps());
    (changed, history)
}

/// Like [`while_writing`], with a second client that makes at least 500 writes.
pub fn under_load(server: &Machine, client: &Machine, change: impl FnOnce()) -> History {
    let identity = server.read("/etc/trireme/admin.crt") + &server.read("/etc/trireme/admin.key");
    client.write("/var/backups/admin.pem", identity);
    let flags = [
        "-fsSkm60",
        "-E/var/backups/admin.pem",
        "-HContent-Type:application/json",
        "-d@-",
        "https://127.0.0.1:6443/api/v1/namespaces/default/configmaps",
    ];
    let (load, mut history) = while_writing(server, client, || {
        let load = Clients::posting(client.command("curl", &flags), Duration::from_millis(10));
        change();
        // Each wait has its own deadline, because emulated machines are slow.
        while load.history().acknowledged.len() < 500 {
            load.wait_for(10);
        }
        load.stop()
    });
    load.assert_none_failed();
    load.assert_none_lost(&server.config_maps());
    history.acknowledged.extend(load.acknowledged);
    history.acknowledged.sort_by_key(|write| write.ended);
    history
}
