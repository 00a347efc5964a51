//! What happens to real machines. Each function returns when the cause is over; the cluster must
//! recover by itself.

use super::workload::Workload;
use anyhow::{Context as _, ensure};
use std::time::{SystemTime, UNIX_EPOCH};
use test_harness::Machine;
use test_harness::debian::network;
use test_harness::wait::until;

const BOOT_ID: &str = ".status.nodeInfo.bootID";
const DISK_PRESSURE: &str = r#".status.conditions[?(@.type=="DiskPressure")].status"#;

/// Starts Debian's nftables service, whose stock configuration flushes all rules.
pub fn flush_rules(machine: &Machine) -> anyhow::Result<()> {
    machine.enter("sudo systemctl start nftables")?;
    let tables = "sudo nft list tables";
    until("the rules are back", || {
        let found = machine.query(tables)?;
        let is_back = ["trireme-proxy", "trireme-policies"]
            .iter()
            .all(|table| found.contains(table));
        ensure!(is_back, "{found}");
        Ok(())
    })
}

/// Enables ufw with its defaults, and then runs the command that `trireme doctor` suggests.
pub fn enable_firewall(machine: &Machine) -> anyhow::Result<()> {
    machine.enter("sudo ufw allow ssh && sudo ufw --force enable")?;
    let report = machine.query("sudo trireme doctor -o json || [ $? = 4 ]")?;
    let report: serde_json::Value = serde_json::from_str(&report)?;
    let mut checks = report["checks"].as_array().into_iter().flatten();
    let firewall = checks.find(|check| check["check"] == "firewall");
    let repair = firewall.and_then(|check| check["repair"].as_str());
    machine
        .enter(repair.with_context(|| format!("doctor suggests no repair: {report}"))?)
        .map(drop)
}

pub fn reboot(machine: &mut Machine, workload: &Workload) -> anyhow::Result<()> {
    machine.shut_down()?;
    machine.power_on(None)?;
    wait_for_report(machine, workload)
}

/// Cuts the power of all machines at once. An object that was acknowledged just before must survive.
pub fn cut_power(machines: &mut [Machine], workload: &Workload) -> anyhow::Result<()> {
    workload.kubectl("create configmap before-the-cut")?;
    machines.iter_mut().for_each(Machine::kill);
    for machine in machines.iter_mut() {
        machine.power_on(None)?;
    }
    for machine in machines {
        wait_for_report(machine, workload)?;
    }
    workload.kubectl("get configmap before-the-cut").map(drop)
}

pub fn change_address(machine: &mut Machine, workload: &Workload) -> anyhow::Result<()> {
    let address = network::address(50);
    machine.move_to(&address.to_string());
    machine.wait_for_boot()?;
    let path = r#".status.addresses[?(@.type=="InternalIP")].address"#;
    workload.wait_for_node(machine.name(), path, &address.to_string())
}

/// Boots a worker with its clock years in the past and without a valid join token, and then
/// corrects the clock.
pub fn wrong_clock(server: &Machine, worker: &mut Machine, workload: &Workload) -> anyhow::Result<()> {
    server.enter("for id in $(sudo trireme token list | awk 'NR > 1 { print $1 }'); do sudo trireme token delete $id; done")?;
    worker.shut_down()?;
    // systemd sets a clock forward to the time of its own build, which is still before the
    // certificates begin.
    worker.power_on(Some("2020-01-01T00:00:00"))?;
    worker.wait_for_boot()?;
    worker.enter("date; sudo journalctl --boot --unit trireme-agent --lines 5 --no-pager")?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    worker.enter(&format!("sudo date --set=@{now}"))?;
    wait_for_report(worker, workload)
}

/// Fills the disk to the last block until the node reports it, and then frees the space.
pub fn fill_disk(machine: &Machine, workload: &Workload) -> anyhow::Result<()> {
    machine.enter(
        "sudo sed -i -e '$a eviction-pressure-transition-period: 10s' -e '/^eviction-pressure-transition/d' \
         /etc/trireme/agent.yaml && sudo systemctl restart trireme-agent",
    )?;
    machine.enter(
        "sudo fallocate --length $(( $(stat -f -c '%f * %S' /) - 64 * 1024 * 1024 )) /var/filler; \
         sudo sh -c 'cat /dev/zero >> /var/filler' || df --human-readable /",
    )?;
    let reported = workload.wait_for_node(machine.name(), DISK_PRESSURE, "True");
    machine.enter("sudo rm /var/filler")?;
    reported?;
    workload.wait_for_node(machine.name(), DISK_PRESSURE, "False")
}

/// Waits until the Node is from this boot, so that a later check doesn't rely on an old status.
fn wait_for_report(machine: &Machine, workload: &Workload) -> anyhow::Result<()> {
    machine.wait_for_boot()?;
    let boot = machine.query("cat /proc/sys/kernel/random/boot_id")?;
    workload.wait_for_node(machine.name(), BOOT_ID, boot.trim())
}
