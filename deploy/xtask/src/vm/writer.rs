//! A client that writes to the API all the time, through `trireme balancer` on a machine.

use super::machine::Machine;
use super::report::wait;
use anyhow::ensure;

/// Each attempt leaves a line in one of two files, so none is lost to a retry.
const SCRIPT: &str = r#"
while [ ! -e stop ]; do
    name=w$(date +%s%N)
    if kubectl --kubeconfig admin.conf --server https://127.0.0.1:6443 create configmap "$name" 2>>failed >/dev/null
    then echo "configmap/$name" >>written; else echo "$name" >>failed; fi
    sleep 0.2
done
"#;

/// Runs `change` while a client on the worker `client` writes. No write may fail or be lost.
pub fn while_writing<T>(
    server: &Machine,
    client: &Machine,
    change: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    client.query("sudo rm -f stop; : | sudo tee written failed")?;
    client.run_with_input(
        "cat > admin.conf",
        &server.query("sudo cat /etc/trireme/admin.conf")?,
    )?;
    client.run_with_input("cat > write.sh", SCRIPT)?;
    let start = "sudo systemd-run --quiet --collect --same-dir --setenv=HOME=/root --unit";
    client.run(&format!(
        "{start} balancer trireme balancer --kubeconfig admin.conf"
    ))?;
    wait("the balancer knows all servers", || {
        client.query(
            "sudo journalctl _SYSTEMD_INVOCATION_ID=$(systemctl show --value -p InvocationID balancer) | grep -E 'servers=.*,.*,'",
        )
    })?;
    client.run(&format!("{start} writer sh write.sh"))?;
    let changed = change();
    client.query("touch stop")?;
    wait("the client has ended", || {
        client.query("! systemctl is-active writer")
    })?;
    client.query("sudo systemctl stop balancer")?;
    let changed = changed?;
    let (written, failed) = (client.query("cat written")?, client.query("cat failed")?);
    let stored = server.query("sudo kubectl --kubeconfig /etc/trireme/admin.conf get configmaps -o name")?;
    let lost = written
        .lines()
        .filter(|name| stored.lines().all(|stored| stored != *name))
        .count();
    println!(
        "{} writes were acknowledged, and {lost} of them are lost",
        written.lines().count()
    );
    ensure!(
        !written.is_empty() && lost == 0,
        "no write was made, or some are lost"
    );
    ensure!(failed.is_empty(), "writes have failed: {failed}");
    Ok(changed)
}
