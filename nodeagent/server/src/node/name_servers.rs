//! Watches the machine's name servers, which DHCP or a VPN can change at any time.

use nodeagent_core::ResolvConf;
use nodeagent_server_host::config::NodeAgentConfig;
use nodeagent_server_host::host::NodeHost;
use nodeagent_server_runtime::context::Context;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);

/// Reads the name servers that pods can reach. If `resolv.conf` points to the systemd-resolved stub, returns
/// the servers behind it. `None` if the file is missing or empty, as it is while some programs replace it.
pub(crate) async fn name_servers(config: &NodeAgentConfig, host: &dyn NodeHost) -> Option<ResolvConf> {
    let read = async |path: &str| {
        let text = host
            .read_file(Path::new(path))
            .await
            .ok()
            .filter(|text| !text.is_empty())?;
        Some(ResolvConf::parse(&String::from_utf8_lossy(&text)))
    };
    if let Some(file) = &config.resolv_conf {
        return read(&file.to_string_lossy()).await;
    }
    let own = read("/etc/resolv.conf").await?;
    if !own.is_stub() {
        return Some(own);
    }
    let real = read("/run/systemd/resolve/resolv.conf").await;
    Some(real.filter(|real| !real.servers.is_empty()).unwrap_or(own))
}

/// Polls the machine's name servers and publishes changes, until dropped.
pub(crate) async fn watch_name_servers(context: Arc<Context>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        if let Some(conf) = name_servers(&context.config, context.host.as_ref()).await
            && conf != context.dns.borrow().node
        {
            tracing::info!(servers = ?conf.servers, "the machine's name servers have changed");
            context.dns.send_modify(|settings| settings.node = conf);
        }
    }
}
