//! Computes a restored server's settings: everything in the backup except machine-specific settings.
//! The user is told about each setting that isn't restored.

use crate::backup::archive::{Contents, SCHEDULE};
use crate::backup::released::Plan;
use crate::bootstrap::init;
use crate::cli::operations::Restore;
use crate::cli::{AnyCommand, Cli, Command, Init, Machine};
use crate::named_files::Missing;
use anyhow::{Context as _, bail};
use clap::Parser as _;
use serde_json::{Map, Value};
use std::net::IpAddr;
use std::path::Path;
use trireme_config::flags::{Agent, Server};
use trireme_config::machine::{Directories, Part};
use trireme_config::members::DEDICATED;
use trireme_config::saved::{agent_of, server_of};
use trireme_roles::virtual_ip;

/// This machine's configuration before the restore.
#[derive(Default)]
pub struct PreviousConfig {
    pub server: Option<Server>,
    agent: Option<Agent>,
    schedule: Option<Plan>,
}

/// This machine's configuration after the restore.
pub struct Settings {
    /// The `init` options with which the machine is started.
    pub init: Init,
    pub server: Server,
    pub agent: Option<Agent>,
    pub schedule: Option<Plan>,
    /// Notices to print for the user.
    pub remarks: Vec<String>,
}

impl PreviousConfig {
    /// # Errors
    /// Fails if a configuration file is corrupt.
    pub fn read(directories: &Directories) -> anyhow::Result<Self> {
        let has = |part| directories.config(part).exists();
        let read = || {
            anyhow::Ok(Self {
                server: has(Part::Server).then(|| directories.server()).transpose()?,
                agent: has(Part::Agent).then(|| directories.node()).transpose()?,
                schedule: Plan::read(&directories.pki)?,
            })
        };
        read().context("this machine's configuration can't be read; correct or remove the file")
    }

    /// Returns the machine options in `flags`, taking omitted values from the configuration
    /// before the restore.
    pub fn machine(&self, flags: &Machine) -> Machine {
        let mut machine = flags.clone();
        if let Some(agent) = &self.agent {
            machine.name.get_or_insert_with(|| agent.name.clone());
            machine.address.get_or_insert(agent.address);
            machine.directories.agent_data.clone_from(&agent.directories.data);
            machine.directories.agent_run.clone_from(&agent.directories.run);
        }
        let of_server = self.server.as_ref().map(|server| &server.place);
        if let Some(place) = of_server.or(self.agent.as_ref().map(|agent| &agent.place)) {
            machine.place.region = machine.place.region.or_else(|| place.region.clone());
            machine.place.zone = machine.place.zone.or_else(|| place.zone.clone());
        }
        if let Some(server) = &self.server {
            let name = server.name.strip_prefix(DEDICATED).unwrap_or(&server.name);
            machine.name.get_or_insert_with(|| name.to_owned());
            machine.address.get_or_insert(server.address);
            machine.directories.server_data.clone_from(&server.data);
            machine.no_node |= self.agent.is_none();
        }
        machine
    }
}

impl Settings {
    /// # Errors
    /// Fails if a configuration in the backup can't be read, or the machine has no usable name or address.
    pub fn new(
        options: &Restore,
        machine: Machine,
        contents: &Contents,
        former: &PreviousConfig,
    ) -> anyhow::Result<Self> {
        let init = Init {
            machine,
            ..default_init()?
        };
        let mut remarks = Vec::new();
        if contents.about.stale {
            remarks.push(
                "WARNING: this backup was saved without a quorum; writes before that time may be missing"
                    .to_owned(),
            );
        }
        let mut server = init::plan(&init)?;
        match saved(contents)? {
            Some(saved) => server = on_this_machine(saved, server, &mut remarks),
            None => remarks.push("NOT RESTORED: the server's settings, which were given as flags".to_owned()),
        }
        for endpoint in &options.endpoints {
            if !server.endpoints.contains(endpoint) {
                server.endpoints.push(endpoint.clone());
            }
        }
        // Check that the virtual IP is free, or a copy of a running cluster would take it from the original.
        let had_it = former
            .server
            .as_ref()
            .is_some_and(|before| before.virtual_ip == server.virtual_ip);
        if !had_it && let Err(error) = virtual_ip::check(server.virtual_ip) {
            remarks.push(format!("NOT RESTORED: {error:#}"));
            server.virtual_ip = Default::default();
        }
        let missing = contents.named.missing(&server)?;
        let server = without(server, &missing, &mut remarks)?;
        if let Some(before) = former.server.as_ref().filter(|before| !before.store_only) {
            remarks.extend(changes(before, &server)?);
        }
        let saved_schedule = contents.about.schedule.clone();
        let saved_schedule = saved_schedule.filter(|_| missing.iter().all(|file| file.setting != SCHEDULE));
        // A copy of a running cluster must not share its backup directory, because retention would delete the
        // original's backups.
        let is_copy = former.server.is_none() && saved_by(contents)? != Some(server.address);
        let (shared, saved_schedule) = match saved_schedule {
            Some(plan) if is_copy && has_files(&plan.directory) => (Some(plan), None),
            other => (None, other),
        };
        remarks.extend(shared.map(|plan| {
            format!(
                "NOT RESTORED: the schedule of backups, because {} may still be used by the server that saved this one",
                plan.directory.display()
            )
        }));
        let schedule = former.schedule.clone().or(saved_schedule);
        remarks.push(match &schedule {
            Some(plan) => format!("scheduled backups continue in {}", plan.directory.display()),
            None => "the schedule of backups is that of the restored cluster; `trireme status` shows it"
                .to_owned(),
        });
        let agent = (!init.machine.no_node).then(|| agent(&init.machine, &server, contents, former));
        let agent = agent.transpose()?;
        let static_pods = agent
            .as_ref()
            .and_then(|agent| agent.pods.pod_manifest_path.as_ref());
        if let Some(directory) = static_pods.filter(|directory| !directory.exists()) {
            remarks.push(format!(
                "NOT RESTORED: the static pods in {}",
                directory.display()
            ));
        }
        if saved(contents)?.is_some_and(|saved| saved.name != server.name) {
            remarks.push("local volumes stay tied to the names of their nodes, and this machine has another name than the server that saved the backup".to_owned());
        }
        let present = std::fs::read_to_string(server.keys.pki.join("ca.key")).ok();
        if present.is_some_and(|present| contents.keys.get("ca.key").is_some_and(|saved| *saved != present)) {
            remarks.push("WARNING: the backup has another CA than this machine, as after `trireme keys rotate`; other machines must leave and join again".to_owned());
        }
        remarks.push("images and the contents of volumes aren't part of a backup".to_owned());
        Ok(Self {
            init,
            server,
            agent,
            schedule,
            remarks,
        })
    }
}

/// Returns the address of the server that saved the backup.
pub fn saved_by(contents: &Contents) -> anyhow::Result<Option<IpAddr>> {
    Ok(saved(contents)?.map(|server| server.address))
}

fn has_files(directory: &Path) -> bool {
    std::fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_some())
}

fn saved(contents: &Contents) -> anyhow::Result<Option<Server>> {
    let saved = contents.server.as_deref().map(server_of).transpose();
    saved.context("failed to read the server's configuration in the backup")
}

/// Returns the default options of `trireme init`.
pub fn default_init() -> anyhow::Result<Init> {
    match Cli::try_parse_from(["trireme", "init"])?.command {
        AnyCommand::Bootstrap(Command::Init(init)) => Ok(init),
        other => bail!("{other:?} is the configuration of another role"),
    }
}

/// Merges the `saved` server settings with the machine-specific ones of `new`.
/// The restored server runs the store's only member.
fn on_this_machine(saved: Server, new: Server, remarks: &mut Vec<String>) -> Server {
    if !saved.external.urls.is_empty() {
        remarks.push(
            "the store now runs on this server; `trireme join --store` moves it to other machines".to_owned(),
        );
    }
    if new.place.labels().is_empty() && !saved.place.labels().is_empty() {
        remarks.push(
            "NOT RESTORED: region and zone, which describe a machine; use --region and --zone".to_owned(),
        );
    }
    Server {
        listen: saved.listen_at(new.address),
        keys: new.keys,
        address: new.address,
        data: new.data,
        name: new.name,
        members: new.members,
        store_state: new.store_state,
        store_only: new.store_only,
        external: new.external,
        place: new.place,
        timers: new.timers.or(saved.timers),
        ..saved
    }
}

/// Builds the agent's configuration from this machine's former agent, or else from the agent in the backup.
fn agent(
    machine: &Machine,
    server: &Server,
    contents: &Contents,
    former: &PreviousConfig,
) -> anyhow::Result<Agent> {
    let new = init::agent(machine, server);
    let saved = contents.agent.as_deref().map(agent_of).transpose();
    let saved = saved.context("failed to read the agent's configuration in the backup")?;
    let Some(mut kept) = former.agent.clone().or(saved) else {
        return Ok(new);
    };
    if new.runtime != Default::default() {
        kept.runtime = new.runtime;
    }
    Ok(Agent {
        name: new.name,
        address: new.address,
        servers: new.servers,
        ca: new.ca,
        token_file: new.token_file,
        directories: new.directories,
        network: new.network,
        place: new.place,
        ..kept
    })
}

/// Removes each setting whose file is missing. Settings whose names start with the same word, such as
/// `audit-`, are removed too, because they depend on each other.
fn without(server: Server, missing: &[Missing], remarks: &mut Vec<String>) -> anyhow::Result<Server> {
    if missing.is_empty() {
        return Ok(server);
    }
    let mut values = values(&server)?;
    for Missing { setting, path } in missing {
        let is_related = |name: &String| name.split('-').next() == setting.split('-').next();
        let mut names: Vec<String> = values.keys().filter(|name| is_related(name)).cloned().collect();
        values.retain(|name, _| !is_related(name));
        if names.is_empty() {
            names.push(setting.clone());
        }
        remarks.push(format!(
            "NOT RESTORED: {}, because {} is neither in the backup nor on this machine",
            names.join(", "),
            path.display()
        ));
    }
    server_of(&yaml::to_string(&values)?)
}

/// Returns a notice that lists the changed settings, for a machine that was already a server.
fn changes(before: &Server, after: &Server) -> anyhow::Result<Option<String>> {
    let before = values(before)?;
    let after = values(after)?;
    let names = before
        .keys()
        .chain(after.keys().filter(|name| !before.contains_key(*name)));
    let changed: Vec<&str> = names
        .filter(|name| before.get(*name) != after.get(*name))
        .map(String::as_str)
        .collect();
    Ok((!changed.is_empty()).then(|| format!("these settings of the server change: {}", changed.join(", "))))
}

/// Returns the server's settings by flag name.
fn values(server: &Server) -> anyhow::Result<Map<String, Value>> {
    Ok(serde_json::from_value(serde_json::to_value(server)?)?)
}

#[cfg(test)]
mod tests {
    use super::{PreviousConfig, Settings, values};
    use crate::backup::archive::Contents;
    use crate::cli::operations::Command;
    use crate::cli::{AnyCommand, Cli};
    use clap::Parser as _;
    use trireme_config::saved::server_of;

    const SAVED: &str = "pki: /old\naddress: 10.0.0.1\nname: old\nlisten: [10.0.0.1:6443]\nanonymous-auth: false\n\
                         oidc-issuer-url: https://id.example.com\noidc-client-id: k\nservice-cidr: 10.43.0.0/16\n";

    fn restored(saved: &str, former: &PreviousConfig, flags: &[&str]) -> Settings {
        let words = [&["trireme", "restore", "FILE"], flags].concat();
        let AnyCommand::Operations(Command::Restore(options)) = Cli::parse_from(words).command else {
            panic!("another command");
        };
        let contents = Contents {
            server: Some(saved.to_owned()),
            ..Contents::default()
        };
        Settings::new(&options, former.machine(&options.machine), &contents, former).expect("settings")
    }

    #[test]
    fn only_the_settings_that_describe_the_machine_change() {
        let settings = restored(
            SAVED,
            &PreviousConfig::default(),
            &["--name=new", "--address=10.0.0.2"],
        );
        let before = server_of(SAVED).expect("a server");
        let after = &settings.server;
        let before = values(&before).expect("values");
        let mut changed = values(after).expect("values");
        changed.retain(|name, value| before.get(name) != Some(value));
        let mut changed: Vec<&String> = changed.keys().collect();
        changed.sort();
        assert_eq!(changed, ["address", "listen", "name", "pki", "store-state"]);
        assert_eq!(after.listen, ["10.0.0.2:6443"]);
        assert_eq!(after.protection.reviewers.anonymous_auth, Some(false));
    }

    #[test]
    fn a_setting_without_its_file_is_left_out_and_named() {
        let saved = format!("{SAVED}audit-policy-file: /nowhere/policy\naudit-log-path: /nowhere/log\n");
        let settings = restored(
            &saved,
            &PreviousConfig::default(),
            &["--name=new", "--address=10.0.0.2"],
        );
        let protection = &settings.server.protection;
        assert!(protection.audit_log_path.is_none() && protection.oidc_issuer_url.is_some());
        let remark = &settings.remarks[0];
        for words in [
            "NOT RESTORED",
            "audit-policy-file",
            "audit-log-path",
            "/nowhere/policy",
        ] {
            assert!(remark.contains(words), "{remark}");
        }
    }

    #[test]
    fn a_server_keeps_its_name_and_directories_and_is_told_what_changes() {
        let own = "pki: /etc/trireme\naddress: 10.0.0.3\nname: mine\ndata: /disk\nstore-state: existing";
        let former = PreviousConfig {
            server: Some(server_of(own).expect("a server")),
            ..PreviousConfig::default()
        };
        let settings = restored(SAVED, &former, &[]);
        let server = &settings.server;
        assert_eq!((&*server.name, server.data.to_str()), ("mine", Some("/disk")));
        assert!(settings.agent.is_none());
        assert!(
            settings.remarks[0].contains("anonymous-auth"),
            "{:?}",
            settings.remarks
        );
    }
}
