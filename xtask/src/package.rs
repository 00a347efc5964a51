//! `cargo xtask package`: a Debian package, an rpm, an archive with an installer, a bill of
//! materials, and a container image.
//!
//! Packages are reproducible: the same commit and toolchain give the same bytes on every machine. The binary
//! contains no path of the machine (see [`crate::paths`]); packed files are sorted, belong to root and have the time
//! of the last commit.

mod archive;
mod binary;
pub mod bundle;
mod contents;
mod debian;
pub mod image;
mod installer;
mod linkage;
mod rpm;

pub use archive::compress;
pub use binary::{build, build_program, strip};
pub use linkage::elf_files;

use crate::platform::Platform;
use crate::{bill_of_materials, setup, shell};
use anyhow::Context as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

// A test in `nodeagent/server/host/src/programs.rs` reads these two lists from this file.
/// The packages that nodes and clusters without root need.
/// Machines that only run a store member don't need them.
const RECOMMENDS: &str = "iptables, uidmap, slirp4netns";
const DEPENDS: &str = "iproute2, libseccomp2 (>= 2.5.1), mount, netbase, nftables, procps, util-linux";
const PACKAGING: &str = "deploy/packaging";

/// The input of a package.
struct Release {
    version: String,
    platform: Platform,
    /// Modification time of all files, in seconds since 1970.
    time: String,
    binary: PathBuf,
    /// The output directory.
    directory: PathBuf,
}

#[derive(Debug, clap::Args)]
pub struct Options {
    /// Pack a build without optimisation, to try the packaging
    #[arg(long)]
    debug: bool,
    /// Leave the container image out
    #[arg(long)]
    no_image: bool,
    /// Rust's name of the machine [default: this one]
    #[arg(long, value_parser = Platform::from_target)]
    target: Option<Platform>,
}

/// Builds and packs the binary.
///
/// # Errors
/// When a step fails.
pub fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    let platform = options.target.map_or_else(Platform::native, Ok)?;
    setup::packages()?;
    platform.check_tools(root)?;
    let binary = build(root, !options.debug, platform)?;
    let directory = empty_directory(root)?;
    pack_into(root, binary.clone(), platform, &directory)?;
    if !options.no_image {
        add_image(root, &binary, platform, &directory).context("`--no-image` leaves the image out")?;
    }
    Ok(())
}

/// Adds the container image to a directory of packages.
///
/// # Errors
/// When the image can't be made.
pub fn add_image(root: &Path, binary: &Path, platform: Platform, directory: &Path) -> anyhow::Result<()> {
    let name = shell::step("image", || image::make(root, binary, platform, directory))?;
    add_checksum(directory, &name)
}

/// Adds a file in a directory of packages to its `SHA256SUMS`.
///
/// # Errors
/// When either file is missing.
pub fn add_checksum(directory: &Path, name: &str) -> anyhow::Result<()> {
    let sum = shell::output(Command::new("sha256sum").current_dir(directory).arg(name))?;
    let sums = directory.join("SHA256SUMS");
    println!("{sum}");
    Ok(fs::write(&sums, fs::read_to_string(&sums)? + &sum)?)
}

/// Makes only the Debian package of `binary`, and returns its path.
///
/// # Errors
/// When a step fails.
pub fn debian_only(root: &Path, binary: PathBuf, platform: Platform) -> anyhow::Result<PathBuf> {
    let release = Release::new(binary, platform, &empty_directory(root)?)?;
    let name = debian::make(&release, root, &release.write_bill(root)?)?;
    Ok(release.directory.join(name))
}

fn empty_directory(root: &Path) -> anyhow::Result<PathBuf> {
    let directory = shell::target_dir(root)?.join("package");
    disk::remove_tree(&directory).context("failed to remove the last package")?;
    fs::create_dir_all(&directory)?;
    Ok(directory)
}

/// Writes the packages of `binary` to `directory`, which must be empty.
///
/// # Errors
/// When a step fails.
pub fn pack_into(root: &Path, binary: PathBuf, platform: Platform, directory: &Path) -> anyhow::Result<()> {
    let release = Release::new(binary, platform, directory)?;
    let files = shell::step("pack", || {
        let bill = release.write_bill(root)?;
        let debian = debian::make(&release, root, &bill)?;
        let rpm = rpm::make(&release, root, &bill)?;
        let archive = archive::make(&release, root, &bill)?;
        let installer = installer::make(&release, root, &archive)?;
        Ok([debian, rpm, archive, installer, bill])
    })?;
    let mut sums = Command::new("sha256sum");
    sums.current_dir(&release.directory).args(&files);
    let sums = shell::output(&mut sums)?;
    fs::write(release.directory.join("SHA256SUMS"), &sums)?;
    println!("\n{}:\n{sums}", release.directory.display());
    Ok(())
}

impl Release {
    fn new(binary: PathBuf, platform: Platform, directory: &Path) -> anyhow::Result<Self> {
        linkage::check(&binary, platform, &[])?;
        linkage::check_relro(&binary)?;
        let about = shell::output(platform.run(&binary).args(["version", "-o", "json"]))?;
        let about: serde_json::Value = serde_json::from_str(&about)?;
        let version = about["version"].as_str().context("the program has a version")?;
        Ok(Self {
            version: version.to_owned(),
            platform,
            time: commit_time(&about)?,
            binary,
            directory: directory.to_owned(),
        })
    }

    fn name(&self) -> String {
        format!("trireme-{}-{}-linux", self.version, self.platform.machine)
    }

    fn write_bill(&self, root: &Path) -> anyhow::Result<String> {
        let name = format!("{}.cdx.json", self.name());
        let bill = bill_of_materials::generate(root, &self.version, self.platform)?;
        fs::write(
            self.directory.join(&name),
            serde_json::to_string_pretty(&bill)? + "\n",
        )?;
        Ok(name)
    }
}

/// Returns `SOURCE_DATE_EPOCH`, or else the time of the program's commit, so that packages don't depend on
/// when they are built.
fn commit_time(about: &serde_json::Value) -> anyhow::Result<String> {
    if let Ok(time) = std::env::var("SOURCE_DATE_EPOCH") {
        return Ok(time);
    }
    let time = about["commit_time"].as_i64();
    Ok(time
        .context("the program names no commit; set SOURCE_DATE_EPOCH")?
        .to_string())
}
