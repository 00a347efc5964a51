//! Runs local clusters inside a user namespace or a container.
//!
//! A sandbox is a place in which a user is root, with one cluster in it.
//! The commands run there as they do for the machine's root. The crate `trireme-launcher` runs containers.
//! Namespaces work like this:
//!
//! ```text
//!   trireme status ── arguments, standard streams, signals ──► holder ──► trireme status
//!   kubectl ── 127.0.0.1:PORT ──► supervisor ── asks the holder for a socket ──► 10.200.0.1:6443
//! ```
//!
//! - The **supervisor** runs outside. It starts the sandbox, and relays ports into it.
//! - The **holder** runs inside. It ends with the supervisor, and all processes of the sandbox end with it.
//! - Both listen in a directory that only the user may enter.
//! - A command opens the sandbox if necessary. The last command closes it unless the cluster runs, and
//!   removes it if it has no files.

mod holder;
mod mounts;
mod namespaces;
mod route;
mod session;
mod subordinate_ids;
mod supervisor;
mod wire;

pub(crate) use trireme_launcher::{Sandbox, is_inside};

use crate::needs::{Needs, Visit};
use crate::profile::Profile;
use anyhow::{Context as _, ensure};
use chaos_runner::interrupts::Interrupts;
use clap::Subcommand;
use route::Route;
use rustix::fs::{MemfdFlags, memfd_create};
use serde::de::DeserializeOwned;
use session::Session;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsFd as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;
use trireme_host::output::{explain, print_json};
use trireme_host::runtime::single_threaded;
use trireme_host::{sudo, version};
use trireme_launcher::{API, INSIDE, Kind, SUPERVISOR, Streams};
use trireme_machines::doctor;

/// The processes of a sandbox.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a sandbox, and relay ports into it
    #[command(name = "keep")]
    Supervise { name: String },
    /// Mount a sandbox's directories in new namespaces, and become its first process
    #[command(name = "furnish")]
    SetUp {
        directory: PathBuf,
        /// The cgroup of this process is delegated to its user
        #[arg(long)]
        delegated: bool,
    },
    /// Run commands in this sandbox until standard input ends
    Hold,
    /// Run one of the processes that connect a container to its client
    Container { arguments: Vec<String> },
}

/// Runs one of a sandbox's processes.
pub fn run(command: &Command) -> anyhow::Result<()> {
    match command {
        Command::Supervise { name } => supervisor::run(name),
        Command::SetUp { directory, delegated } => namespaces::set_up_namespaces(directory, *delegated),
        Command::Hold => holder::hold(),
        Command::Container { arguments } => trireme_launcher::helper::run(arguments),
    }
}

/// Runs the command in its cluster's sandbox, and returns its exit code.
/// Returns `None` if it is to run here.
pub fn divert(needs: &Needs, cluster: Option<&str>) -> anyhow::Result<Option<ExitCode>> {
    match run_inside(needs, cluster) {
        // The usual exit code of an error would be a verdict.
        Err(error) if matches!(needs.visit, Visit::ChaosRun | Visit::OperatorTest) => {
            eprintln!("trireme: {}", explain(&error));
            Ok(Some(ExitCode::from(crate::cli::chaos::NO_VERDICT)))
        }
        diverted => diverted,
    }
}

fn run_inside(needs: &Needs, cluster: Option<&str>) -> anyhow::Result<Option<ExitCode>> {
    if is_inside() {
        if std::env::var_os(trireme_launcher::Needs::QUERY).is_some() {
            return print_json(&needs.client).map(|()| Some(ExitCode::SUCCESS));
        }
        ensure!(
            !(matches!(needs.visit, Visit::Start { has_disks: true, .. }) && doctor::is_rootless()),
            "--store-disk and --volume-disk need root, because they set up loop devices; use sudo, or omit them"
        );
        return Ok(None);
    }
    let (name, new) = match route::choose(needs.visit, cluster)? {
        Route::Here => return Ok(None),
        Route::Absent(name) => {
            println!("there is no cluster `{name}`");
            return Ok(Some(ExitCode::SUCCESS));
        }
        Route::Inside { name, new } => (name, new),
    };
    let (input, output) = (io::stdin(), io::stdout());
    let arguments = std::env::args_os().skip(1).collect();
    let visit = visit(&name, new, needs, arguments, [input.as_fd(), output.as_fd()]);
    Ok(Some(ExitCode::from(single_threaded()?.block_on(visit)?)))
}

/// Runs `trireme` in a sandbox, and returns its exit code. `new` is the kind of sandbox to create.
async fn visit(
    name: &str,
    new: Option<Kind>,
    needs: &Needs,
    arguments: Vec<OsString>,
    streams: Streams<'_>,
) -> anyhow::Result<u8> {
    let (way, needs) = (needs.visit, &needs.client);
    let kind = Sandbox::find(name)?.map(|found| found.record.kind).or(new);
    if kind != Some(Kind::Namespaces) {
        let mut session = trireme_launcher::Session::begin(name, new, needs, version::get(), sudo::home())?;
        let mut interrupts = Interrupts::catch()?;
        let next_signal = async || interrupts.next().await.as_raw_value();
        let code = session.run(arguments, needs, streams, next_signal).await;
        return session.end(way.deletes()).and(code);
    }
    let session = Session::begin(name, new, needs).await?;
    if way.starts() {
        session.warn();
    }
    let code = session.run(arguments, streams).await;
    session.end(way.deletes()).await.and(code)
}

pub(crate) fn is_open(sandbox: &Sandbox) -> anyhow::Result<bool> {
    match sandbox.record.kind {
        Kind::Namespaces => Ok(wire::is_supervised(sandbox)),
        Kind::Container(_) => trireme_launcher::is_running(sandbox),
    }
}

/// Whether an address of the cluster's network accepts a connection. The launcher has a timeout of its own.
pub(crate) async fn reaches(sandbox: &Sandbox, target: SocketAddrV4, timeout: Duration) -> bool {
    if let Kind::Container(_) = sandbox.record.kind {
        return trireme_launcher::reaches(sandbox, target);
    }
    let dialled = tokio::time::timeout(timeout, supervisor::dial(sandbox, target)).await;
    matches!(dialled, Ok(Ok(_)))
}

/// Returns an address of this machine that leads to `target` until the cluster stops.
pub(crate) async fn expose(sandbox: &Sandbox, target: SocketAddrV4) -> anyhow::Result<SocketAddrV4> {
    if let Kind::Container(_) = sandbox.record.kind {
        return trireme_launcher::expose(sandbox, target);
    }
    let (port, _) = wire::call(sandbox, SUPERVISOR, &wire::ToSupervisor::Expose(target)).await?;
    Ok(SocketAddrV4::new(Ipv4Addr::LOCALHOST, port))
}

/// Whether this user has a sandbox for the cluster.
pub(crate) fn exists(name: &str) -> bool {
    !matches!(Sandbox::find(name), Ok(None))
}

/// Returns `host:port` of the API for the user's kubeconfig. In a sandbox, it works on both sides.
pub(crate) fn api_address(profile: &Profile) -> String {
    let relayed = std::env::var(INSIDE).ok();
    relayed
        .filter(|_| profile.api_address() == API.to_string())
        .unwrap_or_else(|| profile.api_address())
}

/// Loads an image archive into a sandboxed cluster.
/// The archive is read or built outside, where the user's Docker or Podman works.
pub(crate) fn load_image(name: &str, archive: &[u8]) -> anyhow::Result<()> {
    let mut input = memory_file()?;
    input.write_all(archive).context("failed to buffer the archive")?;
    input.rewind()?;
    let words = ["image", "load", "--profile", name, "-"];
    single_threaded()?.block_on(call(name, &words, [input.as_fd(), io::stdout().as_fd()]))
}

/// Returns what `trireme profile list` shows in each of this user's sandboxes.
pub(crate) async fn profiles<T: DeserializeOwned>() -> anyhow::Result<Vec<T>> {
    let mut listed = Vec::new();
    for name in Sandbox::names()? {
        let mut output = memory_file()?;
        let words = ["profile", "list", "--output=json"];
        if let Err(error) = call(&name, &words, [io::stdin().as_fd(), output.as_fd()]).await {
            eprintln!("trireme: failed to list cluster `{name}`: {error:#}");
            continue;
        }
        output.rewind()?;
        listed.extend(serde_json::from_reader::<_, Vec<T>>(io::BufReader::new(output))?);
    }
    Ok(listed)
}

async fn call(name: &str, words: &[&str], streams: Streams<'_>) -> anyhow::Result<()> {
    let mut needs = Needs::default();
    needs
        .client
        .paths
        .extend(words.contains(&"-").then(|| PathBuf::from("-")));
    let arguments = words.iter().map(Into::into).collect();
    let code = visit(name, None, &needs, arguments, streams).await?;
    ensure!(code == 0, "failed to run `trireme {}`", words.join(" "));
    Ok(())
}

fn memory_file() -> anyhow::Result<File> {
    let file = memfd_create("trireme", MemfdFlags::CLOEXEC).context("failed to create a file in memory")?;
    Ok(file.into())
}

#[cfg(test)]
mod tests {
    /// The launcher can't depend on the agent.
    #[test]
    fn the_launcher_knows_the_directory_of_shared_images() {
        assert_eq!(trireme_launcher::SHARED_IMAGES, nodeagent_server::SHARED_IMAGES);
    }
}
