//! `cargo xtask package`: a Debian package, an archive for other distributions with an installer, a bill of
//! materials, and a container image.
//!
//! Packages are reproducible: the same commit and toolchain give the same bytes on every machine. The binary
//! contains no path of the machine (see [`Paths`]); packed files are sorted, belong to root and have the time
//! of the last commit.

pub mod image;

use crate::paths::Paths;
use crate::platform::Platform;
use crate::{bill_of_materials, manual, notices, rocksdb, shell};
use anyhow::{Context as _, bail};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

const DESCRIPTION: &str = "highly available Kubernetes in one program
 Control plane, node agent and replicated store of a Kubernetes cluster.
 `trireme up` starts a cluster on this machine, `trireme init` and
 `trireme join` make one of several machines.";
/// The packages that nodes and clusters without root need.
/// Machines that only run a store member don't need them.
const RECOMMENDS: &str = "containerd, runc, containernetworking-plugins, iptables, kubectl | kubernetes-client, uidmap, slirp4netns";
const DEPENDS: &str = "iproute2, mount, nftables, procps, util-linux";
/// The maintainer scripts of the Debian package. They are in the directory `PACKAGING`.
const SCRIPTS: [&str; 3] = ["postinst", "prerm", "postrm"];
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

/// Builds and packs the binary.
///
/// # Errors
/// On an unknown option or when a step fails.
pub fn run(root: &Path, options: &[&str]) -> anyhow::Result<()> {
    let (without_image, options): (Vec<&str>, Vec<&str>) =
        options.iter().partition(|option| **option == "--no-image");
    let (is_release, platform) = parse(&options)?;
    platform.check_tools(root)?;
    let binary = build(root, is_release, platform)?;
    let package = pack(root, binary.clone(), platform)?;
    if without_image.is_empty() && platform.is_native() {
        let directory = package.parent().context("a file is in a folder")?;
        add_image(root, &binary, directory).context("`--no-image` leaves the image out")?;
    }
    Ok(())
}

/// Adds the container image to a directory of packages.
///
/// # Errors
/// When the image can't be made.
pub fn add_image(root: &Path, binary: &Path, directory: &Path) -> anyhow::Result<()> {
    let name = shell::step("image", || image::make(root, binary, directory))?;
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

/// Packs `binary`, and returns the path of the Debian package.
///
/// # Errors
/// When a step fails.
pub fn pack(root: &Path, binary: PathBuf, platform: Platform) -> anyhow::Result<PathBuf> {
    let directory = shell::target_dir(root)?.join("package");
    disk::remove_tree(&directory).context("failed to remove the last package")?;
    fs::create_dir_all(&directory)?;
    pack_into(root, binary, platform, &directory)
}

/// Like [`pack`], but writes to `directory`, which must be empty.
///
/// # Errors
/// When a step fails.
pub fn pack_into(
    root: &Path,
    binary: PathBuf,
    platform: Platform,
    directory: &Path,
) -> anyhow::Result<PathBuf> {
    let about = shell::output(platform.run(&binary).args(["version", "-o", "json"]))?;
    let about: serde_json::Value = serde_json::from_str(&about)?;
    let release = Release {
        version: about["version"]
            .as_str()
            .context("the program has a version")?
            .to_owned(),
        platform,
        time: commit_time(&about)?,
        binary,
        directory: directory.to_owned(),
    };
    let files = shell::step("pack", || {
        let bill = release.write_bill(root)?;
        let archive = release.archive(root, &bill)?;
        let installer = release.installer(root, &archive)?;
        Ok([release.debian(root, &bill)?, archive, installer, bill])
    })?;
    let mut sums = Command::new("sha256sum");
    sums.current_dir(&release.directory).args(&files);
    let sums = shell::output(&mut sums)?;
    fs::write(release.directory.join("SHA256SUMS"), &sums)?;
    println!("\n{}:\n{sums}", release.directory.display());
    Ok(release.directory.join(&files[0]))
}

/// Builds the binary that packages contain, and returns its path.
///
/// # Errors
/// When the build fails.
pub fn build(root: &Path, is_release: bool, platform: Platform) -> anyhow::Result<PathBuf> {
    build_program(root, "trireme", is_release, platform)
}

/// Builds the program of a crate with the flags and features of the binary, so that both share
/// their dependencies.
pub fn build_program(
    root: &Path,
    name: &str,
    is_release: bool,
    platform: Platform,
) -> anyhow::Result<PathBuf> {
    let library = rocksdb::library(root, platform.cross_compiler())?;
    let target = shell::target_dir(root)?;
    // Use a separate target directory: the flags differ from other builds', so each would invalidate the
    // other's artifacts.
    let built = target.join("package-build");
    let mut build = shell::cargo(root);
    build.args(["build", "--locked", "-p", "trireme", "-p", name, "--bin", name]);
    build.env("CARGO_TARGET_DIR", &built);
    build.env("CARGO_BUILD_BUILD_DIR", &built);
    build.env("ROCKSDB_LIB_DIR", library);
    // mimalloc embeds its build time. Use a constant instead of the commit time, because cargo doesn't
    // rebuild mimalloc for each commit.
    build.env("SOURCE_DATE_EPOCH", "0");
    platform.select(&mut build);
    if is_release {
        build.arg("--release");
    }
    Paths::of(root, &built)?.remove_from(&mut build);
    shell::run(&mut build)?;
    // With `--target`, cargo puts its output into a subdirectory named after the target.
    let of_target = if platform.is_native() {
        built
    } else {
        built.join(platform.target())
    };
    Ok(of_target
        .join(if is_release { "release" } else { "debug" })
        .join(name))
}

/// Writes the binary as it is shipped: without symbols. A panic still names its file and line.
///
/// # Errors
/// When `strip` fails.
pub fn strip(built: &Path, shipped: &Path, platform: Platform) -> anyhow::Result<()> {
    let mut strip = Command::new(platform.tool("strip"));
    shell::run(strip.arg("--strip-unneeded").arg(built).arg("-o").arg(shipped))
}

/// Replaces the staged subdirectory `name` of `directory` with a reproducible archive, and returns the
/// archive's name. Its files get `time`, in seconds since 1970.
///
/// # Errors
/// When tar or gzip fails.
pub fn compress(directory: &Path, name: &str, time: &str) -> anyhow::Result<String> {
    let stage = directory.join(name);
    readable_by_all(&stage)?;
    let tar = directory.join(format!("{name}.tar"));
    let mut pack = Command::new("tar");
    pack.args([
        "--create",
        "--sort=name",
        "--owner=0",
        "--group=0",
        "--numeric-owner",
        "--format=gnu",
    ]);
    pack.arg(format!("--mtime=@{time}"));
    pack.arg("--file").arg(&tar).arg("--directory").arg(directory);
    shell::run(pack.arg(name))?;
    shell::run(Command::new("gzip").args(["--no-name", "--force"]).arg(&tar))?;
    disk::remove_tree(&stage)?;
    Ok(format!("{name}.tar.gz"))
}

/// Returns the package's maintainer, from the variables that Debian's own tools read.
fn maintainer(environment: impl Fn(&str) -> Option<String>) -> String {
    let get = |variable: &str| environment(variable).filter(|value| !value.is_empty());
    let name = get("DEBFULLNAME").unwrap_or_else(|| "Trireme maintainers".to_owned());
    match get("DEBEMAIL") {
        // The variable may have the name too.
        Some(address) if address.contains('<') => address,
        Some(address) => format!("{name} <{address}>"),
        None => name,
    }
}

/// Parses the options. Returns whether to make a release build (the default, unless `--debug` is
/// given), and the platform.
fn parse(options: &[&str]) -> anyhow::Result<(bool, Platform)> {
    let mut is_release = true;
    let mut platform = None;
    let mut options = options.iter();
    while let Some(option) = options.next() {
        match *option {
            "--debug" => is_release = false,
            "--target" => {
                let target = options.next().context("`--target` needs a value")?;
                platform = Some(Platform::of_target(target)?);
            }
            other => bail!("unknown option `{other}`; options: --debug, --target TARGET, --no-image"),
        }
    }
    Ok((is_release, platform.map_or_else(Platform::native, Ok)?))
}

impl Release {
    fn name(&self) -> String {
        format!("trireme-{}-{}-linux", self.version, self.platform.machine)
    }

    fn write_bill(&self, root: &Path) -> anyhow::Result<String> {
        let name = format!("{}.cdx.json", self.name());
        let bill = bill_of_materials::of(root, &self.version, self.platform)?;
        fs::write(
            self.directory.join(&name),
            serde_json::to_string_pretty(&bill)? + "\n",
        )?;
        Ok(name)
    }

    /// Writes the program, its documentation and its systemd units under `prefix`.
    /// `installed` is the prefix on the target machine, which the units refer to.
    fn stage(&self, root: &Path, bill: &str, prefix: &Path, installed: &str) -> anyhow::Result<()> {
        let program = prefix.join("bin/trireme");
        fs::create_dir_all(prefix.join("bin"))?;
        strip(&self.binary, &program, self.platform)?;
        let ask = |arguments: &[&str]| shell::output(self.platform.run(&program).args(arguments));
        for (shell, file) in [
            ("bash", "share/bash-completion/completions/trireme"),
            ("zsh", "share/zsh/vendor-completions/_trireme"),
            ("fish", "share/fish/vendor_completions.d/trireme.fish"),
        ] {
            write(&prefix.join(file), ask(&["completion", shell])?.as_bytes())?;
        }
        let pages = prefix.join("share/man/man1");
        ask(&["man", &pages.to_string_lossy()])?;
        for page in fs::read_dir(&pages)? {
            shell::output(
                Command::new("gzip")
                    .args(["--no-name", "--best"])
                    .arg(page?.path()),
            )?;
        }
        for part in ["server", "agent"] {
            let unit = ask(&["unit", part, "--program", &format!("{installed}/bin/trireme")])?;
            let file = format!("lib/systemd/system/trireme-{part}.service");
            write(&prefix.join(file), unit.as_bytes())?;
        }
        let documents = prefix.join("share/doc/trireme");
        copy_manual(root, &documents)?;
        notices::write(root, self.platform, &documents)?;
        write(
            &documents.join("bill-of-materials.cdx.json"),
            &fs::read(self.directory.join(bill))?,
        )?;
        copy_directory(&root.join("deploy/monitoring"), &documents.join("monitoring"))
    }

    fn debian(&self, root: &Path, bill: &str) -> anyhow::Result<String> {
        let stage = self.directory.join("debian");
        self.stage(root, bill, &stage.join("usr"), "/usr")?;
        let library = newest_symbol(&stage.join("usr/bin/trireme"))?;
        let size = kibibytes(&stage)?;
        let maintainer = maintainer(|variable| std::env::var(variable).ok());
        let control = format!(
            "Package: trireme\nVersion: {}\nArchitecture: {}\nMaintainer: {maintainer}\n\
             Installed-Size: {size}\nSection: admin\nPriority: optional\nDepends: libc6 (>= {library}), libgcc-s1, \
             libstdc++6, {DEPENDS}\nRecommends: {RECOMMENDS}\nDescription: {DESCRIPTION}\n",
            self.version, self.platform.debian
        );
        write(&stage.join("DEBIAN/control"), control.as_bytes())?;
        for script in SCRIPTS {
            let file = stage.join("DEBIAN").join(script);
            write(&file, &fs::read(root.join(PACKAGING).join(script))?)?;
            fs::set_permissions(&file, fs::Permissions::from_mode(0o755))?;
        }
        readable_by_all(&stage)?;
        let name = format!("trireme_{}_{}.deb", self.version, self.platform.debian);
        let mut build = Command::new("dpkg-deb");
        build.args(["--root-owner-group", "-Zzstd", "-z9", "--build"]);
        build.arg(&stage).arg(self.directory.join(&name));
        shell::run(build.env("SOURCE_DATE_EPOCH", &self.time))?;
        disk::remove_tree(&stage)?;
        Ok(name)
    }

    fn archive(&self, root: &Path, bill: &str) -> anyhow::Result<String> {
        let name = self.name();
        self.stage(root, bill, &self.directory.join(&name), "/usr/local")?;
        compress(&self.directory, &name, &self.time)
    }

    /// Writes the script that installs this archive.
    /// The script contains the archive's checksum and rejects any other file.
    fn installer(&self, root: &Path, archive: &str) -> anyhow::Result<String> {
        let sum = shell::output(Command::new("sha256sum").arg(self.directory.join(archive)))?;
        let sum = sum.split_whitespace().next().context("sha256sum prints a sum")?;
        let template = fs::read_to_string(root.join(PACKAGING).join("install.sh"))?;
        let script = fill(
            &template,
            &[
                ("VERSION", &self.version),
                ("MACHINE", self.platform.machine),
                ("FILE", archive),
                ("SHA256", sum),
            ],
        );
        fs::write(self.directory.join("install.sh"), script)?;
        Ok("install.sh".to_owned())
    }
}

/// Replaces each `@NAME@` in the template with its value.
fn fill(template: &str, values: &[(&str, &str)]) -> String {
    values.iter().fold(template.to_owned(), |text, (name, value)| {
        text.replace(&format!("@{name}@"), value)
    })
}

fn write(path: &Path, content: &[u8]) -> anyhow::Result<()> {
    let directory = path.parent().context("a file is in a folder")?;
    fs::create_dir_all(directory)
        .and_then(|()| fs::write(path, content))
        .with_context(|| format!("writing {}", path.display()))
}

/// Copies `docs` and the manual's other chapters. They keep their paths, so that links between them work.
fn copy_manual(root: &Path, to: &Path) -> anyhow::Result<()> {
    for chapter in manual::chapters(root)? {
        write(&to.join(&chapter), &fs::read(root.join(&chapter))?)?;
    }
    copy_directory(&root.join("docs"), &to.join("docs"))
}

fn copy_directory(from: &Path, to: &Path) -> anyhow::Result<()> {
    for entry in fs::read_dir(from).with_context(|| format!("reading {}", from.display()))? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_directory(&entry.path(), &target)?;
        } else {
            write(&target, &fs::read(entry.path())?)?;
        }
    }
    Ok(())
}

/// Makes all files world-readable, regardless of the builder's umask.
fn readable_by_all(directory: &Path) -> anyhow::Result<()> {
    shell::run(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(directory))
}

/// Returns the installed size as dpkg counts it, independent of the file system: each file is rounded up to
/// whole KiB, and each directory counts as one.
fn kibibytes(directory: &Path) -> anyhow::Result<u64> {
    let mut sum = 1;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        sum += if entry.file_type()?.is_dir() {
            kibibytes(&entry.path())?
        } else {
            entry.metadata()?.len().div_ceil(1024)
        };
    }
    Ok(sum)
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

/// Returns the newest glibc symbol version that the program uses, which is the oldest glibc that
/// it runs with.
fn newest_symbol(program: &Path) -> anyhow::Result<String> {
    let symbols = shell::output(
        Command::new("readelf")
            .args(["--wide", "--version-info"])
            .arg(program),
    )?;
    newest_version(&symbols).context("the program uses the C library")
}

fn newest_version(symbols: &str) -> Option<String> {
    let versions = symbols.split("GLIBC_").skip(1).filter_map(|rest| {
        let version = rest.split(|c: char| !c.is_ascii_digit() && c != '.').next()?;
        let numbers: Result<Vec<u32>, _> = version.split('.').map(str::parse).collect();
        Some((numbers.ok()?, version))
    });
    versions.max().map(|(_, version)| version.to_owned())
}

#[cfg(test)]
mod tests {
    use super::{
        PACKAGING, copy_manual, fill, kibibytes, maintainer, newest_version, parse, readable_by_all,
    };
    use crate::platform::Platform;
    use std::os::unix::fs::PermissionsExt as _;
    use std::path::{Path, PathBuf};
    use std::process::{Command, Output};
    use tempfile::TempDir;

    #[test]
    fn the_packaged_manual_has_the_chapters_outside_of_docs() {
        let xtask = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").expect("set by cargo"));
        let directory = tempfile::tempdir().expect("a folder");
        copy_manual(&xtask.join(".."), directory.path()).expect("copied");
        for file in ["README.md", "RELEASING.md", "deploy/README.md", "docs/SUMMARY.md"] {
            assert!(directory.path().join(file).is_file(), "{file}");
        }
    }

    #[test]
    fn options_choose_the_build_and_the_machine() {
        let native = Platform::native().expect("known");
        assert_eq!(parse(&[]).expect("valid"), (true, native));
        let arm = "aarch64-unknown-linux-gnu";
        assert_eq!(
            parse(&["--target", arm, "--debug"]).expect("valid"),
            (false, Platform::of_target(arm).expect("known"))
        );
        for (options, reason) in [
            (&["--target"][..], "needs a value"),
            (&["--target", "arm"], "`arm`"),
            (&["--fast"], "`--fast`"),
        ] {
            let error = parse(options).expect_err("invalid").to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn the_maintainer_has_an_address_only_if_the_builder_gives_one() {
        assert_eq!(maintainer(|_| None), "Trireme maintainers");
        assert_eq!(maintainer(|_| Some(String::new())), "Trireme maintainers");
        assert_eq!(maintainer(|name| Some(name.to_owned())), "DEBFULLNAME <DEBEMAIL>");
    }

    #[test]
    fn versions_are_compared_by_number() {
        let symbols = "Name: GLIBC_2.4  Flags\n Name: GLIBC_2.34 x\n GLIBC_2.9 GLIBC_PRIVATE";
        assert_eq!(newest_version(symbols).as_deref(), Some("2.34"));
    }

    #[test]
    fn a_package_does_not_depend_on_the_builders_umask_or_file_system() {
        let directory = tempfile::tempdir().expect("a folder");
        let inside = directory.path().join("usr/bin");
        std::fs::create_dir_all(&inside).expect("made");
        let program = inside.join("program");
        let text = inside.join("text");
        for (file, mode) in [(&program, 0o700), (&text, 0o600)] {
            std::fs::write(file, [0; 1025]).expect("written");
            std::fs::set_permissions(file, std::fs::Permissions::from_mode(mode)).expect("changed");
        }
        readable_by_all(directory.path()).expect("changed");
        let mode = |path: &Path| std::fs::metadata(path).expect("there").permissions().mode() & 0o777;
        assert_eq!(
            (mode(&inside), mode(&program), mode(&text)),
            (0o755, 0o755, 0o644)
        );
        assert_eq!(kibibytes(directory.path()).expect("counted"), 3 + 2 + 2);
    }

    /// The real install script, with an archive whose program only prints its version.
    struct Installer(TempDir);

    impl Installer {
        /// `machine` is the architecture that the archive is for.
        fn new(machine: &str) -> Self {
            let directory = tempfile::tempdir().expect("a folder");
            let path = directory.path();
            let run = |program: &str, arguments: &[&str]| {
                let output = Command::new(program).args(arguments).current_dir(path).output();
                let output = output.expect(program);
                assert!(output.status.success(), "{program}: {output:?}");
                String::from_utf8(output.stdout).expect("text")
            };
            std::fs::create_dir_all(path.join("t/bin")).expect("made");
            std::fs::write(path.join("t/bin/trireme"), "#!/bin/sh\necho trireme 1\n").expect("written");
            run("chmod", &["+x", "t/bin/trireme"]);
            run("tar", &["--create", "--gzip", "--file", "t.tar.gz", "t"]);
            let sum = run("sha256sum", &["t.tar.gz"]);
            let template = Path::new(&std::env::var_os("CARGO_MANIFEST_DIR").expect("set by cargo"))
                .join("..")
                .join(PACKAGING);
            let template = std::fs::read_to_string(template.join("install.sh")).expect("the script");
            let values = [
                ("VERSION", "1"),
                ("MACHINE", machine),
                ("FILE", "t.tar.gz"),
                ("SHA256", sum.split(' ').next().expect("a sum")),
            ];
            std::fs::write(path.join("install.sh"), fill(&template, &values)).expect("written");
            Self(directory)
        }

        fn prefix(&self) -> PathBuf {
            self.0.path().join("new/prefix")
        }

        fn run(&self, change: impl FnOnce(&mut Command)) -> Output {
            let mut script = Command::new("/bin/sh");
            script.arg(self.0.path().join("install.sh"));
            script.env("PREFIX", self.prefix());
            change(&mut script);
            script.output().expect("sh")
        }

        /// Asserts that the script installs nothing, and fails with an error that contains `reason`.
        fn refuses(&self, reason: &str, change: impl FnOnce(&mut Command)) {
            let output = self.run(change);
            let said = String::from_utf8_lossy(&output.stderr);
            assert!(!output.status.success() && said.contains(reason), "{output:?}");
            assert!(!self.prefix().join("bin/trireme").exists());
        }
    }

    #[test]
    fn the_installer_installs_the_archive_that_it_was_made_for() {
        let installer = Installer::new(std::env::consts::ARCH);
        let output = installer.run(|_| {});
        assert!(output.status.success(), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stdout).contains("trireme 1"));
        assert!(installer.prefix().join("bin/trireme").exists());
    }

    #[test]
    fn the_installer_advises_no_package_whose_program_is_there() {
        let installer = Installer::new(std::env::consts::ARCH);
        let tools = installer.0.path().join("tools");
        std::fs::create_dir(&tools).expect("made");
        let real = "dirname uname gzip mktemp tar sha256sum mkdir cp rm"
            .split(' ')
            .map(|tool| (tool, tool));
        for (name, tool) in real.chain([("containerd", "true"), ("runc", "true")]) {
            std::os::unix::fs::symlink(crate::shell::find(tool).expect(tool), tools.join(name))
                .expect("linked");
        }
        let output = installer.run(|script| {
            script.env("PATH", &tools);
        });
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(said.contains("kubectl 1.32"), "{output:?}");
        for package in ["containerd", "runc", "kubernetes-client"] {
            assert!(!said.contains(package), "{said}");
        }
    }

    #[test]
    fn the_installer_refuses_another_archive() {
        let installer = Installer::new(std::env::consts::ARCH);
        let archive = installer.0.path().join("t.tar.gz");
        let mut bytes = std::fs::read(&archive).expect("there");
        *bytes.last_mut().expect("not empty") ^= 1;
        std::fs::write(&archive, bytes).expect("written");
        installer.refuses("checksum", |_| {});
        std::fs::remove_file(&archive).expect("there");
        installer.refuses("has no t.tar.gz", |_| {});
    }

    #[test]
    fn the_installer_names_what_keeps_it_from_installing() {
        let installer = Installer::new(std::env::consts::ARCH);
        installer.refuses("can't write to /proc/trireme", |script| {
            script.env("PREFIX", "/proc/trireme");
        });
        installer.refuses("isn't https", |script| {
            script.arg("http://127.0.0.1/");
        });
        let tools = installer.0.path().join("tools");
        std::fs::create_dir(&tools).expect("made");
        for tool in ["dirname", "uname", "gzip", "mktemp", "tar"] {
            let found = crate::shell::find(tool).expect(tool);
            std::os::unix::fs::symlink(found, tools.join(tool)).expect("linked");
        }
        installer.refuses("sha256sum is not installed", |script| {
            script.env("PATH", &tools);
        });
        Installer::new("s390x").refuses("is for s390x", |_| {});
    }
}
