//! `trireme init`: sets up the first server of a cluster.
//!
//! - This command bootstraps the store before anything else runs. The saved configuration only lets the
//!   server join an existing store, so a server that has lost its data can't start an empty cluster.
//! - `server.yaml` is written last. If it exists, all earlier steps are complete: running the command again
//!   applies changed flags ([`reconfigure`]) and starts the server.

use crate::bootstrap::start::Membership;
use crate::bootstrap::{admission, existing, reconfigure};
use crate::cli::{Init, Machine};
use crate::convergence;
use crate::desired::record::Record;
use crate::doctor::{self, Subject};
use crate::named_files::{self, NamedFiles};
use crate::ownership::Ownership;
use crate::setup;
use crate::{cluster_record, integrity, permissions, topology, unfinished};
use anyhow::{Context as _, bail, ensure};
use jiff::Timestamp;
use proto::etcdserverpb::RangeRequest;
use proto::etcdserverpb::kv_client::KvClient;
use std::path::PathBuf;
use std::time::Duration;
use support::Env;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use trireme_config::api::is_full;
use trireme_config::check;
use trireme_config::configuration::store_tls;
use trireme_config::flags::{Agent, ConfigFile, ExternalStore, Keys, Server, StoreState};
use trireme_config::machine::Part;
use trireme_config::pki::{Holder, Pki};
use trireme_config::saved;
use trireme_host::ip::{self, ELSEWHERE};
use trireme_host::steps::Steps;
use trireme_host::{files, sudo};
use trireme_roles::member::bootstrap_store;
use trireme_roles::virtual_ip;

/// Timeout for one request to an external store.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Bootstraps a cluster, or starts this machine if it is already a server.
pub async fn init(options: &Init, cancel: CancellationToken) -> anyhow::Result<()> {
    let machine = &options.machine;
    sudo::require_root()?;
    if let Some(file) = &options.scheduling.scheduler_config {
        ensure!(
            file.is_absolute(),
            "--scheduler-config needs an absolute path, because the server reads the file at each start"
        );
        options.scheduling.read()?;
    }
    let env = Env::production();
    let directories = &machine.directories;
    unfinished::reject_if_restoring(&directories.pki)?;
    unfinished::reject_if_leaving(&directories.pki)?;
    let steps;
    let mut membership = Membership::New;
    if directories.config(Part::Server).exists() {
        let server = directories.server()?;
        ensure!(
            !server.store_only,
            "this machine is a store member; `trireme join ADDRESS --store` starts it"
        );
        integrity::prepare(&server)?;
        let store_files = changed_files(&options.external, &server)?;
        steps = Steps::begin("this machine is already a server:");
        let former = reconfigure::apply(&env, machine, &machine.given).await?;
        membership = Membership::Existing { former };
        for (path, text, mode) in store_files {
            files::write(&path, text.as_bytes(), mode)?;
            println!("  {} is replaced", path.display());
        }
    } else {
        ensure!(
            !directories.config(Part::Agent).exists() || directories.node()?.token_file.is_none(),
            "this machine is a node of a cluster; run `trireme leave` first"
        );
        let mut server = plan(options)?;
        if !machine.given.contains("pod-cidr")
            && let Some(note) =
                doctor::choose_pod_range(&mut server.network, Some(server.address), &server.data)
        {
            println!("note: {note}");
        }
        let agent = agent(machine, &server);
        existing::refuse_second_cluster(machine, &server).await?;
        require_files(&server)?;
        if let Some(file) = machine.cluster_file()? {
            convergence::review::check_new_cluster(&file, &directories.pki)?;
            crate::backup::declared::check_founding(&server, &file).await?;
        }
        check::own_server(None, &server)?;
        check::own_agent(None, &agent)?;
        virtual_ip::check(server.virtual_ip)?;
        doctor::require(&Subject::planned(
            Some(&server),
            (!machine.no_node).then_some(&agent),
        ))
        .await?;
        if machine.no_node {
            machine.given.warn_of_unused(&[Part::Server]);
        }
        steps = Steps::begin(&format!(
            "creating a cluster with {} as its first server:",
            server.name
        ));
        bootstrap(&env, &steps, options, &server).await?;
    }
    restart(&steps, options, &membership, async || {}, cancel).await
}

/// Starts the server and its agent, if it has one, and runs `then` once they are ready.
/// In the foreground, this returns only when they have stopped.
pub async fn start(
    steps: &Steps,
    options: &Init,
    then: impl AsyncFnOnce(),
    cancel: CancellationToken,
) -> anyhow::Result<()> {
    restart(steps, options, &Membership::New, then, cancel).await
}

async fn restart(
    steps: &Steps,
    options: &Init,
    membership: &Membership,
    then: impl AsyncFnOnce(),
    cancel: CancellationToken,
) -> anyhow::Result<()> {
    let env = Env::production();
    let machine = &options.machine;
    let server = machine.directories.server()?;
    let mut how_to_join = None;
    let mut then = Some(then);
    let ready = async |since| {
        get_ready(&env, steps, options, &server, membership, since, &mut how_to_join).await?;
        if let Some(then) = then.take() {
            then().await;
        }
        Ok(())
    };
    super::start::run(steps, machine, "server", membership, ready, cancel).await
}

/// Fails if a file that the settings name is missing, because the server wouldn't start.
fn require_files(server: &Server) -> anyhow::Result<()> {
    match crate::named_files::missing(&NamedFiles::default(), server)?.first() {
        Some(file) => bail!(
            "--{}: {} isn't the absolute path of a file",
            file.setting,
            file.path.display()
        ),
        None => Ok(()),
    }
}

/// Builds a server's configuration from the flags of `init`.
///
/// # Errors
/// Fails if the machine has no usable name or address, or flags contradict each other.
pub fn plan(options: &Init) -> anyhow::Result<Server> {
    let machine = &options.machine;
    let name = machine.checked_name()?;
    doctor::require_ipv4(machine.address)?;
    let address = match machine.address {
        Some(address) => address,
        None => ip::towards(ELSEWHERE)?,
    };
    let external = &options.external;
    if !external.urls.is_empty() && !external.is_plain() && external.store_ca.is_none() {
        bail!("--store with an https URL needs --store-ca, and usually --store-cert and --store-key");
    }
    Ok(Server {
        file: ConfigFile::default(),
        keys: Keys {
            pki: machine.directories.pki.clone(),
        },
        address,
        listen: vec![format!("0.0.0.0:{}", trireme_config::configuration::API_PORT)],
        endpoints: options.endpoints.clone(),
        virtual_ip: options.virtual_ip,
        data: machine.directories.server_data.clone(),
        name,
        members: Vec::new(),
        store_state: StoreState::Existing,
        store_only: false,
        certificate_validity: options.certificate_validity,
        place: machine.place.clone(),
        nat: machine.nat,
        timers: machine.timers,
        external: external.clone(),
        network: options.network.clone(),
        tolerations: options.tolerations.clone(),
        monitoring: options.monitoring.clone(),
        api: match machine.runtime.cloud_provider {
            Some(_) => options.api.in_cloud(),
            None => options.api.clone(),
        },
        scheduling: options.scheduling.clone(),
        dedication: options.dedication.clone(),
        protection: (options.protection.0.clone()).or_hardened(machine.runtime.containers.hardened),
    })
}

/// Creates the keys, the store and the configuration that must exist before the server and the agent start.
async fn bootstrap(env: &Env, steps: &Steps, options: &Init, server: &Server) -> anyhow::Result<()> {
    let directories = &options.machine.directories;
    let pki = Pki::new(&directories.pki).with_validity(server.certificate_validity);
    if server.external.urls.is_empty() {
        integrity::check_before_bootstrap(&directories.pki, &server.data)?;
        let given = &options.machine.given;
        ensure!(
            given.contains("pod-cidr") && given.contains("service-cidr")
                || !integrity::has_been_set_up(directories)?,
            "{} is missing, but this server has run before, and would get other settings. Put the file back, or repeat all \
             original flags with the cluster's --pod-cidr and --service-cidr. They are in every agent.yaml and server.yaml",
            directories.config(Part::Server).display()
        );
    }
    let parts: &[Part] = if options.machine.no_node {
        &[Part::Server]
    } else {
        &[Part::Server, Part::Agent]
    };
    // Record the existing files before writing any, so that `leave` can tell the user's files from ours.
    let mut ownership = Ownership::survey(directories, parts)?;
    ownership.save()?;
    let mut server = server.clone();
    let keys = async {
        let mut names = saved::names(&server)?;
        pki.ensure_named(&names, &env.random, Timestamp::now())?;
        names.own.extend(admission::proofs(options, &pki)?);
        pki.issue(&[Holder::ApiServer], &names, Timestamp::now())?;
        named_files::make_output_directories(&server)?;
        server.external = keep_files(&server.external, &directories.pki, &mut ownership)?;
        setup::write_kubeconfig(&directories.pki, &server)
    };
    steps.step("creating keys and certificates", keys).await?;
    if server.external.urls.is_empty() {
        steps
            .step(
                "bootstrapping the store",
                bootstrap_store(&server, Box::pin(async { Ok(()) })),
            )
            .await?;
    } else {
        steps
            .step("looking at the store", must_be_empty(env, &server))
            .await?;
    }
    if !options.machine.no_node {
        setup::prepare_node_of_server(&options.machine, &server, &agent(&options.machine, &server))?;
    }
    directories.write(Part::Server, &server)
}

/// Checks that the external store is empty. A new cluster has new keys, so it couldn't read old Secrets or
/// verify old tokens.
async fn must_be_empty(env: &Env, server: &Server) -> anyhow::Result<()> {
    let options = server.apiserver(&[])?;
    let tls = store_tls(&options)?;
    let mut last = anyhow::anyhow!("no store endpoint is given");
    for endpoint in &options.stores {
        let client = KvClient::new(trireme_grpc::grpc_channel(env, endpoint, tls.clone()));
        let request = RangeRequest {
            key: "/registry/".into(),
            range_end: "/registry0".into(),
            count_only: true,
            ..RangeRequest::default()
        };
        let counting = kvstore_backup_cli::repeat_read(move || {
            let mut client = client.clone();
            let request = request.clone();
            async move { client.range(request).await }
        });
        match timeout(REQUEST_TIMEOUT, counting).await {
            Ok(Ok(response)) => match response.into_inner().count {
                0 => return Ok(()),
                count => bail!(
                    "the store at {endpoint} holds a cluster already ({count} objects): join one of its servers, or \
                     use another store"
                ),
            },
            Ok(Err(status)) => last = anyhow::anyhow!("{endpoint}: {}", status.message()),
            Err(_) => {
                last = anyhow::anyhow!(
                    "{endpoint} does not answer within {} s",
                    REQUEST_TIMEOUT.as_secs()
                )
            }
        }
    }
    Err(last)
}

/// Copies the external store's TLS files to the PKI directory, from which they are passed to joining servers.
fn keep_files(
    external: &ExternalStore,
    pki: &std::path::Path,
    ownership: &mut Ownership,
) -> anyhow::Result<ExternalStore> {
    let mut keep = |from: &Option<PathBuf>, name: &str, mode: u32| -> anyhow::Result<Option<PathBuf>> {
        let Some(from) = from else { return Ok(None) };
        ownership.put_key(name, &files::read(from)?, mode)?;
        Ok(Some(pki.join(name)))
    };
    let [ca, cert, key] = trireme_config::pki::EXTERNAL;
    Ok(ExternalStore {
        urls: external.urls.clone(),
        store_ca: keep(&external.store_ca, ca, files::PUBLIC)?,
        store_cert: keep(&external.store_cert, cert, files::PUBLIC)?,
        store_key: keep(&external.store_key, key, files::SECRET)?,
    })
}

/// Compares the TLS files that the flags name with the copies made by [`keep_files`].
/// Returns the path, new content and mode of each copy that is outdated.
fn changed_files(given: &ExternalStore, server: &Server) -> anyhow::Result<Vec<(PathBuf, String, u32)>> {
    let kept = &server.external;
    let mut changed = Vec::new();
    for (flag, given, kept, mode) in [
        ("--store-ca", &given.store_ca, &kept.store_ca, files::PUBLIC),
        ("--store-cert", &given.store_cert, &kept.store_cert, files::PUBLIC),
        ("--store-key", &given.store_key, &kept.store_key, files::SECRET),
    ] {
        let Some(given) = given else { continue };
        let kept = kept.as_ref().with_context(|| {
            format!("{flag}: this server was set up without this flag; edit server.yaml to add the setting")
        })?;
        if !given.exists() {
            println!(
                "warning: {flag}: {} doesn't exist, so its copy stays in use",
                given.display()
            );
            continue;
        }
        let text = files::read(given)?;
        if !files::read(kept).is_ok_and(|old| old == text) {
            changed.push((kept.clone(), text, mode));
        }
    }
    Ok(changed)
}

/// Builds the configuration of the agent that runs on a server.
pub fn agent(machine: &Machine, server: &Server) -> Agent {
    let mut agent = machine.agent(
        &server.name,
        server.address,
        server.api_address(),
        &server.network,
    );
    agent.runtime.containers.hardened |= server.protection.hardened;
    agent
}

/// `how_to_join` lasts from one attempt to the next, so that each doesn't create further tokens.
async fn get_ready(
    env: &Env,
    steps: &Steps,
    options: &Init,
    server: &Server,
    membership: &Membership,
    since: Timestamp,
    how_to_join: &mut Option<String>,
) -> anyhow::Result<()> {
    if server.external.urls.is_empty() {
        setup::wait_for_member(env, steps, server).await?;
    }
    let client = setup::wait_for_server(env, steps, server).await?;
    if matches!(membership, Membership::New)
        && let Some(file) = options.machine.cluster_file()?
    {
        topology::declare(env, server, &file).await?;
    }
    let directories = &options.machine.directories;
    let how_to_join = match how_to_join {
        Some(how) => how,
        None => how_to_join.insert(allow_joining(env, steps, &client, options, server).await?),
    };
    cluster_record::refresh(&directories.pki).await;
    if directories.config(Part::Agent).exists() {
        let agent = directories.node()?;
        setup::wait_for_node(env, steps, &agent, since).await?;
        setup::mark_server(&client, &agent.name, server.dedication.dedicated_servers)
            .await
            .context("failed to label the node")?;
    }
    steps.finish("ready");
    // Scripts may look for the command at the start of a line.
    let hint = trireme_host::sudo::user().map_or("", |_| "Run this with sudo:\n");
    println!(
        "\n{hint}kubectl --kubeconfig {} get nodes\n",
        directories.admin().display()
    );
    crate::proxy::advise(&server.api_address());
    crate::backup::commands::announce(&client, server).await;
    println!("{how_to_join}");
    Ok(())
}

/// Publishes what joining machines need. Returns what to tell the user.
async fn allow_joining(
    env: &Env,
    steps: &Steps,
    client: &kube::Client,
    options: &Init,
    server: &Server,
) -> anyhow::Result<String> {
    let letting = async {
        permissions::publish(client, server).await?;
        crate::turn::offer_to_nodes(client).await?;
        share_settings(env, client, options, server).await?;
        admission::offer(env, client, options, server).await
    };
    match steps.step("allowing machines to join", letting).await {
        // Only a running server lets the operator delete objects.
        Err(error) if is_full(&error) => {
            eprintln!("warning: {error:#}");
            Ok(admission::LATER.to_owned())
        }
        how => how,
    }
}

/// Makes the given settings those of the cluster, now that this server runs with them.
async fn share_settings(
    env: &Env,
    client: &kube::Client,
    options: &Init,
    server: &Server,
) -> anyhow::Result<()> {
    let record = Record::new(env, server, client.clone())?;
    if let Some(revision) = record.share(server, &options.machine.given).await? {
        println!("\n    the other servers take these settings over in turn, as revision {revision}");
    }
    let Some(file) = options.machine.cluster_file()? else {
        return Ok(());
    };
    if !convergence::apply::initialize(&record, server, &file).await? {
        println!(
            "\n    note: the cluster's settings differ from the file; `trireme apply -f FILE` changes them"
        );
    } else if file.addons.is_some() || file.release.is_some() {
        println!("\n    note: `trireme apply -f FILE` installs the file's add-ons and release");
    }
    Ok(())
}
