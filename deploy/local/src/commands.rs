//! Runs the commands for local clusters.

use crate::cli::minikube::Build;
use crate::cli::{Command, Image, Node, Profile, Service, Snapshot, Up};
use crate::cluster::fault::command;
use crate::cluster::{self, pause};
use crate::load::{self, load_archive};
use crate::twin;
use crate::{chaos, driver, health, listings, logs, minikube, service, simulated, zstd};
use anyhow::{Context as _, bail, ensure};
use chaos_runner::forwarder;
use std::path::Path;
use std::process::ExitCode;
use trireme_config::config_file::cluster::ClusterFile;
use trireme_host::runtime::single_threaded;
use trireme_machines::cli::Cluster as Which;

/// Runs a command for local clusters, and returns its exit code.
pub fn run(command: Command) -> anyhow::Result<ExitCode> {
    // These commands would do some of their work before they open the cluster.
    if let Command::Image(Image::Load { target, .. } | Image::Build(Build { target, .. }))
    | Command::Service(Service { target, .. }) = &command
        && let Which::Local(name) = target.cluster()
    {
        simulated::refuse(&name)?;
    }
    let done = match command {
        Command::Up(options) | Command::Start(options) => single_threaded()?.block_on(up(options)),
        Command::Stop(selected) => single_threaded()?.block_on(driver::find(&selected.profile).stop()),
        Command::Delete(selected) => single_threaded()?.block_on(driver::find(&selected.profile).delete()),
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
        Command::Node(Node::Delete {
            selected,
            name,
            delete_volumes,
        }) => single_threaded()?.block_on(cluster::remove_node(&selected.profile, &name, delete_volumes)),
        Command::Node(Node::Stop(node)) => {
            single_threaded()?.block_on(cluster::stop_node(&node.selected.profile, &node.name))
        }
        Command::Node(Node::Start(node)) => {
            single_threaded()?.block_on(cluster::start_node(&node.selected.profile, &node.name))
        }
        Command::Node(Node::Ssh(options)) => minikube::ssh::enter(&options),
        Command::Node(Node::Cp(options)) => minikube::copy::copy(&options),
        Command::Node(Node::Mount(options)) => single_threaded()?.block_on(minikube::mount::mount(&options)),
        Command::Node(Node::Ip(options)) => minikube::print_address(&options),
        Command::Snapshot(command) => single_threaded()?.block_on(snapshots(&command)),
        Command::SimulatedCluster { directory } => simulated::serve(&directory),
        Command::Fault(command) => single_threaded()?.block_on(command::run(command)),
        Command::Chaos(command) => return Ok(chaos::run(command)),
        Command::Forwarder { namespace, delays } => forwarder::serve(&namespace, &delays).map(drop),
        Command::Resolver {
            namespace,
            address,
            file,
        } => Ok(nodeagent_server::run_dns_relay(&namespace, address, &file)?),
        Command::Profile(Profile::List(format)) => {
            single_threaded()?.block_on(listings::profiles(format.output))
        }
        Command::Profile(Profile::Pause(selected)) => pause::pause(&selected.profile),
        Command::Profile(Profile::Unpause(selected)) => {
            single_threaded()?.block_on(pause::unpause(&selected.profile))
        }
        Command::Profile(Profile::UpdateContext(selected)) => minikube::update_context(&selected.profile),
        Command::Profile(Profile::Defaults(command)) => minikube::defaults::run(&command),
        Command::Kubectl(options) => minikube::kubectl::run(&options),
        Command::DockerEnv(_) => minikube::docker_env(),
        Command::Tunnel => {
            println!(
                "no tunnel is needed: `trireme service NAME --url` prints where this machine reaches a Service"
            );
            Ok(())
        }
        Command::Down(_) => bail!(
            "there is no command `down`: `trireme stop` keeps a cluster's state, `trireme delete` removes it"
        ),
    };
    done.map(|()| ExitCode::SUCCESS)
}

async fn up(mut options: Up) -> anyhow::Result<()> {
    options.expand_ha()?;
    let file = options.config.as_deref().map_or(Ok(None), ClusterFile::read)?;
    if let Some(file) = &file {
        twin::shape(&mut options, file)?;
    }
    driver::choose(&options).up(&options, file.as_ref()).await
}

async fn snapshots(command: &Snapshot) -> anyhow::Result<()> {
    let name = match command {
        Snapshot::Save(one) | Snapshot::Restore(one) | Snapshot::Delete(one) => &one.selected.profile,
        Snapshot::List(shown) => &shown.selected.profile,
    };
    driver::find(name).snapshot(command).await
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
