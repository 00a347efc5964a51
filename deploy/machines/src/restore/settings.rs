//! Computes a restored server's settings, as the [table](trireme_config::settings::TABLE) says.
//! The user is told about each setting that isn't restored.

use crate::bootstrap::init;
use crate::cli::operations::Restore;
use crate::cli::{AnyCommand, Cli, Command, Init, LOCAL_CLUSTER, Machine};
use crate::given_flags::shown;
use crate::named_files::Missing;
use anyhow::{Context as _, bail};
use clap::Parser as _;
use serde::Serialize;
use serde_json::{Map, Value};
use trireme_backup::archive::{Contents, SCHEDULE};
use trireme_backup::migrations::Plan;
use trireme_config::flags::{Agent, Heartbeats, Server};
use trireme_config::identity::Relation;
use trireme_config::machine::{Directories, Part};
use trireme_config::members::DEDICATED;
use trireme_config::saved::{agent_of, server_of};
use trireme_config::settings::{Restored, TABLE, Twin};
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
            machine.nat.external_address = machine.nat.external_address.or(agent.nat.external_address);
            machine.directories.agent_data.clone_from(&agent.directories.data);
            machine.directories.agent_run.clone_from(&agent.directories.run);
        }
        let server_place = self.server.as_ref().map(|server| &server.place);
        if let Some(place) = server_place.or(self.agent.as_ref().map(|agent| &agent.place)) {
            machine.place.region = machine.place.region.or_else(|| place.region.clone());
            machine.place.zone = machine.place.zone.or_else(|| place.zone.clone());
        }
        if let Some(server) = &self.server {
            let name = server.name.strip_prefix(DEDICATED).unwrap_or(&server.name);
            machine.name.get_or_insert_with(|| name.to_owned());
            machine.address.get_or_insert(server.address);
            machine.nat.external_address = machine.nat.external_address.or(server.nat.external_address);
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
        relation: Relation,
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
        let saved = saved(contents)?;
        let target = Target {
            relation,
            is_same_machine: saved
                .as_ref()
                .is_some_and(|saved| (&saved.name, saved.address) == (&server.name, server.address)),
            is_local: std::env::var_os(LOCAL_CLUSTER).is_some(),
        };
        match &saved {
            Some(saved) => server = target.server(saved, &server, former, &mut remarks)?,
            None => remarks.push("NOT RESTORED: the server's settings, which were given as flags".to_owned()),
        }
        for endpoint in &options.endpoints {
            if !server.endpoints.contains(endpoint) {
                server.endpoints.push(endpoint.clone());
            }
        }
        // A former server may still hold the virtual IP, or this machine may be in another subnet.
        let had_it = former
            .server
            .as_ref()
            .is_some_and(|before| before.virtual_ip == server.virtual_ip);
        let check = if relation == Relation::Copy {
            virtual_ip::check
        } else {
            virtual_ip::check_for_take_over
        };
        if !had_it && let Err(error) = check(server.virtual_ip) {
            remarks.push(format!("NOT RESTORED: {error:#}"));
            server.virtual_ip = Default::default();
        }
        let mut missing = crate::named_files::missing(&contents.named, &server)?;
        let kept = values(&server)?;
        missing.retain(|file| file.setting == SCHEDULE || kept.contains_key(&file.setting));
        let server = without(server, &missing, &mut remarks)?;
        if let Some(before) = former.server.as_ref().filter(|before| !before.store_only) {
            remarks.extend(changes(before, &server)?);
        }
        let saved_schedule = contents.about.schedule.clone();
        let saved_schedule = saved_schedule.filter(|_| missing.iter().all(|file| file.setting != SCHEDULE));
        // A copy of a running cluster must not share its backup directory, because retention would delete the
        // original's backups.
        let (shared, saved_schedule) = match saved_schedule {
            Some(plan) if relation == Relation::Copy => (Some(plan), None),
            other => (None, other),
        };
        remarks.extend(shared.map(|plan| {
            format!(
                "NOT RESTORED: the schedule of backups, because {} may still be used by the server that saved this one",
                plan.directory.display()
            )
        }));
        let schedule = former.schedule.clone().or(saved_schedule);
        remarks.extend(
            schedule
                .iter()
                .map(|plan| format!("scheduled backups continue in {}", plan.directory.display())),
        );
        let agent = (!init.machine.no_node)
            .then(|| target.agent(&init.machine, &server, contents, former, &mut remarks));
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
        if saved.is_some_and(|saved| saved.name != server.name) {
            remarks.push("local volumes stay tied to the names of their nodes, and this machine has another name than the server that saved the backup".to_owned());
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

/// What a backup is restored as, and where.
#[derive(Clone, Copy)]
struct Target {
    relation: Relation,
    /// Whether this machine has the name and the address of the one that saved the backup.
    is_same_machine: bool,
    is_local: bool,
}

/// The configurations from which that of a restored server or agent is merged.
struct Sources {
    /// What `init` would make of the command line.
    new: Map<String, Value>,
    /// The values that the command line has.
    given: Map<String, Value>,
    former: Option<Map<String, Value>>,
    saved: Map<String, Value>,
}

impl Target {
    /// The restored server runs the store's only member.
    fn server(
        self,
        saved: &Server,
        new: &Server,
        former: &PreviousConfig,
        remarks: &mut Vec<String>,
    ) -> anyhow::Result<Server> {
        if !saved.external.urls.is_empty() {
            remarks.push(
                "the store now runs on this server; `trireme store move --to external` moves it to other machines"
                    .to_owned(),
            );
        }
        let sources = Sources {
            new: values(new)?,
            given: values(&new.place)?.into_iter().chain(values(&new.nat)?).collect(),
            former: former.server.as_ref().map(values).transpose()?,
            saved: values(&Server {
                listen: saved.listen_at(new.address),
                timers: new.timers.or(saved.timers),
                ..saved.clone()
            })?,
        };
        server_of(&self.merge(&sources, remarks)?)
    }

    /// This machine's former agent takes the place of the one in the backup.
    fn agent(
        self,
        machine: &Machine,
        server: &Server,
        contents: &Contents,
        former: &PreviousConfig,
        remarks: &mut Vec<String>,
    ) -> anyhow::Result<Agent> {
        let new = Agent {
            place: server.place.clone(),
            nat: server.nat,
            ..init::agent(machine, server)
        };
        let saved = contents.agent.as_deref().map(agent_of).transpose();
        let saved = saved.context("failed to read the agent's configuration in the backup")?;
        let Some(saved) = former.agent.clone().or(saved) else {
            return Ok(new);
        };
        let mut given = values(&new.runtime)?;
        if new.heartbeats != Heartbeats::default() {
            given.extend(values(&new.heartbeats)?);
        }
        given.extend(values(&new.place)?.into_iter().chain(values(&new.nat)?));
        let sources = Sources {
            new: values(&new)?,
            given,
            former: former.agent.as_ref().map(values).transpose()?,
            saved: values(&Agent {
                network: new.network,
                ..saved
            })?,
        };
        agent_of(&self.merge(&sources, remarks)?)
    }

    /// Returns the text of the configuration file.
    fn merge(self, sources: &Sources, remarks: &mut Vec<String>) -> anyhow::Result<String> {
        let from_machine = sources
            .former
            .as_ref()
            .or(self.is_same_machine.then_some(&sources.saved));
        let mut merged = sources.given.clone();
        for setting in TABLE
            .iter()
            .filter(|setting| !sources.given.contains_key(setting.key))
        {
            let key = setting.key;
            let treatment = match self.relation {
                Relation::Successor => setting.successor,
                Relation::Copy => setting.copy,
            };
            let (source, reason) = match treatment {
                Restored::Backup => (Some(&sources.saved), None),
                Restored::Anew => (Some(&sources.new), None),
                Restored::Machine => (from_machine, Some("describes the machine that saved the backup")),
                Restored::Dropped => (None, Some("belongs to the cluster of which this is a copy")),
            };
            if let Some(value) = source.and_then(|source| source.get(key)) {
                let value = match setting.twin {
                    Twin::Replaced(local) if self.is_local && *value != *local => {
                        remarks.push(format!(
                            "changed {key} from {} to {local}, because local clusters share this machine's files",
                            shown(value)
                        ));
                        local.into()
                    }
                    _ => value.clone(),
                };
                merged.insert(key.to_owned(), value);
            } else if let Some((saved, reason)) = sources.saved.get(key).zip(reason) {
                let remark = format!("NOT RESTORED: {key} ({}), which {reason}", shown(saved));
                if !remarks.contains(&remark) {
                    remarks.push(remark);
                }
            }
        }
        Ok(yaml::to_string(&merged)?)
    }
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

/// Returns settings by flag name.
fn values(flags: &impl Serialize) -> anyhow::Result<Map<String, Value>> {
    Ok(serde_json::from_value(serde_json::to_value(flags)?)?)
}

#[cfg(test)]
mod tests {
    use super::{PreviousConfig, Relation, Settings, values};
    use crate::cli::operations::Command;
    use crate::cli::{AnyCommand, Cli};
    use clap::Parser as _;
    use trireme_backup::archive::Contents;
    use trireme_config::saved::server_of;

    const SAVED: &str = "pki: /old\naddress: 10.0.0.1\nname: old\nlisten: [10.0.0.1:6443]\nanonymous-auth: false\n\
                         oidc-issuer-url: https://id.example.com\noidc-client-id: k\nservice-cidr: 10.43.0.0/16\n";

    fn restored(saved: &str, former: &PreviousConfig, flags: &[&str]) -> Settings {
        restored_as(Relation::Successor, saved, former, flags)
    }

    fn restored_as(relation: Relation, saved: &str, former: &PreviousConfig, flags: &[&str]) -> Settings {
        let agent = "{name: old, address: 10.0.0.1, server: 's:1', ca: /c, max-pods: 50, cloud-provider: external, provider-id: i}";
        let words = [&["trireme", "backup", "restore", "FILE"], flags].concat();
        let AnyCommand::Operations(Command::Backup(crate::cli::operations::Backup::Restore(options))) =
            Cli::parse_from(words).command
        else {
            panic!("another command");
        };
        let contents = Contents {
            server: Some(saved.to_owned()),
            agent: Some(agent.to_owned()),
            ..Contents::default()
        };
        Settings::new(
            &options,
            former.machine(&options.machine),
            &contents,
            former,
            relation,
        )
        .expect("settings")
    }

    #[test]
    fn a_copy_has_nothing_of_the_original_but_what_the_command_line_gives() {
        let saved = format!(
            "{SAVED}endpoint: api\nvirtual-ip: 10.0.0.9\ntracing-config-file: /t\nservice-account-issuer: i"
        );
        let flags = [
            "--name=new",
            "--address=10.0.0.2",
            "--endpoint=copy",
            "--node-labels=a=b",
        ];
        let copy = restored_as(Relation::Copy, &saved, &PreviousConfig::default(), &flags);
        assert_eq!(copy.server.shared_endpoints(), ["copy"]);
        let mut all = values(&copy.server).expect("values");
        all.extend(values(&copy.agent).expect("values"));
        for key in [
            "virtual-ip",
            "tracing-config-file",
            "service-account-issuer",
            "cloud-provider",
            "provider-id",
        ] {
            let is_named = copy
                .remarks
                .iter()
                .any(|remark| remark.contains(key) && remark.contains("a copy"));
            assert!(is_named && !all.contains_key(key), "{key}");
        }
        assert!(all["max-pods"] == 50 && all["node-labels"][0] == "a=b" && all["anonymous-auth"] == false);
    }

    #[test]
    fn what_describes_a_machine_returns_only_to_that_machine() {
        let saved = format!("{SAVED}endpoint: api\nmemory-budget: 64Gi\nhistory-directory: /big\nzone: a")
            + "\nexternal-address: 203.0.113.1";
        for (flags, returns) in [
            (["--name=old", "--address=10.0.0.1"], true),
            (["--name=new", "--address=10.0.0.2"], false),
        ] {
            let settings = restored(&saved, &PreviousConfig::default(), &flags);
            let mut all = values(&settings.server).expect("values");
            all.extend(values(&settings.agent).expect("values"));
            for key in [
                "memory-budget",
                "history-directory",
                "zone",
                "provider-id",
                "external-address",
            ] {
                assert_eq!(all.contains_key(key), returns, "{key}");
                assert_ne!(settings.remarks.concat().contains(key), returns, "{key}");
            }
            assert!(all.contains_key("endpoint") && all.contains_key("cloud-provider"));
        }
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
