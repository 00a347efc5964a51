//! Runs the commands for local clusters.

use crate::cli::minikube::Driver;
use crate::cli::{Command, Image, Node, Profile, Snapshot, Up};
use crate::cluster;
use crate::cluster::fault::command;
use crate::load::{self, load_archive};
use crate::twin;
use crate::{chaos, choice, health, listings, logs, minikube, preflight, service, simulated, snapshot, zstd};
use anyhow::{Context as _, bail, ensure};
use chaos_runner::forwarder;
use std::path::Path;
use std::process::ExitCode;
use trireme_client::addons;
use trireme_config::config_file::cluster::ClusterFile;
use trireme_host::output::is_for_person;
use trireme_host::runtime::single_threaded;
use trireme_machines::cli::{Cluster as Which, DEFAULT_PROFILE, Target};

/// Runs a command for local clusters, and returns its exit code.
pub fn run(command: Command) -> anyhow::Result<ExitCode> {
    needing_machines(&command).map_or(Ok(()), |name| simulated::refuse(&name))?;
    let done = match command {
        Command::Up(options) | Command::Start(options) => single_threaded()?.block_on(up(options)),
        Command::Stop(selected) if simulated::exists(&selected.profile) => {
            single_threaded()?.block_on(simulated::stop(&selected.profile))
        }
        Command::Delete(selected) if simulated::exists(&selected.profile) => {
            single_threaded()?.block_on(simulated::delete(&selected.profile))
        }
        Command::Stop(selected) => single_threaded()?.block_on(cluster::stop(&selected.profile)),
        Command::Delete(selected) => single_threaded()?.block_on(cluster::delete(&selected.profile)),
        Command::Status(options) => {
            return single_threaded()?.block_on(health::status(&options));
        }
        Command::Logs(options) => single_threaded()?.block_on(logs::show(&options)),
        Command::Service(options) => single_threaded()?.block_on(service::show(&options)),
        Command::Image(Image::Load { target, archive }) => {
            read_archive(&archive).and_then(|archive| load_archive(&target, archive))
        }
        Command::Image(Image::Build(options)) => minikube::build_image(&options),
        Command::Image(Image::List { target, format }) => load::list(&target, format.output),
        Command::Image(Image::Rm { target, names }) => load::remove(&target, &names),
        Command::Node(Node::List(options)) => single_threaded()?.block_on(listings::nodes(&options)),
        Command::Node(Node::Add { selected }) => {
            single_threaded()?.block_on(cluster::add_node(&selected.profile))
        }
        Command::Node(Node::Delete { selected, name }) => {
            single_threaded()?.block_on(cluster::remove_node(&selected.profile, &name))
        }
        Command::Node(Node::Stop(node)) => {
            single_threaded()?.block_on(cluster::stop_node(&node.selected.profile, &node.name))
        }
        Command::Node(Node::Start(node)) => {
            single_threaded()?.block_on(cluster::start_node(&node.selected.profile, &node.name))
        }
        Command::Snapshot(command) => single_threaded()?.block_on(snapshots(&command)),
        Command::SimulatedCluster { directory } => simulated::serve(&directory),
        Command::Fault(command) => single_threaded()?.block_on(command::run(command)),
        Command::Chaos(command) => return Ok(chaos::run(command)),
        Command::Forwarder { namespace, delays } => forwarder::serve(&namespace, &delays).map(drop),
        Command::Profile(Profile::List(format)) => {
            single_threaded()?.block_on(listings::profiles(format.output))
        }
    };
    done.map(|()| ExitCode::SUCCESS)
}

/// Returns the local cluster of a command that needs machines or containers.
/// Most would ask for root before they open it.
fn needing_machines(command: &Command) -> Option<String> {
    let local = |target: &Target| match target.cluster() {
        Which::Local(name) => Some(name),
        Which::Any(_) => None,
    };
    let selected = match command {
        Command::Image(
            Image::Load { target, .. } | Image::List { target, .. } | Image::Rm { target, .. },
        ) => return local(target),
        Command::Image(Image::Build(build)) => return local(&build.target),
        Command::Node(Node::Add { selected } | Node::Delete { selected, .. }) => selected,
        Command::Node(Node::Stop(node) | Node::Start(node)) => &node.selected,
        Command::Service(service) => return local(&service.target),
        _ => return None,
    };
    Some(selected.profile.clone())
}

async fn up(mut options: Up) -> anyhow::Result<()> {
    options.expand_ha()?;
    let file = options.config.as_deref().map_or(Ok(None), ClusterFile::read)?;
    if let Some(file) = &file {
        twin::shape(&mut options, file)?;
    }
    if options.driver == Some(Driver::Simulated) || simulated::exists(&options.selected.profile) {
        return simulated::up(&options).await;
    }
    // A wrong name is reported before anything is created.
    let wanted = addons::Wanted::by_names(&options.addons)?;
    if let Some(part) = wanted.parts.iter().find(|part| options.disable.contains(part)) {
        bail!("`{part}` is in both --addons and --disable");
    }
    match &file {
        Some(file) => twin::up(&options, file).await?,
        None => cluster::up(&options).await?,
    }
    let connect = || cluster::Cluster::open(&options.selected.profile)?.client();
    let names = choice::names(&Which::Local(options.selected.profile.clone()));
    addons::after_up(connect, &names, &wanted, &options.disable).await?;
    if is_for_person() {
        let flag = match &*options.selected.profile {
            DEFAULT_PROFILE => String::new(),
            name => format!(" -p {name}"),
        };
        println!(
            "next: `kubectl get nodes`; `trireme dashboard{flag}` opens the console; `trireme addons list{flag}` shows add-ons"
        );
    }
    Ok(())
}

async fn snapshots(command: &Snapshot) -> anyhow::Result<()> {
    let name = match command {
        Snapshot::Save(one) | Snapshot::Restore(one) | Snapshot::Delete(one) => &one.selected.profile,
        Snapshot::List(shown) => &shown.selected.profile,
    };
    if simulated::exists(name) {
        let _guard = simulated::lock(name)?;
        return snapshot::run(&simulated::Cluster::open(name)?, command).await;
    }
    preflight::check()?;
    let _guard = crate::profile::lock(name)?;
    snapshot::run(&cluster::Cluster::open(name)?, command).await
}

/// The whole content of `path`, or of standard input for `-`.
/// If there is no such file, the image with that name.
fn read_archive(path: &Path) -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if path == Path::new("-") {
        std::io::Read::read_to_end(&mut std::io::stdin(), &mut bytes)
            .context("failed to read standard input")?;
    } else if path.is_dir() || path.try_exists().is_ok_and(|exists| !exists) {
        bytes = minikube::saved_image(&path.to_string_lossy())?;
    } else {
        bytes = std::fs::read(path).with_context(|| format!("failed to read {}", path.display()))?;
    }
    if zstd::is_compressed(&bytes) {
        bytes =
            zstd::decompress(&bytes).with_context(|| format!("failed to decompress {}", path.display()))?;
    }
    ensure!(
        is_archive(&bytes),
        "{} isn't an image archive; `docker save IMAGE` writes one",
        path.display()
    );
    Ok(bytes)
}

/// Whether the bytes look like a tar archive, either uncompressed or compressed with gzip.
fn is_archive(bytes: &[u8]) -> bool {
    const TAR: (usize, &[u8]) = (257, b"ustar");
    const GZIP: (usize, &[u8]) = (0, &[0x1f, 0x8b]);
    [TAR, GZIP]
        .iter()
        .any(|(at, magic)| bytes.get(*at..).is_some_and(|rest| rest.starts_with(magic)))
}

#[cfg(test)]
mod tests {
    use super::{is_archive, read_archive};

    #[test]
    fn an_archive_may_be_compressed_with_zstd() {
        let mut tar = vec![0; 1 << 20];
        tar[257..262].copy_from_slice(b"ustar");
        let packed = trireme_host::command::filter("zstd", &["--stdout"], &tar).expect("zstd");
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, packed).expect("written");
        assert!(read_archive(file.path()).is_ok_and(|read| read == tar));
    }

    #[test]
    fn other_files_are_not_taken_for_image_archives() {
        let mut tar = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(2);
        tar.append_data(&mut header, "index.json", &b"{}"[..])
            .expect("added");
        assert!(is_archive(&tar.into_inner().expect("a tar archive")));
        for other in [&b""[..], b"FROM scratch\n", &[0; 1024]] {
            assert!(!is_archive(other));
        }
    }
}
