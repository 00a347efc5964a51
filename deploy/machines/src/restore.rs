//! `trireme backup restore`: creates the first server of a cluster from a backup. Other machines join it.
//!
//! - The result takes the original's place or is a copy ([`trireme_backup::relation`]). [`plan`] says what goes back in time.
//! - The backup is first restored into staging directories.
//!   Until that has succeeded, nothing on the machine is stopped or changed.
//! - The machine's previous keys and store are set aside, never deleted.
//!   The node's pods, images and volumes are kept.
//! - The restored store gets a new id, and a revision that is higher than any earlier one
//!   ([`recover_store`]).
//! - After an interruption, the server refuses to start until the command is run again.

mod amendment;
mod decryption;
mod exchange;
mod original;
mod plan;
mod settings;
mod trust;

use crate::bootstrap::init;
use crate::cli::Machine;
use crate::cli::operations::Restore;
use crate::doctor::{self, Subject};
use crate::ownership::Ownership;
use crate::{address, cluster_record, processes, setup, systemd, unfinished};
use anyhow::{Context as _, bail, ensure};
pub use exchange::{Exchange, has_store};
use plan::{LaterState, Plan, Source};
use settings::PreviousConfig;
pub use settings::{Settings, default_init};
use std::fs::File;
use support::Env;
use trireme_backup::archive::Contents;
use trireme_backup::bucket::{Bucket, Connection};
use trireme_backup::difference;
use trireme_backup::handover;
use trireme_backup::relation::Tie;
use trireme_backup::replay::{self, Wanted};
use trireme_backup::verify::rebuild_store;
use trireme_backup::volumes;
use trireme_config::config_file::cluster::backups::S3;
use trireme_config::flags::{Keys, Server};
use trireme_config::identity::Relation;
use trireme_config::machine::{Directories, Part};
use trireme_config::pki::{Pki, SHARED, mode_of};
use trireme_config::saved;
use trireme_config::store::StoreClient;
use trireme_host::output::{explain, printable};
use trireme_host::steps::Steps;
use trireme_host::{files, sudo};
use trireme_roles::member::{bootstrap_store, recover_store};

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
    if !may_replace && !options.dry_run {
        refuse_used(directories)?;
    }
    if bucket(options)?.is_none() {
        // The file isn't opened yet, because it may be a pipe.
        let name = options.file.display();
        let found = options
            .file
            .metadata()
            .with_context(|| format!("failed to open {name}"))?;
        ensure!(!found.is_dir(), "{name} is a folder; name a backup in it");
    }
    let passphrase = options.passphrase.read(false)?;
    let steps = Steps::begin(if options.dry_run {
        "trying a restore:"
    } else {
        "restoring a cluster:"
    });
    let opening = open(&env, options, &exchange, &machine, &former, &passphrase);
    let (mut plan, snapshot) = steps.step("opening the backup", opening).await?;
    let server = &plan.settings.server;
    let subject = Subject::planned(Some(server), plan.settings.agent.as_ref());
    if directories.parts().is_empty() {
        doctor::require(&subject).await?;
    } else {
        doctor::require_to_start(&subject).await?;
    }
    let ownership = survey(&plan.settings)?;
    // Stage the store before stopping anything, so that an unusable backup leaves the machine running.
    let staging = async {
        stage(
            &env,
            &exchange,
            server,
            &plan.contents,
            snapshot.try_clone()?,
            plan.decrypted.inventory.store,
        )
    };
    steps.step("restoring the store", staging).await?;
    plan.remarks
        .iter()
        .for_each(|remark| println!("  {}", printable(remark)));
    if let Some(server) = former.server.as_ref().filter(|_| options.dry_run) {
        preview(&env, server, &snapshot).await;
    }
    drop(snapshot);
    // A dry run on a server stands for a restore with --replace.
    let may_stop = may_replace || options.dry_run && former.server.is_some();
    let keys = exchange.keys();
    let looking = original::check(
        &env,
        &keys,
        &mut plan,
        former.server.is_some(),
        may_stop,
        bucket(options)?,
        options.take_over,
    );
    for remark in steps.step("looking for the former servers", looking).await? {
        println!("  {remark}");
    }
    if options.dry_run {
        let flag = if may_replace || refuse_used(directories).is_ok() {
            ""
        } else {
            " with --replace"
        };
        steps.finish(&format!("the backup can be restored{flag}; nothing was changed"));
        return Ok(());
    }

    if !directories.parts().is_empty() {
        let stopping = processes::stop(&directories.pki);
        steps
            .step("stopping this machine's server and agent", stopping)
            .await?;
        doctor::require_ports(&subject)?;
    }
    let installing = install(exchange, ownership, &plan.settings, &plan.contents, Some(&plan));
    let remarks = steps
        .step("installing data, keys and settings", installing)
        .await?;
    remarks.iter().for_each(|remark| println!("  {remark}"));
    init::start(
        &steps,
        &plan.settings.init,
        async || {},
        support::shutdown_signal()?,
    )
    .await
}

/// Returns the bucket that the command line names.
fn bucket(options: &Restore) -> anyhow::Result<Option<S3>> {
    let url = options.file.to_str().filter(|file| file.starts_with("s3://"));
    Ok(url.map(|url| options.bucket.at(url)).transpose()?)
}

/// Reads the backup. Returns what it becomes on this machine, and its store.
async fn open(
    env: &Env,
    options: &Restore,
    exchange: &Exchange,
    machine: &Machine,
    former: &PreviousConfig,
    passphrase: &[u8],
) -> anyhow::Result<(Plan, File)> {
    let spool = exchange.store().with_extension("snapshot");
    let fetch = async |wanted: Wanted| {
        let snapshot = files::nameless(&spool)?;
        if let Some(s3) = bucket(options)? {
            let bucket = Bucket::open(&s3, &Connection::read(&s3)?).await?;
            return Ok((
                replay::rebuild(&bucket, wanted, passphrase, &snapshot, &spool).await?,
                snapshot,
            ));
        }
        ensure!(
            wanted.at.is_none() && wanted.cluster.is_none() && !options.bucket.is_given(),
            "--at, --cluster-id and the flags that begin with --s3- need a bucket; a file has the state of one moment"
        );
        Ok((Contents::unpack(&options.file, passphrase, &snapshot)?, snapshot))
    };
    let (contents, snapshot) = fetch(Wanted {
        at: options.at,
        cluster: options.cluster_id,
    })
    .await?;
    let own = LaterState::from_machine(env, exchange, machine, former).await;
    let mut source = Source::new(options, machine, &own, contents, &snapshot).await?;
    let id = source.decrypted.inventory.identity.id;
    if !source.has_later_state
        && let Some(state) = LaterState::from_replaced(exchange, id)?
    {
        source.keep_from(&state);
        // The cluster may have lived on elsewhere.
        source.has_later_state = false;
    }
    if options.at.is_some() && source.relation == Relation::Successor && !source.has_later_state {
        let cluster = Some(id.0);
        let last = fetch(Wanted { at: None, cluster }).await;
        match last.and_then(|(contents, snapshot)| LaterState::from_backup(contents, &snapshot)) {
            Ok(state) => source.keep_from(&state),
            Err(error) => eprintln!(
                "WARNING: failed to read later revocations from the bucket: {}",
                explain(&error)
            ),
        }
    }
    let plan = source.plan(env, options, machine.clone(), former)?;
    if plan.amendment.relation == Relation::Copy
        && plan.settings.agent.is_some()
        && let Some(directory) = volumes::find_local(&snapshot, &plan.decrypted.codec)?
    {
        bail!(
            "this machine has volumes of the original, such as {}, and a copy would write to them. Choose another \
             machine, add --no-node, or add --take-over if the original is lost",
            directory.display()
        );
    }
    Ok((plan, snapshot))
}

/// Prints what a restore takes back in the running cluster of `server`.
async fn preview(env: &Env, server: &Server, snapshot: &File) {
    let comparing = async {
        let store = StoreClient::new(env, server)?;
        let mut present = difference::Objects::default();
        store
            .visit(difference::REGISTRY, &mut |key, value| present.add(key, value))
            .await?;
        difference::lines(snapshot, &present)
    };
    match comparing.await {
        Ok(lines) => lines.iter().for_each(|line| println!("  {}", printable(line))),
        Err(error) => println!(
            "  the changes since the backup are unknown, because they can be listed only while the store has a quorum ({})",
            explain(&error)
        ),
    }
}

/// Notes the files that the machine has before the restore.
pub fn survey(settings: &Settings) -> anyhow::Result<Ownership> {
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
/// `original` is the ID of the store that was saved, which nodes will refuse.
pub fn stage(
    env: &Env,
    exchange: &Exchange,
    server: &Server,
    contents: &Contents,
    snapshot: File,
    original: Option<u64>,
) -> anyhow::Result<()> {
    let staged = Server {
        keys: Keys { pki: exchange.keys() },
        data: exchange.store(),
        ..server.clone()
    };
    stage_keys(env, &staged, contents)?;
    rebuild_store(&snapshot, &staged.data, &server.name, &server.peer_url())?;
    recover_store(&staged, original).map(drop)
}

/// Writes the keys of `contents` to the PKI directory of `server`, and issues its certificates.
pub fn stage_keys(env: &Env, server: &Server, contents: &Contents) -> anyhow::Result<()> {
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

/// Replaces the machine's keys, store and configuration with the restored ones. Returns notices for the user.
/// An import has no `plan`, because its data describes the machines as they are.
pub async fn install(
    exchange: Exchange,
    mut ownership: Ownership,
    settings: &Settings,
    contents: &Contents,
    plan: Option<&Plan>,
) -> anyhow::Result<Vec<String>> {
    let server = &settings.server;
    let machine = &settings.init.machine;
    let directories = &machine.directories;
    let mut remarks = exchange.swap(&mut ownership)?;
    if let Some(plan) = plan {
        plan.decrypted.install()?;
        if plan.tie != Tie::Member {
            handover::disown_backups(&directories.pki)?;
        }
    }
    remarks.extend(crate::named_files::put_back(&contents.named, server)?);
    setup::write_kubeconfig(&directories.pki, server)?;
    // This precedes the server's start, so that no pod is bound to a node that is ready only in the backup.
    let amending = async {
        match plan {
            Some(plan) => plan.amendment.apply(&Env::production(), server).await,
            None => Ok(()),
        }
    };
    bootstrap_store(server, Box::pin(amending))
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
    // Until here, `init` and `join` refuse to start the partly restored machine.
    exchange.finish()?;
    // A repeated attempt must still find the former cluster's record.
    if let Some(plan) = plan {
        cluster_record::file(&directories.pki).save(&plan.amendment.record)?;
    }
    Ok(remarks)
}
