//! Maps a user to root of a user namespace, and the user's subordinate ids to the users of pods (subuid(5)).

use anyhow::{Context as _, ensure};
use rustix::process::{getegid, geteuid};
use trireme_host::command::run;
use trireme_machines::doctor;

/// The pause container runs as 65535.
const MIN_IDS: u32 = 65_535;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Range {
    first: u32,
    count: u32,
}

pub struct SubordinateIds {
    users: Range,
    groups: Range,
}

impl SubordinateIds {
    pub fn find() -> anyhow::Result<Self> {
        let others = "or use sudo, `--driver docker` or `--driver simulated`";
        ensure!(
            ["newuidmap", "newgidmap"].into_iter().all(doctor::is_installed),
            "newuidmap is missing; install the package uidmap, {others}"
        );
        let uid = geteuid().as_raw().to_string();
        let name = run("id", &["-un"]).unwrap_or_else(|_| uid.clone());
        let name = name.trim();
        let range = |file: &str| {
            let table = std::fs::read_to_string(file).unwrap_or_default();
            largest(&table, [name, &uid]).with_context(|| {
                format!(
                    "{file} has no range of 65,536 ids for {name}; add an unused one, as with \
                     `sudo usermod --add-subuids 100000-165535 --add-subgids 100000-165535 {name}`, {others}"
                )
            })
        };
        Ok(Self {
            users: range("/etc/subuid")?,
            groups: range("/etc/subgid")?,
        })
    }

    /// Writes the maps of the process's new user namespace.
    pub fn map(&self, pid: u32) -> anyhow::Result<()> {
        for (program, own, range) in [
            ("newuidmap", geteuid().as_raw(), self.users),
            ("newgidmap", getegid().as_raw(), self.groups),
        ] {
            let numbers = [pid, 0, own, 1, 1, range.first, range.count].map(|number| number.to_string());
            run(program, &numbers.each_ref().map(String::as_str))?;
        }
        Ok(())
    }
}

/// Returns the largest range of a user, who is listed by name or by number, if it is large enough.
fn largest(table: &str, user: [&str; 2]) -> Option<Range> {
    let ranges = table.lines().filter_map(|line| {
        let mut fields = line.trim().split(':');
        fields.next().filter(|owner| user.contains(owner))?;
        Some(Range {
            first: fields.next()?.parse().ok()?,
            count: fields.next()?.parse().ok()?,
        })
    });
    ranges
        .filter(|range| range.count >= MIN_IDS)
        .max_by_key(|range| range.count)
}

#[cfg(test)]
mod tests {
    use super::largest;

    #[test]
    fn a_range_must_be_the_users_and_large_enough() {
        let table = "ann:100000:65536\nanna:200000:1000\n1002:300000:65536\n1002:400000:70000\nbob:x:65536\n";
        let first = |user| largest(table, user).map(|range| range.first);
        assert_eq!(first(["ann", "1000"]), Some(100_000));
        assert_eq!(first(["anna", "1001"]), None);
        assert_eq!(first(["bob", "1002"]), Some(400_000));
    }
}
