//! `trireme kubeadm import`: makes this machine the first server of a cluster that kubeadm has set up.
//!
//! - With a snapshot, kubeadm's files are only read. Without one, `takeover` stops the control plane.
//! - Everything is translated and reported before the machine changes. From then on, an import is a restore.
//! - The cluster keeps its kubelets, service proxy, DNS and network plugin. So this machine gets no agent.

mod takeover;

use super::progress::Progress;
use super::settings::{Carried, ENCRYPTION_FLAG};
use super::snapshot::{self, Tally};
use super::{flags, handover, others};
use anyhow::{Context as _, bail, ensure};
use apiserver_server::{Codec, EncryptionProviders, Migration, Translation};
use clap::Parser as _;
use k8s_openapi::api::core::v1::ConfigMap;
use kubeclient::Credentials;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::path::Path;
use std::time::Duration;
use support::Env;
use trireme_backup::archive::Contents;
use trireme_config::api;
use trireme_config::flags::{Cli, Command};
use trireme_config::machine::Directories;
use trireme_config::pki::{self, ENCRYPTION_KEY};
use trireme_host::steps::Steps;
use trireme_host::{files, sudo};
use trireme_machines::bootstrap::init;
use trireme_machines::cli::operations::Import;
use trireme_machines::doctor::{self, Subject};
use trireme_machines::restore::{self, Exchange, Settings};
use trireme_machines::{systemd, unfinished};
use trireme_roles::components;
use trireme_tls::CertificateAuthority;

/// The name of the `EncryptionConfiguration` in the PKI directory.
/// It is copied there, because `kubeadm reset` may delete the original.
const ENCRYPTION_FILE: &str = "encryption-config.yaml";
/// The ConfigMap in which the cluster has published its CA.
const PUBLISHED_CA: &str = "/registry/configmaps/kube-system/kube-root-ca.crt";
/// How long another API server may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A cluster that has been translated, but not installed.
pub(super) struct Translated {
    pub settings: Settings,
    pub contents: Contents,
    pub snapshot: File,
    pub tally: Tally,
    /// The addresses of the API servers that ran when the snapshot was taken.
    pub api_servers: Vec<String>,
    /// One line for everything that can't be carried over.
    pub losses: Vec<String>,
    /// The flags that Trireme doesn't need, by the reason.
    pub without_effect: BTreeMap<&'static str, Vec<String>>,
}

/// Imports a cluster and starts its server, or only reports what would happen.
///
/// # Errors
/// Fails if something can't be carried over and `--allow-partial` isn't given, if this machine belongs to a
/// cluster already, or if the server doesn't become ready.
pub async fn import(options: &Import) -> anyhow::Result<()> {
    let env = Env::production();
    let directories = &options.directories;
    if !options.dry_run {
        sudo::require_root()?;
        unfinished::reject_if_leaving(&directories.pki)?;
    }
    let file = match (&options.snapshot, &options.join) {
        (Some(file), _) => file,
        (None, Some(first)) => return others::join(&env, options, first).await,
        (None, None) if options.step_down => return others::step_down(&env, options).await,
        (None, None) => return takeover::take_over(&env, options).await,
    };
    if !options.dry_run {
        require_unused(directories)?;
        ensure!(
            !matches!(
                Progress::read(&options.from)?,
                Some(Progress::Exporting | Progress::Exported)
            ),
            "`trireme kubeadm export` was interrupted on this machine; run it again"
        );
    }
    let steps = Steps::begin("importing a cluster:");
    let translating = async { translate(&env, options, open(file)?) };
    let translated = steps
        .step("reading its data, keys and settings", translating)
        .await?;
    accept(&translated, options).await?;
    if options.dry_run {
        steps.finish("the cluster can be imported; nothing was changed");
        return Ok(());
    }
    let server = &translated.settings.server;
    doctor::require_ports(&Subject::planned(Some(server), None)).context(
        "nothing was changed; stop kube-apiserver and etcd, or give no snapshot, so that the import does",
    )?;
    let own = server.api_address();
    let port = own.rsplit(':').next().unwrap_or_default();
    for other in translated.api_servers.iter().map(|host| format!("{host}:{port}")) {
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, env.net.connect(&other)).await;
        ensure!(
            !matches!(connected, Ok(Ok(_))),
            "the API server at {other} could still write, so nothing was changed"
        );
    }
    install(&env, &steps, translated).await?;
    start(&env, &steps, options, &Cell::new(false)).await
}

pub(super) fn require_unused(directories: &Directories) -> anyhow::Result<()> {
    let is_repeated = unfinished::reject_if_restoring(&directories.pki).is_err();
    ensure!(
        is_repeated || (directories.parts().is_empty() && !restore::has_store(&directories.server_data)),
        "this machine has a Trireme cluster already; `trireme init` starts it, and `trireme leave` removes it"
    );
    Ok(())
}

/// Prints the report, and checks the losses and this machine. The old control plane may still have its ports.
pub(super) async fn accept(translated: &Translated, options: &Import) -> anyhow::Result<()> {
    report(translated);
    ensure!(
        translated.losses.is_empty() || options.allow_partial,
        "not everything can be carried over, so nothing was changed; --allow-partial imports the rest"
    );
    let server = &translated.settings.server;
    let pods = ipnet::IpNet::V4(server.network.pod_cidr.v4);
    ensure!(
        !pods.contains(&server.address),
        "this machine's address {} is in the range of pods, {pods}, so nothing was changed; narrow --cluster-cidr of \
         kube-controller-manager to the addresses that pods have",
        server.address
    );
    doctor::require_except_ports(&Subject::planned(Some(server), None))
        .await
        .context("nothing was changed")
}

pub(super) async fn install(env: &Env, steps: &Steps, translated: Translated) -> anyhow::Result<()> {
    let Translated {
        settings,
        contents,
        snapshot,
        ..
    } = translated;
    let ownership = restore::survey(&settings)?;
    let exchange = Exchange::begin(&settings.init.machine.directories)?;
    let staging = async { restore::stage(env, &exchange, &settings.server, &contents, snapshot, None) };
    steps.step("creating the store", staging).await?;
    let installing = restore::install(exchange, ownership, &settings, &contents, None);
    for remark in steps
        .step("installing data, keys and settings", installing)
        .await?
    {
        println!("  {remark}");
    }
    Ok(())
}

/// Starts the installed server, and checks that kubelets reach it.
/// Sets `has_served` once it may have taken writes.
pub(super) async fn start(
    env: &Env,
    steps: &Steps,
    options: &Import,
    has_served: &Cell<bool>,
) -> anyhow::Result<()> {
    let server = options.directories.server()?;
    let mut init = restore::default_init()?;
    init.machine.no_node = true;
    init.machine.foreground = options.foreground;
    init.machine.directories.clone_from(&options.directories);
    let keys = pki::Pki::new(&server.keys.pki);
    let client = api::for_server(env, &server)?;
    let ca = keys.ca()?;
    let admin = Credentials::Certificate(keys.identity(pki::Holder::Admin)?);
    let mut checked = Ok(());
    let check = async || {
        has_served.set(true);
        println!();
        let waiting = handover::wait_for_endpoints(env, &options.from, &ca, &admin);
        checked = steps.step("checking the kubelets' endpoint", waiting).await;
        if checked.is_ok() && options.snapshot.is_none() {
            checked = Progress::clear(&options.from);
        }
        match &checked {
            Ok(()) => println!(
                "kubeadm's other control planes join with the token for servers by\n  \
                 trireme kubeadm import --join {} --token TOKEN",
                server.api_address()
            ),
            // In the foreground, the server keeps running, and the error is returned only after
            // it has stopped.
            Err(error) if options.foreground || !systemd::is_running() => eprintln!("WARNING: {error:#}"),
            Err(_) => {}
        }
    };
    let watching = async {
        let is_ready = api::wait_until_ready(&client, Duration::MAX).await.is_ok();
        has_served.set(has_served.get() || is_ready);
        std::future::pending().await
    };
    tokio::select! {
        biased;
        started = init::start(steps, &init, check, support::shutdown_signal()?) => started?,
        () = watching => {}
    }
    checked
}

fn report(translated: &Translated) {
    let Translated { tally, losses, .. } = translated;
    println!("  {}", tally.summary());
    if tally.unrelated > 0 {
        println!(
            "  keys of other programs: {}; they are copied, but their programs need certificates of the new store",
            tally.unrelated
        );
    }
    for (reason, flags) in &translated.without_effect {
        println!("  without effect, because {reason}: {}", flags.join(" "));
    }
    for loss in losses {
        println!("  NOT CARRIED OVER: {loss}");
    }
}

/// Reads and translates everything. Writes only to a temporary file.
pub(super) fn translate(env: &Env, options: &Import, source: File) -> anyhow::Result<Translated> {
    let carried = Carried::read(&options.from)?;
    let providers = carried
        .encryption
        .as_deref()
        .map(EncryptionProviders::parse)
        .transpose();
    let providers =
        providers.with_context(|| format!("failed to use --{ENCRYPTION_FLAG} of kube-apiserver"))?;

    let mut contents = Contents::default();
    let store_ca = CertificateAuthority::generate("trireme-store", env.clock.now())?;
    let encryption_key = pki::new_encryption_key(&env.random);
    let codec = Codec::new(&pki::parse_encryption_keys(&encryption_key)?, env.random.clone());
    let codec = codec.with_providers(providers.unwrap_or_default());
    contents.keys = carried.keys;
    let created = [
        ("store-ca.crt", store_ca.cert_pem().to_owned()),
        ("store-ca.key", store_ca.key_pem().to_owned()),
        (ENCRYPTION_KEY, encryption_key),
    ];
    let is_encrypted = carried.encryption.is_some();
    let copied = carried.encryption.map(|text| (ENCRYPTION_FILE, text));
    let more = created.into_iter().chain(copied);
    contents
        .keys
        .extend(more.map(|(name, text)| (name.to_owned(), text)));
    let plan = |flags: &[String]| settings(options, carried.address, is_encrypted, flags);
    let usable = flags::usable(carried.settings, |flags| rehearse(env, &plan(flags)?, &contents));
    let (flags, unusable) = usable.context("Trireme can't run with the cluster's keys and settings")?;
    let settings = plan(&flags)?;

    let snapshot = tempfile::tempfile().context("failed to create a temporary file")?;
    let migration = Migration::new(codec.clone(), &carried.etcd_prefix);
    let mut published = None;
    let leases = format!("{}/masterleases/", carried.etcd_prefix.trim_end_matches('/'));
    let mut api_servers = Vec::new();
    let name = options
        .snapshot
        .as_ref()
        .map_or("etcd's database".to_owned(), |file| file.display().to_string());
    let tally = snapshot::translate(source, &snapshot, |key, value| {
        api_servers.extend(
            key.strip_prefix(leases.as_bytes())
                .map(|host| String::from_utf8_lossy(host).into_owned()),
        );
        let translation = migration.import(key, value)?;
        if let Translation::Object { key, value, .. } = &translation
            && key == PUBLISHED_CA
        {
            published = serde_json::from_slice::<ConfigMap>(&codec.open(key.as_bytes(), value)?).ok();
        }
        Ok(translation)
    });
    let tally = tally.with_context(|| format!("failed to read {name}"))?;
    let losses: Vec<String> = carried
        .losses
        .into_iter()
        .chain(unusable)
        .chain(tally.losses())
        .collect();
    ensure!(
        tally.objects.contains_key("namespaces"),
        "{name} has no readable namespaces below {}{}",
        carried.etcd_prefix,
        tally.losses().map(|loss| format!("; {loss}")).collect::<String>()
    );
    let published = published.and_then(|map| map.data?.remove("ca.crt"));
    ensure!(
        published.is_none_or(|published| published.contains(contents.keys["ca.crt"].trim())),
        "the snapshot is of another cluster than the CA in {}",
        options.from.display()
    );
    Ok(Translated {
        settings,
        contents,
        snapshot,
        tally,
        api_servers,
        losses,
        without_effect: carried.without_effect,
    })
}

/// Opens a snapshot, or the database of an etcd that isn't running.
pub(super) fn open(path: &Path) -> anyhow::Result<File> {
    let file = File::open(path).with_context(|| format!("failed to open {}", path.display()))?;
    // etcd holds an exclusive lock on its database.
    if let Err(TryLockError::WouldBlock) = file.try_lock_shared() {
        bail!(
            "etcd is still using {}; stop it, or use a file from `etcdctl snapshot save`",
            path.display()
        );
    }
    Ok(file)
}

fn settings(
    options: &Import,
    address: Option<std::net::IpAddr>,
    is_encrypted: bool,
    flags: &[String],
) -> anyhow::Result<Settings> {
    let mut init = restore::default_init()?;
    init.machine.name.clone_from(&options.name);
    init.machine.address = options.address.or(address);
    init.machine.no_node = true;
    init.machine.foreground = options.foreground;
    init.machine.directories.clone_from(&options.directories);
    let planned = init::plan(&init)?;
    let pki = &planned.keys.pki;
    let encryption = is_encrypted.then(|| pki.join(ENCRYPTION_FILE));
    let own = [
        format!("--pki={}", pki.display()),
        format!("--address={}", planned.address),
        format!("--name={}", planned.name),
        format!("--data={}", planned.data.display()),
        "--store-state=existing".to_owned(),
    ];
    let words = ["trireme", "server"].map(str::to_owned).into_iter().chain(own);
    let words = words.chain(encryption.map(|file| format!("--{ENCRYPTION_FLAG}={}", file.display())));
    let parsed = Cli::try_parse_from(words.chain(flags.iter().cloned())).map_err(|error| {
        let text = error.to_string();
        let cause = text
            .split("\n\n")
            .next()
            .unwrap_or_default()
            .trim_start_matches("error: ");
        anyhow::anyhow!("{}", cause.split_whitespace().collect::<Vec<_>>().join(" "))
    })?;
    let Command::Server(server) = parsed.command else {
        bail!("internal error: the flags aren't those of a server");
    };
    Ok(Settings {
        init,
        server: *server,
        agent: None,
        schedule: None,
        remarks: Vec::new(),
    })
}

/// Builds the components' configuration from the keys in a temporary directory.
/// This finds what would keep the server from starting, while the old control plane still runs.
fn rehearse(env: &Env, settings: &Settings, contents: &Contents) -> anyhow::Result<()> {
    let directory = tempfile::tempdir().context("failed to create a temporary directory")?;
    files::private_directory(directory.path())?;
    let mut server = settings.server.clone();
    server.keys.pki = directory.path().to_owned();
    server.protection.encryption_provider_config = None;
    if let Some(log) = &mut server.protection.audit_log_path {
        *log = directory.path().join("audit.log");
    }
    restore::stage_keys(env, &server, contents)?;
    components::check(&server)
}
