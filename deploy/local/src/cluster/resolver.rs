//! Starts the process that passes the DNS queries of a cluster's machines to the host's name servers.
//!
//! Each query goes to the servers that the host's `/etc/resolv.conf` names at that time, also on its
//! loopback. So nodes get its split DNS and search domains. While the file is unreadable, the earlier servers
//! stay. The relay is restarted a second after a crash. `resolver.log` reports both.

use super::START_TIMEOUT;
use crate::profile::Profile;
use crate::{machine, network};
use anyhow::ensure;
use trireme_config::api;
use trireme_host::process::{Launch, Processes};

/// The name of the process, and of its command.
pub const RESOLVER: &str = "resolver";

/// Does nothing if it runs.
pub async fn start(profile: &Profile) -> anyhow::Result<()> {
    let namespace = network::make_resolver(profile)?;
    let processes = Processes::new(&profile.run_directory(), &profile.logs());
    let file = machine::resolv_conf(profile);
    let address = profile.resolver_address().to_string();
    processes.start(&Launch {
        name: RESOLVER,
        entrance: Vec::new(),
        program: &std::env::current_exe()?,
        args: vec![
            RESOLVER.to_owned(),
            namespace,
            address,
            file.display().to_string(),
        ],
        environment: Vec::new(),
    })?;
    api::wait_for(START_TIMEOUT, || async {
        let is_running = processes.find(RESOLVER).is_some();
        ensure!(
            is_running,
            "the resolver has ended{}",
            processes.log_tail(RESOLVER)
        );
        Ok(file
            .exists()
            .then_some(())
            .ok_or_else(|| "the resolver doesn't listen".to_owned()))
    })
    .await
}
