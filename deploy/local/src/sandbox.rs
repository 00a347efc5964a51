//! Runs local clusters inside a user namespace or a container.
//!
//! A sandbox is a place in which a user is root, with one cluster in it.
//! The commands run there as they do for the machine's root.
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

mod container;
mod holder;
mod invocation;
mod mounts;
mod namespaces;
mod record;
mod route;
mod session;
mod subordinate_ids;
mod supervisor;
mod wire;

pub use invocation::Invocation;
pub(crate) use record::Sandbox;

use crate::profile::Profile;
use anyhow::{Context as _, ensure};
use clap::Subcommand;
use route::Route;
use rustix::fs::{MemfdFlags, memfd_create};
use serde::de::DeserializeOwned;
use session::Session;
use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::os::fd::AsFd as _;
use std::path::PathBuf;
use std::process::ExitCode;
use trireme_host::output::explain;
use trireme_host::runtime::single_threaded;
use trireme_machines::doctor;

/// In a sandbox, this variable has the address at which the user reaches the API.
const INSIDE: &str = "TRIREME_ENCLOSURE";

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
}

/// Runs one of a sandbox's processes.
pub fn run(command: &Command) -> anyhow::Result<()> {
    match command {
        Command::Supervise { name } => supervisor::run(name),
        Command::SetUp { directory, delegated } => namespaces::set_up_namespaces(directory, *delegated),
        Command::Hold => holder::hold(),
    }
}

/// Runs the command in its cluster's sandbox, and returns its exit code.
/// Returns `None` if it is to run here.
pub fn divert(invocation: &Invocation, cluster: Option<&str>) -> anyhow::Result<Option<ExitCode>> {
    match run_inside(invocation, cluster) {
        // The usual exit code of an error would be a verdict.
        Err(error) if invocation.is(&["chaos"]) => {
            eprintln!("trireme: {}", explain(&error));
            Ok(Some(ExitCode::from(crate::cli::chaos::NO_VERDICT)))
        }
        diverted => diverted,
    }
}

fn run_inside(invocation: &Invocation, cluster: Option<&str>) -> anyhow::Result<Option<ExitCode>> {
    if is_inside() {
        ensure!(
            !(invocation.has_disks && doctor::is_rootless()),
            "--store-disk and --volume-disk need root, because they set up loop devices; use sudo, or omit them"
        );
        return Ok(None);
    }
    let (name, new) = match route::choose(invocation, cluster)? {
        Route::Here => return Ok(None),
        Route::Absent(name) => {
            println!("there is no cluster `{name}`");
            return Ok(Some(ExitCode::SUCCESS));
        }
        Route::Inside { name, new } => (name, new),
    };
    single_threaded()?.block_on(async {
        let session = Session::begin(&name, new, invocation).await?;
        if invocation.starts() {
            session.warn();
        }
        let input = io::stdin();
        let output = io::stdout();
        let arguments = std::env::args_os().skip(1).collect();
        let code = session.run(arguments, [input.as_fd(), output.as_fd()]).await;
        session.end(invocation.deletes()).await?;
        Ok(Some(ExitCode::from(code?)))
    })
}

/// Whether this user has a sandbox for the cluster.
pub(crate) fn exists(name: &str) -> bool {
    !matches!(Sandbox::find(name), Ok(None))
}

/// Returns `host:port` of the API for the user's kubeconfig. In a sandbox, it works on both sides.
pub(crate) fn api_address(profile: &Profile) -> String {
    let relayed = std::env::var(INSIDE).ok();
    relayed
        .filter(|_| profile.api_address() == supervisor::API.to_string())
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

async fn call(name: &str, words: &[&str], streams: session::Streams<'_>) -> anyhow::Result<()> {
    let session = Session::begin(name, None, &Invocation::default()).await?;
    let code = session.run(words.iter().map(Into::into).collect(), streams).await;
    session.end(false).await?;
    ensure!(code? == 0, "failed to run `trireme {}`", words.join(" "));
    Ok(())
}

fn memory_file() -> anyhow::Result<File> {
    let file = memfd_create("trireme", MemfdFlags::CLOEXEC).context("failed to create a file in memory")?;
    Ok(file.into())
}

pub(crate) fn is_inside() -> bool {
    std::env::var_os(INSIDE).is_some()
}
