//! Runs the commands for local clusters.

use crate::cli::{Command, Image, Node, Profile, Up};
use crate::cluster::fault::command;
use crate::cluster::{self, Cluster, forwarder};
use crate::load::load_archive;
use crate::{addons, chaos, health, image, logs, minikube, profile, service};
use anyhow::{Context as _, ensure};
use std::path::Path;
use std::process::ExitCode;
use trireme_host::runtime::single_threaded;

/// Runs a command for local clusters, and returns its exit code.
pub fn run(command: Command) -> anyhow::Result<ExitCode> {
    let done = match command {
        Command::Up(options) => single_threaded()?.block_on(up(&options)),
        Command::Start(selected) => single_threaded()?.block_on(cluster::start(&selected.profile)),
        Command::Stop(selected) => single_threaded()?.block_on(cluster::stop(&selected.profile)),
        Command::Delete(selected) => single_threaded()?.block_on(cluster::delete(&selected.profile)),
        Command::Status(options) => {
            return single_threaded()?.block_on(health::status(&options));
        }
        Command::Logs(options) => single_threaded()?.block_on(logs::show(&options)),
        Command::Service(options) => single_threaded()?.block_on(service::show(&options)),
        Command::Image(Image::Load { target, archive }) => {
            read_archive(&archive).and_then(|archive| load_archive(&target, &archive))
        }
        Command::Image(Image::Build(options)) => minikube::build_image(&options),
        Command::Image(Image::List { selected }) => list_images(&selected.profile),
        Command::Node(Node::List { selected }) => list_nodes(&selected.profile),
        Command::Node(Node::Add { selected }) => {
            single_threaded()?.block_on(cluster::add_node(&selected.profile))
        }
        Command::Node(Node::Remove { selected, name }) => {
            single_threaded()?.block_on(cluster::remove_node(&selected.profile, &name))
        }
        Command::Fault(command) => single_threaded()?.block_on(command::run(command)),
        Command::Chaos(command) => return Ok(chaos::run(command)),
        Command::Forwarder { namespace, delays } => forwarder::serve(&namespace, &delays).map(drop),
        Command::Profile(Profile::List) => single_threaded()?.block_on(list_profiles()),
    };
    done.map(|()| ExitCode::SUCCESS)
}

async fn up(options: &Up) -> anyhow::Result<()> {
    // A wrong name is reported before anything is created.
    let wanted = addons::Wanted::by_names(&options.addons)?;
    cluster::up(options).await?;
    addons::after_up(&options.selected.profile, &wanted).await
}

fn list_images(profile: &str) -> anyhow::Result<()> {
    let cluster = Cluster::open(profile)?;
    cluster.ensure_started()?;
    for node in cluster.profile.with_runtime() {
        for name in image::list(&cluster.runtime_socket(node))
            .with_context(|| format!("failed to list the images on node {}", node.name))?
        {
            println!("{:<20} {name}", node.name);
        }
    }
    Ok(())
}

fn list_nodes(profile: &str) -> anyhow::Result<()> {
    let cluster = Cluster::open(profile)?;
    for node in cluster.profile.with_runtime() {
        println!("{:<20} {}", node.name, cluster.profile.address_of(node));
    }
    Ok(())
}

async fn list_profiles() -> anyhow::Result<()> {
    for profile in profile::list()? {
        let cluster = Cluster::open(&profile.name)?;
        let nodes = match profile.with_runtime().count() {
            1 => "1 node".to_owned(),
            count => format!("{count} nodes"),
        };
        println!(
            "{:<20} {:<10} {nodes}, https://{}",
            profile.name,
            health::word(&cluster).await,
            profile.api_address()
        );
    }
    Ok(())
}

/// The whole content of `path`, or of standard input for `-`.
fn read_archive(path: &Path) -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if path == Path::new("-") {
        std::io::Read::read_to_end(&mut std::io::stdin(), &mut bytes)
            .context("failed to read standard input")?;
    } else {
        bytes = std::fs::read(path).with_context(|| format!("failed to read {}", path.display()))?;
    }
    ensure!(
        is_archive(&bytes),
        "{} isn't an image archive; `docker save IMAGE` writes one",
        path.display()
    );
    Ok(bytes)
}

/// Whether the bytes look like a tar archive, either uncompressed or compressed with gzip or zstd.
fn is_archive(bytes: &[u8]) -> bool {
    const TAR: (usize, &[u8]) = (257, b"ustar");
    const GZIP: (usize, &[u8]) = (0, &[0x1f, 0x8b]);
    const ZSTD: (usize, &[u8]) = (0, &[0x28, 0xb5, 0x2f, 0xfd]);
    [TAR, GZIP, ZSTD]
        .iter()
        .any(|(at, magic)| bytes.get(*at..).is_some_and(|rest| rest.starts_with(magic)))
}

#[cfg(test)]
mod tests {
    use super::is_archive;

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
