//! Lists what a machine has, to show that `leave` and `delete` remove all that Trireme has added.
//!
//! The list comes from the system's own tools, so it doesn't share Trireme's idea of what it creates.

use anyhow::ensure;
use std::collections::BTreeSet;
use test_harness::Machine;

/// Prints a line for each thing, with its kind in front. Directories that systemd, apt, mount and kubectl
/// change by themselves are left out, and so are the empty directories that all container runtimes share.
const SCRIPT: &str = r#"
kind() { sed "s|^|$1 |"; }
ip -oneline link | cut -d' ' -f2 | cut -d@ -f1 | kind link
ip -oneline -4 address | awk '$2 !~ /^en/ || !/brd/ { print $2, $4 }' | kind address
ip -4 route | grep -vE 'proto (dhcp|kernel)' | kind route
ip rule | kind rule
ip netns list | kind namespace
nft list tables | grep -vE 'ip6? (filter|nat|mangle|raw)$' | kind nftables
{ iptables-save; ip6tables-save; } | grep -E '^-A|^:.* - ' | grep -v ufw | kind iptables
findmnt --list --noheadings --output TARGET | grep -vE '^/run/(user|credentials)|binfmt_misc' | kind mount
ps --ppid 2 --deselect --format comm= | grep -E 'trireme|containerd|pause|hello|runc|crun' | sort | uniq -c | kind processes
find $(findmnt --list --noheadings --types cgroup,cgroup2 --output TARGET) -mindepth 1 -maxdepth 1 -type d \
    ! -name '*.mount' ! -name system.slice ! -name user.slice ! -name init.scope | kind cgroup
systemctl list-units --all --plain --no-legend 'trireme*' | awk '$3 != "inactive" { print $1 }' | kind unit
find /etc /opt /root /run /tmp /usr/bin /usr/local /var -maxdepth 4 \( \
    -path /etc/ufw -o -path /run/systemd -o -path /run/udev -o -path /run/user -o -path /run/credentials -o \
    -path /var/cache -o -path /var/backups -o -path /var/lib/apt -o -path /var/lib/dpkg -o -path /var/lib/systemd -o \
    -path /run/mount -o -path /root/.kube/cache -o \
    -path /var/log/journal -o -path /run/log -o -name 'systemd-private-*' -o -name 'ufw*' -o -name 'xtables.lock' \
    \) -prune -o -print | grep -vxE '/root/.kube|/run/containerd/s|/var/lib/cni(/results)?|/etc/cni(/net.d)?|/opt/cni(/bin)?|/run/netns' | kind file
"#;

pub struct Inventory(BTreeSet<String>);

impl Inventory {
    /// # Errors
    /// When the machine doesn't respond.
    pub fn take(machine: &Machine) -> anyhow::Result<Self> {
        let lines = machine.query(&format!("sudo sh <<'END'\n{SCRIPT}\nEND"))?;
        ensure!(lines.contains("file /etc/passwd"), "the inventory is incomplete");
        Ok(Self(lines.lines().map(str::to_owned).collect()))
    }

    /// # Errors
    /// When the machine has something that it didn't have when this inventory was taken.
    pub fn expect_nothing_new(&self, machine: &Machine) -> anyhow::Result<()> {
        self.expect_nothing_new_but(machine, &[])
    }

    /// Like [`Self::expect_nothing_new`], but allows these paths. It doesn't allow their contents.
    ///
    /// # Errors
    /// When the machine has anything else.
    pub fn expect_nothing_new_but(&self, machine: &Machine, paths: &[&str]) -> anyhow::Result<()> {
        let now = Self::take(machine)?;
        let mut new: Vec<&str> = now.0.difference(&self.0).map(String::as_str).collect();
        new.retain(|line| {
            !line
                .split_once(' ')
                .is_some_and(|(_, path)| paths.contains(&path))
        });
        ensure!(new.is_empty(), "left on {}:\n{}", machine.name(), new.join("\n"));
        println!("nothing is left on {}", machine.name());
        Ok(())
    }
}
