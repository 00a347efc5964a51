//! `trireme restore`: creates the first server of a cluster from a backup. Other machines join it.
//!
//! - The backup is first restored into staging directories.
//!   Until that has succeeded, nothing on the machine is stopped or changed.
//! - The machine's previous keys and store are set aside, never deleted.
//!   The node's pods, images and volumes are kept.
//! - The restored store gets a new cluster id, and a revision that is higher than any earlier one
//!   ([`recover_store`]).
//! - After an interruption, the server refuses to start until the command is run again.

mod exchange;
mod settings;

use crate::backup::archive::Contents;
use crate::backup::replay::{self, Wanted};
use crate::bootstrap::init;
use crate::cli::operations::Restore;
use crate::doctor::{self, Subject};
use crate::ownership::Ownership;
use crate::{address, processes, quorum, setup, systemd, unfinished};
use anyhow::{Context as _, bail, ensure};
pub(crate) use exchange::{Exchange, has_store};
use kvstore_backup_cli::RestoreOptions;
use settings::PreviousConfig;
pub(crate) use settings::{Settings, default_init};
use std::fs::File;
use std::os::fd::AsRawFd as _;
use support::Env;
use trireme_config::flags::{Keys, Server};
use trireme_config::machine::{Directories, Part};
use trireme_config::members::{self, KnownMember};
use trireme_config::pki::{Pki, SHARED, mode_of};
use trireme_config::saved;
use trireme_host::steps::Steps;
use trireme_host::{files, sudo};
use trireme_roles::member::{Nodes, bootstrap_store, recover_store};

/// Restores a backup and starts the server.
///
/// # Errors
/// Fails if the restore would replace a cluster without `--replace`, the backup can't be used, or the server
/// doesn't become ready.
pub async fn restore(options: &Restore) -> anyhow::Result<()> {
    sudo::require_root()?;
    unfinished::reject_if_leaving(&options.machine.directories.pki)?;
    let env = Env::production();
    let former = PreviousConfig::read(&options.machine.directories)?;
    let machine = former.machine(&options.machine);
    let directories = &machine.directories;
    let exchange = Exchange::begin(directories)?;
    let may_replace = options.replace || exchange.is_repeated();
    if !may_replace {
        refuse_used(directories)?;
    }
    let passphrase = options.passphrase.read(false)?;
    let steps = Steps::begin("restoring a cluster:");
    let spool = exchange.store().with_extension("snapshot");
    let snapshot = files::nameless(&spool)?;
    let opening = async {
        let wanted = Wanted {
            at: options.at,
            cluster: options.cluster_id,
        };
        if let Some(url) = options.file.to_str().filter(|file| file.starts_with("s3://")) {
            return replay::fetch(&options.bucket.at(url)?, wanted, &passphrase, &snapshot, &spool).await;
        }
        ensure!(
            wanted.at.is_none() && wanted.cluster.is_none() && !options.bucket.is_given(),
            "--at, --cluster-id and the flags that begin with --s3- need a bucket; a file has the state of one moment"
        );
        Contents::unpack(&options.file, &passphrase, &snapshot)
    };
    let contents = steps.step("opening the backup", opening).await?;
    let settings = Settings::new(
        options,
        machine.clone(),
        &contents,
        &former,
        trireme_config::identity::Relation::Successor,
    )?;
    let server = &settings.server;
    let subject = Subject::planned(Some(server), settings.agent.as_ref());
    if directories.parts().is_empty() {
        doctor::require(&subject).await?;
    } else {
        doctor::require_to_start(&subject).await?;
    }
    let ownership = survey(&settings)?;
    // Stage the store before stopping anything, so that an unusable backup leaves the machine running.
    let staging = async { stage(&env, &exchange, server, &contents, snapshot) };
    steps.step("restoring the store", staging).await?;
    let others = others(server, &former, &contents)?;
    if !others.is_empty() {
        let looking = refuse_if_quorum(&env, &exchange, server, &others, may_replace);
        steps.step("looking for the former servers", looking).await?;
    }

    if !directories.parts().is_empty() {
        let stopping = processes::stop(&directories.pki);
        steps
            .step("stopping this machine's server and agent", stopping)
            .await?;
        doctor::require_ports(&subject)?;
    }
    let installing = install(exchange, ownership, &settings, &contents, Nodes::Stale);
    let remarks = steps
        .step("installing data, keys and settings", installing)
        .await?;
    println!("  state of the cluster at {}", contents.about.time);
    for remark in settings.remarks.iter().chain(&remarks) {
        println!("  {remark}");
    }
    if !others.is_empty() {
        println!(
            "  before another former server joins again, run `trireme leave --force --keep-volumes` on its machine; \
             add --delete-cluster if this server's address is new"
        );
    }
    init::start(&steps, &settings.init, support::shutdown_signal()?).await
}

/// Notes the files that the machine has before the restore.
pub(crate) fn survey(settings: &Settings) -> anyhow::Result<Ownership> {
    let parts: &[Part] = if settings.agent.is_some() {
        &[Part::Server, Part::Agent]
    } else {
        &[Part::Server]
    };
    Ownership::survey(&settings.init.machine.directories, parts)
}

fn refuse_used(directories: &Directories) -> anyhow::Result<()> {
    ensure!(
        directories.parts().is_empty(),
        "this machine belongs to a cluster. --replace replaces that cluster with the backup; `trireme init` starts the machine unchanged"
    );
    ensure!(
        !has_store(&directories.server_data),
        "{} already contains a store; --replace sets it aside",
        directories.server_data.display()
    );
    Ok(())
}

/// Creates the keys, certificates and store of `server` in the staging directories of `exchange`.
pub(crate) fn stage(
    env: &Env,
    exchange: &Exchange,
    server: &Server,
    contents: &Contents,
    snapshot: File,
) -> anyhow::Result<()> {
    let staged = Server {
        keys: Keys { pki: exchange.keys() },
        data: exchange.store(),
        ..server.clone()
    };
    stage_keys(env, &staged, contents)?;
    kvstore_backup_cli::restore(&RestoreOptions {
        file: format!("/proc/self/fd/{}", snapshot.as_raw_fd()).into(),
        data_dir: staged.data.clone(),
        name: server.name.clone(),
        initial_cluster: format!("{}={}", server.name, server.peer_url()),
        initial_cluster_token: String::new(),
        peer_urls: vec![server.peer_url()],
        skip_hash_check: false,
        bump_revision: 0,
        mark_compacted: false,
    })?;
    recover_store(&staged).map(drop)
}

/// Writes the keys of `contents` to the PKI directory of `server`, and issues its certificates.
pub(crate) fn stage_keys(env: &Env, server: &Server, contents: &Contents) -> anyhow::Result<()> {
    // A missing key would be regenerated, which would make Secrets unreadable or tokens invalid.
    if let Some(name) = SHARED.iter().find(|name| !contents.keys.contains_key(**name)) {
        bail!("the backup lacks {name}");
    }
    for (name, text) in &contents.keys {
        files::write(&server.keys.pki.join(name), text.as_bytes(), mode_of(name))?;
    }
    let pki = Pki::new(&server.keys.pki).with_validity(server.certificate_validity);
    pki.ensure_named(&saved::names(server)?, &env.random, env.clock.now())
}

/// Returns `host:port` of the former cluster's store members on other machines, if this machine replaces one
/// of its servers. Returns an empty list if the backup is restored as a copy at another address, because that
/// doesn't affect the original cluster.
fn others(server: &Server, former: &PreviousConfig, contents: &Contents) -> anyhow::Result<Vec<String>> {
    let own = server.peer_url();
    let is_own = |member: &KnownMember| member.peer_urls.contains(&own);
    let mut known = contents.about.members.clone();
    if former.server.is_some() {
        match members::known(&server.keys.pki) {
            Ok(saved) => known.extend(saved),
            Err(_) => eprintln!(
                "WARNING: failed to read the list of members; stop the servers that joined after the backup"
            ),
        }
    } else if !known.iter().any(is_own) && settings::saved_by(contents)? != Some(server.address) {
        return Ok(Vec::new());
    }
    let others = known.iter().filter(|member| !is_own(member));
    let mut others: Vec<String> = others.filter_map(KnownMember::endpoint).collect();
    others.sort();
    others.dedup();
    Ok(others)
}

/// Fails if the former cluster still has a quorum. The exception is a cluster that this restore will stop, if
/// `may_replace` is set.
async fn refuse_if_quorum(
    env: &Env,
    exchange: &Exchange,
    server: &Server,
    others: &[String],
    may_replace: bool,
) -> anyhow::Result<()> {
    let saved = Pki::new(&exchange.keys());
    let present = Pki::new(&server.keys.pki);
    let (with_saved, with_present) = tokio::join!(
        quorum::find(env, &saved, others),
        // Also try to connect with the machine's current keys, because the keys may have been
        // rotated since the backup.
        quorum::find(env, &present, others)
    );
    let (current, notices) = match (with_saved?, with_present.unwrap_or_default()) {
        (Some(current), _) => {
            let notices = current.lists(&server.peer_url());
            (current, notices)
        }
        (None, Some(current)) => (current, false),
        (None, None) => return Ok(()),
    };
    let endpoint = current.endpoint;
    ensure!(
        notices,
        "the former cluster still works (its store answers at {endpoint}), and would keep running beside the restored one: stop \
         its other servers and store members first"
    );
    ensure!(
        may_replace,
        "the cluster still works (its store answers at {endpoint}), and a restore at this address would stop it. `trireme \
         join` replaces a lost server; --replace goes back to the backup"
    );
    Ok(())
}

/// Replaces the machine's keys, store and configuration with the restored ones. Returns notices for the user.
pub(crate) async fn install(
    exchange: Exchange,
    mut ownership: Ownership,
    settings: &Settings,
    contents: &Contents,
    nodes: Nodes,
) -> anyhow::Result<Vec<String>> {
    let server = &settings.server;
    let machine = &settings.init.machine;
    let directories = &machine.directories;
    let mut remarks = contents.named.put_back(server)?;
    remarks.extend(exchange.swap(&mut ownership)?);
    setup::write_kubeconfig(&directories.pki, server)?;
    // This precedes the server's start, so that no pod is bound to a node that is ready only in the backup.
    bootstrap_store(server, nodes)
        .await
        .context("failed to start the store")?;
    if let Some(plan) = &settings.schedule {
        plan.install(&directories.pki)?;
    }
    address::note_detected(&directories.pki, None)?;
    if let Some(agent) = &settings.agent {
        setup::prepare_node_of_server(machine, server, agent)?;
    } else {
        if systemd::program(&directories.pki, Part::Agent).is_some() {
            systemd::remove(Part::Agent)?;
        }
        files::remove(&directories.config(Part::Agent))?;
    }
    directories.write(Part::Server, server)?;
    // This comes last: until then, `init` and `join` refuse to start the partly restored machine.
    exchange.finish()?;
    Ok(remarks)
}
