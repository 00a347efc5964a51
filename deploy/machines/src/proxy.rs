//! Passes the HTTP proxy of `init` and `join` on to the server and the agent.
//!
//! A proxy's URL may have a password. So it is never printed, and is saved in a file that only root can read.
//! The processes read that themselves: as an `EnvironmentFile`, it would override an operator's `Environment=`.
//!
//! `NO_PROXY` also gets the cluster's own addresses and names. Traffic between machines never uses a proxy, and pods
//! don't inherit the variables. A command without the variables keeps the saved file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use support::Env;
use trireme_config::machine::Directories;
use trireme_config::saved::saved_server;
use trireme_host::{command, files};

const NO_PROXY: &str = "NO_PROXY";
const NAMES: [&str; 3] = ["HTTP_PROXY", "HTTPS_PROXY", NO_PROXY];

type Variables = BTreeMap<&'static str, String>;

/// Returns the path of the saved variables.
pub(crate) fn file(pki: &Path) -> PathBuf {
    pki.join("proxy-variables.env")
}

/// Returns this process's proxy variables.
fn own() -> Variables {
    let value = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let given = |name: &'static str| Some((name, value(name).or_else(|| value(&name.to_lowercase()))?));
    NAMES.into_iter().filter_map(given).collect()
}

/// Returns this command's proxy variables, with exceptions for the cluster. There are none without a proxy.
pub(crate) fn variables(directories: &Directories) -> anyhow::Result<Variables> {
    let mut all = own();
    if !all.contains_key("HTTP_PROXY") && !all.contains_key("HTTPS_PROXY") {
        return Ok(Variables::new());
    }
    let (address, network, endpoints) = match saved_server(&directories.pki)? {
        Some(server) => (server.address, server.network.clone(), server.all_endpoints()),
        None => directories
            .node()
            .map(|agent| (agent.address, agent.network, agent.servers))?,
    };
    let mut direct: Vec<_> = all.remove(NO_PROXY).into_iter().collect();
    let (pods, services, domain) = (network.pod_cidr, network.service_cidr, network.cluster_domain);
    direct.push(format!(
        "localhost,127.0.0.1,{address},{pods},{services},.svc,.{domain}"
    ));
    direct.extend(endpoints);
    all.insert(NO_PROXY, direct.join(","));
    Ok(all)
}

/// Saves the variables for the units. A command without a proxy keeps the file, because sudo drops variables.
pub(crate) fn save(directories: &Directories) -> anyhow::Result<()> {
    let (variables, file) = (variables(directories)?, file(&directories.pki));
    if !variables.is_empty() {
        write(&file, &variables)?;
        println!("  this command's HTTP proxy is saved in {}", file.display());
    }
    Ok(())
}

/// Restarts this process with the saved variables that it lacks, if there are any.
pub(crate) fn adopt(pki: &Path) -> anyhow::Result<()> {
    let saved = files::read_if_present(&file(pki))?.unwrap_or_default();
    let lacking = lacking(&String::from_utf8(saved)?, |name| {
        std::env::var_os(name).is_some()
    });
    if lacking.is_empty() {
        return Ok(());
    }
    Err(command::restart_with(lacking))
}

/// A variable that is set counts in upper or lower case, and also if it is empty.
fn lacking(saved: &str, is_set: impl Fn(&str) -> bool) -> Variables {
    let value = |name: &str| {
        let mut lines = saved.lines();
        let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix('='))?;
        let quoted = value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        let parts = quoted.unwrap_or(value).split("\\\\");
        Some(
            parts
                .map(|part| part.replace("\\\"", "\""))
                .collect::<Vec<_>>()
                .join("\\"),
        )
    };
    let unset = NAMES
        .into_iter()
        .filter(|name| !is_set(name) && !is_set(&name.to_lowercase()));
    unset.filter_map(|name| Some((name, value(name)?))).collect()
}

/// Calls `start` with an `EnvironmentFile` of this process's variables. Any user could read a `--setenv`.
pub(crate) fn pass_on(pki: &Path, start: impl FnOnce(&Path) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let file = std::path::absolute(pki)?.join("upgrade-proxy-variables.env");
    write(&file, &own())?;
    let started = start(&file);
    let _next_one_replaces_it = files::remove(&file);
    started
}

fn write(file: &Path, variables: &Variables) -> anyhow::Result<()> {
    let text: String = variables.iter().map(line).collect();
    files::write(file, text.as_bytes(), files::SECRET)
}

/// Quotes as systemd.exec(5) describes for `EnvironmentFile`.
fn line((name, value): (&&str, &String)) -> String {
    format!(
        "{name}=\"{}\"\n",
        value.replace('\\', "\\\\").replace('"', "\\\"")
    )
}

/// Tells the user what to set if kubectl would ask a proxy for the API server at `host:port`.
pub fn advise(server: &str) {
    if let Some(list) = http_client::exemption(&*Env::production().net, server) {
        eprintln!(
            "warning: kubectl sends {server} to the proxy in HTTPS_PROXY; run `export NO_PROXY='{list}'`"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::{NAMES, Variables, lacking, line};

    #[test]
    fn a_process_takes_only_the_saved_variables_that_it_lacks() {
        let url = r#"http://me:a\"$b\\@proxy.invalid/\"#;
        let mut saved = Variables::from(NAMES.map(|name| (name, url.to_owned())));
        let text: String = saved.iter().map(line).collect();
        assert_eq!(lacking(&text, |_| false), saved);
        saved.retain(|name, _| !["HTTPS_PROXY", "NO_PROXY"].contains(name));
        assert_eq!(
            lacking(&text, |name| ["https_proxy", "NO_PROXY"].contains(&name)),
            saved
        );
    }
}
