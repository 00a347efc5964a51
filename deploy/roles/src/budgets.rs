//! Finds out how much memory this process may use.

use anyhow::Context as _;
use apiserver_server::Budgets;
use std::io::ErrorKind;
use std::path::Path;
use trireme_config::flags::BudgetFlags;

/// Raises the limit on open files first, because clients get only a part of it.
pub(crate) fn for_process(flags: &BudgetFlags) -> anyhow::Result<Budgets> {
    trireme_host::process::allow_many_open_files();
    Ok(Budgets {
        memory_bytes: flags.memory_bytes()?.unwrap_or_else(memory),
        store_quota_bytes: flags.store_quota_bytes()?,
    })
}

fn memory() -> u64 {
    let machine = rustix::system::sysinfo();
    let machine = machine.totalram.saturating_mul(machine.mem_unit.into());
    let limits = match std::fs::read_to_string("/proc/self/cgroup") {
        Ok(groups) => cgroup_limits(&groups, Path::new("/sys/fs/cgroup")),
        Err(error) => vec![Err(error).context("/proc/self/cgroup")],
    };
    let warn = |error: &anyhow::Error| {
        tracing::warn!("failed to read a memory limit; set --memory-budget if there is one: {error:#}");
    };
    let limits = limits
        .into_iter()
        .filter_map(|limit| limit.inspect_err(warn).ok());
    limits.fold(machine, u64::min)
}

/// Reads the memory limits of the cgroups in `groups`, which is the text of `/proc/self/cgroup`, and of their
/// ancestors. A container may see its own cgroup as the root, so missing directories are skipped.
fn cgroup_limits(groups: &str, root: &Path) -> Vec<anyhow::Result<u64>> {
    let mut limits = Vec::new();
    for (controllers, group) in groups
        .lines()
        .filter_map(|line| line.split_once(':')?.1.split_once(':'))
    {
        let (hierarchy, name) = match controllers {
            "" => ("", "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => ("memory", "memory.limit_in_bytes"),
            _ => continue,
        };
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let file = root.join(hierarchy).join(group).join(name);
            let limit = match std::fs::read_to_string(&file) {
                Ok(text) if text.trim() == "max" => continue,
                Ok(text) => text.trim().parse::<u64>().map_err(anyhow::Error::from),
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                Err(error) => Err(error.into()),
            };
            limits.push(limit.with_context(|| file.display().to_string()));
        }
    }
    limits
}

#[cfg(test)]
mod tests {
    use super::cgroup_limits;

    #[test]
    fn the_limits_of_all_ancestors_count_and_an_unreadable_one_is_not_absent() {
        let root = tempfile::tempdir().expect("a directory");
        for (file, text) in [
            ("slice/unit/memory.max", "max\n"),
            ("slice/odd/memory.max", "\n"),
            ("slice/memory.max", "2000\n"),
            ("memory/memory.limit_in_bytes", "1000\n"),
        ] {
            let file = root.path().join(file);
            std::fs::create_dir_all(file.parent().expect("a parent")).expect("created");
            std::fs::write(file, text).expect("written");
        }
        let limits = |groups| Vec::from_iter(cgroup_limits(groups, root.path()).into_iter().map(Result::ok));
        assert_eq!(limits("0::/slice/unit\n"), [Some(2000)]);
        assert_eq!(limits("0::/slice/odd\n"), [None, Some(2000)]);
        assert_eq!(limits("5:cpu:/slice\n4:memory:/docker/a\n0::/\n"), [Some(1000)]);
    }
}
