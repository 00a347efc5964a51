//! Sets up the machines of a cluster without a topology, as `init` and `join` do in other clusters.
//!
//! Their flags go into `server.yaml` and `agent.yaml`, because only a process that runs from such a
//! file follows `trireme apply`. The files' other keys stay, and later starts change nothing.
//!
//! The real commands aren't used, because this is the cluster that users create most often. They check the machine
//! again, start the store twice, and stay as supervisors. These figures are of an unoptimised build on two busy cores:
//!
//! | | with this module | with `init --no-node` and `join` |
//! |---|---|---|
//! | the first API server is ready | 1.2 s | 1.9 s |
//! | `trireme node add` | 2.5 s | 3.2 s |
//! | memory of the server | 40 MB | 58 MB |
//! | memory of a node, without its runtime | 25 MB | 38 MB |

use super::Cluster;
use crate::profile::Machine;
use anyhow::ensure;
use jiff::Timestamp;
use serde_json::{Map, Value};
use std::path::Path;
use trireme_config::machine::{Part, config};
use trireme_config::pki::Pki;
use trireme_config::saved::{read_server, role};
use trireme_host::output::explain;
use trireme_host::{files, yaml_edit};
use trireme_machines::given_flags::is_switch;
use trireme_machines::{integrity, permissions, server_data, setup};

impl Cluster {
    /// Creates or renews the keys of a server that `trireme init` doesn't set up.
    /// Replaces nothing that was lost.
    pub(super) fn ensure_keys(&self) -> anyhow::Result<()> {
        let profile = &self.profile;
        let store = profile.store();
        // A node gets its token from a running control plane.
        let has_run = profile.nodes.iter().any(|node| profile.token_file(node).exists());
        ensure!(
            !has_run || integrity::holds_store(&store),
            "{} holds no store, but cluster `{}` has run before. Restore that directory; {}",
            store.display(),
            profile.name,
            profile.ways_out()
        );
        integrity::check_before_bootstrap(&profile.pki(), &store)?;
        let addresses = [profile.control_address().into()];
        Pki::new(&profile.pki()).ensure(&addresses, &self.env.random, Timestamp::now())
    }

    /// Publishes the API's address and CA, as `trireme init` does. The cluster works without them.
    pub(super) async fn publish_cluster_info(&self, client: &kube::Client) {
        let pki = Pki::new(&self.profile.pki());
        if let Err(error) = permissions::publish_cluster_info(client, &self.profile.api_address(), &pki).await
        {
            println!(
                "  WARNING: failed to publish the ConfigMap cluster-info: {}",
                explain(&error)
            );
        }
    }

    /// Saves the server's arguments, and returns those that start it from its file.
    pub(super) fn configure_server(&self, args: &[String]) -> anyhow::Result<Vec<String>> {
        let pki = self.profile.pki();
        // Writing the file must not create a directory that was lost.
        integrity::check_before_bootstrap(&pki, &self.profile.store())?;
        let file = config(&pki, Part::Server);
        let mut values = settings(args);
        let data = server_data::from_flags(&self.profile.store(), &pki)?;
        values.insert("data".to_owned(), data.to_string_lossy().into());
        if !file.try_exists()? && !self.disabled.is_empty() {
            values.insert("disable".to_owned(), self.disabled.to_string().into());
        }
        let args = save(Part::Server, &file, values)?;
        setup::write_kubeconfig(&pki, &read_server(&pki)?)?;
        Ok(args)
    }

    /// Gives the nodes that are set up a repeatable flag of `up`, for their next start.
    pub(super) fn reconfigure_nodes(&self, key: &str, values: &[String]) -> anyhow::Result<()> {
        let profile = &self.profile;
        if values.is_empty() || profile.topology.is_some() {
            return Ok(());
        }
        let command = role(Part::Agent);
        profile.nodes.iter().try_for_each(|node| {
            let file = config(&profile.config_directory(node), Part::Agent);
            yaml_edit::change(&file, &|key| is_switch(&command, key), |saved| {
                if saved.contains_key("data") {
                    saved.insert(key.to_owned(), values.into());
                }
                Ok(())
            })
        })
    }

    /// Like [`Self::configure_server`], for the agent of a node.
    pub(super) fn configure_node(
        &self,
        node: &Machine,
        mut args: Vec<String>,
    ) -> anyhow::Result<Vec<String>> {
        let directory = self.profile.config_directory(node);
        let ca = Pki::new(&self.profile.pki()).ca()?;
        files::private_directory(&directory)?;
        files::write(&directory.join("ca.crt"), ca.as_bytes(), files::PUBLIC)?;
        let file = config(&directory, Part::Agent);
        if yaml_edit::load(&file, &|_| false)?.contains_key("kind") {
            // A KubeletConfiguration can't hold flags. Under this path, the agent never rewrites it.
            args.push("--config=/etc/trireme/agent.yaml".to_owned());
            return Ok(args);
        }
        save(Part::Agent, &file, settings(&args))
    }
}

fn save(part: Part, file: &Path, values: Map<String, Value>) -> anyhow::Result<Vec<String>> {
    let command = role(part);
    yaml_edit::change(file, &|key| is_switch(&command, key), |saved| {
        // The user may have created or replaced the file.
        let is_set_up = ["name", "data"]
            .iter()
            .all(|key| saved.get(*key) == values.get(*key));
        if !is_set_up {
            saved.extend(values);
        }
        Ok(())
    })?;
    Ok([part.role(), "--config", &file.to_string_lossy()]
        .map(str::to_owned)
        .into())
}

/// Converts the flags among `args` to the entries of a configuration file.
fn settings(args: &[String]) -> Map<String, Value> {
    let mut values = Map::new();
    let mut words = args.iter().peekable();
    while let Some(word) = words.next() {
        let Some(flag) = word.strip_prefix("--") else {
            continue;
        };
        let (key, value) = match flag.split_once('=') {
            Some((key, value)) => (key, value.into()),
            None => {
                let value = words.next_if(|next| !next.starts_with("--"));
                (
                    flag,
                    value.map_or(Value::Bool(true), |value| value.as_str().into()),
                )
            }
        };
        match values.entry(key).or_insert(Value::Null) {
            entry @ Value::Null => *entry = value,
            Value::Array(list) => list.push(value),
            first => *first = Value::Array(vec![first.take(), value]),
        }
    }
    values
}

#[cfg(test)]
mod tests {
    use super::{Part, save, settings};
    use crate::cluster::command_line::{Start, machine_args};
    use crate::profile::Profile;
    use clap::Parser as _;
    use serde_json::json;
    use trireme_config::flags::{Cli, Command};
    use trireme_config::saved::{agent_of, server_of};

    #[test]
    fn the_files_mean_the_same_as_the_flags_and_keep_the_users_keys() {
        let profile = r#"{"version":5,"name":"b","slot":7,"nodes":[{"name":"b-1","number":1}],
            "registry_mirrors":["a=http://m","b=http://m","c=http://m"],"runtime_handlers":["crun"],
            "api_faults":true,"upstream_timings":true,"dual_stack":true,"cni":"none","node_size":{"cpus":2}}"#;
        let profile = Profile::parse(profile).unwrap();
        for (machine, part) in profile.all_machines().zip([Part::Server, Part::Agent]) {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, "zone: a # mine\n").unwrap();
            let args = machine_args(&profile, machine, Start::Resume);
            save(part, file.path(), settings(&args)).unwrap();
            let text = std::fs::read_to_string(&file).unwrap();
            assert!(text.contains("# mine"), "{text}");
            match Cli::parse_from(format!("trireme {} --zone a", args.join(" ")).split(' ')).command {
                Command::Server(server) => {
                    assert_eq!(json!(server), json!(server_of(&text).unwrap()))
                }
                Command::Agent(agent) => assert_eq!(json!(agent), json!(agent_of(&text).unwrap())),
                _ => panic!("another command"),
            }
            let applied = text.replace("http://m", "http://other");
            std::fs::write(&file, &applied).unwrap();
            save(part, file.path(), settings(&args)).unwrap();
            assert_eq!(std::fs::read_to_string(&file).unwrap(), applied);
        }
    }
}
