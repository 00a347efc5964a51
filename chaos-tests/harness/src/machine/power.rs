//! A machine's power and its address.

use super::Machine;
use crate::wait::until;
use anyhow::ensure;

impl Machine {
    /// Kills all processes at once, as a power failure does. A virtual machine also loses its page cache.
    pub fn kill(&mut self) {
        self.backend.cut_power();
        self.running.clear();
    }

    /// Turns the machine on. `clock` sets its hardware clock to a time such as `2020-01-01T00:00:00`.
    ///
    /// # Errors
    /// When it has no systemd, or is to have a clock and isn't virtual.
    pub fn power_on(&mut self, clock: Option<&str>) -> anyhow::Result<()> {
        self.backend.power_on(clock)
    }

    /// Shuts a virtual machine down in order, and waits until it is off.
    ///
    /// # Errors
    /// When it stays on.
    pub fn shut_down(&mut self) -> anyhow::Result<()> {
        self.backend.shut_down()
    }

    /// Waits until systemd has finished the boot.
    ///
    /// # Errors
    /// When the machine doesn't respond, or its boot doesn't finish.
    pub fn wait_for_boot(&self) -> anyhow::Result<()> {
        until(&format!("{} has booted", self.name), || {
            let state = self.query("systemctl is-system-running --wait || true")?;
            ensure!(["running", "degraded"].contains(&state.trim()), "{state}");
            Ok(())
        })
    }

    /// Replaces the machine's address, as DHCP does.
    pub fn move_to(&mut self, address: &str) {
        let changed = self.backend.change_address(&self.address, address);
        changed.expect("a new address");
        address.clone_into(&mut self.address);
    }
}
