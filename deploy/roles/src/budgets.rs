//! Finds out how much memory this process may use.

use apiserver_server::Budgets;
use trireme_config::flags::BudgetFlags;

/// Raises the limit on open files first, because clients get only a part of it.
pub(crate) fn for_process(flags: &BudgetFlags) -> anyhow::Result<Budgets> {
    trireme_host::process::allow_many_open_files();
    Ok(Budgets {
        memory_bytes: flags.memory_bytes()?.unwrap_or_else(support::memory::limit),
        store_quota_bytes: flags.store_quota_bytes()?,
    })
}
