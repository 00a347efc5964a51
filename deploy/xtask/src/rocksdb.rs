//! Builds `librocksdb.a` once, as a unity build, outside of any target directory.
//!
//! The crate `librocksdb-sys` would compile some 340 C++ files one by one, about 30 CPU minutes, again
//! for every profile and target directory. The same sources, included from eight generated files (a unity
//! build), take about seven. The crate then links the library through `ROCKSDB_LIB_DIR`, which
//! `.cargo/config.toml` points at the link `.build/rocksdb` that this module makes.
//!
//! - The library is cached by crate version, compiler version and flags. A change of any of them builds a new one, and
//!   clones share the cache.
//! - The library appears in the cache atomically: it is built in a temporary directory, which is then renamed.
//! - `CXX` names another compiler. Packages for another machine are built with a cross compiler.
//! - Sources and defines follow the crate's own `build.rs` and `rocksdb_lib_sources.txt`.

use crate::{paths, shell};
use anyhow::{Context as _, bail, ensure};
use serde_json::Value;
use std::collections::hash_map::DefaultHasher;
use std::fmt::Write as _;
use std::hash::{Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::Instant;

/// The number of generated source files. More files can use more cores; fewer files parse the headers less often.
const PARTS: usize = 8;
/// The number of concurrent compiler processes. Each needs up to 1 GiB of memory.
const PARALLEL: usize = 2;

const FLAGS: &[&str] = &[
    "-O2",
    "-fPIC",
    "-std=c++20",
    "-w",
    "-include",
    "cstdint",
    "-DNDEBUG",
    "-DHAVE_ALIGNED_NEW",
    "-DHAVE_UINT128_EXTENSION",
    "-DLZ4=1",
    "-DOS_LINUX",
    "-DROCKSDB_PLATFORM_POSIX",
    "-DROCKSDB_LIB_IO_POSIX",
    "-DROCKSDB_SCHED_GETCPU_PRESENT",
    "-DROCKSDB_AUXV_GETAUXVAL_PRESENT",
    "-DROCKSDB_FALLOCATE_PRESENT",
    "-DROCKSDB_RANGESYNC_PRESENT",
];
/// Enables hardware CRC32C and carry-less multiplication, which every x86-64 server has had since 2010.
const FLAGS_X86_64: &[&str] = &["-msse4.2", "-mpclmul"];

/// Links `.build/rocksdb` to the library for this machine, which is built first when there is none yet.
///
/// # Errors
/// When the sources can't be fetched or the compiler fails.
pub fn ensure(root: &Path) -> anyhow::Result<()> {
    link(root, &library(root, None)?)
}

/// Returns the directory that holds `librocksdb.a`, and builds the library if it is missing. `compiler` defaults to
/// `$CXX`, then to `g++`.
///
/// # Errors
/// When the sources can't be fetched or the compiler fails.
pub fn library(root: &Path, compiler: Option<String>) -> anyhow::Result<PathBuf> {
    let sources = Sources::locate(root)?;
    let compiler = compiler
        .or_else(|| std::env::var("CXX").ok())
        .unwrap_or_else(|| "g++".to_owned());
    let version = shell::output(Command::new(&compiler).args(["-dumpfullversion", "-dumpversion"]))
        .context("a C++ compiler is needed; `cargo xtask setup` installs it")?;
    let machine = shell::output(Command::new(&compiler).arg("-dumpmachine"))?;
    let flags = flags(&machine);
    let directory = shell::cache()?.join("rocksdb").join(format!(
        "{}-{compiler}{}-{:08x}",
        sources.version,
        version.trim(),
        fingerprint(&flags),
    ));
    if directory.join("librocksdb.a").is_file() {
        println!("RocksDB {} is at {}", sources.version, directory.display());
    } else {
        build(&sources, &compiler, &flags, &directory)?;
    }
    Ok(directory)
}

/// Where cargo unpacked the C++ sources.
struct Sources {
    version: String,
    crate_directory: PathBuf,
    lz4: PathBuf,
}

impl Sources {
    fn locate(root: &Path) -> anyhow::Result<Self> {
        // Filter by platform, so that cargo fetches nothing for platforms that we don't build for.
        let platform = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
        let text = shell::output(shell::cargo(root).args([
            "metadata",
            "--format-version",
            "1",
            "--locked",
            "--filter-platform",
            &platform,
        ]))?;
        let metadata: Value = serde_json::from_str(&text)?;
        let rocksdb = package(&metadata, "librocksdb-sys")?;
        let lz4 = package(&metadata, "lz4-sys")?;
        Ok(Self {
            version: rocksdb.0,
            crate_directory: rocksdb.1,
            lz4: lz4.1.join("liblz4/lib"),
        })
    }

    /// Returns the absolute paths of the C++ source files.
    fn files(&self) -> anyhow::Result<Vec<PathBuf>> {
        let list = self.crate_directory.join("rocksdb_lib_sources.txt");
        let text = std::fs::read_to_string(&list).with_context(|| format!("reading {}", list.display()))?;
        let mut files: Vec<PathBuf> = text
            .split_whitespace()
            // The crate has its own `build_version.cc`, with the version filled in.
            .filter(|file| *file != "util/build_version.cc")
            .map(|file| self.crate_directory.join("rocksdb").join(file))
            .collect();
        ensure!(!files.is_empty(), "{} names no file", list.display());
        files.push(self.crate_directory.join("build_version.cc"));
        Ok(files)
    }

    fn includes(&self) -> Vec<String> {
        [
            self.crate_directory.join("rocksdb/include"),
            self.crate_directory.join("rocksdb"),
            self.crate_directory.clone(),
            self.lz4.clone(),
        ]
        .iter()
        .map(|directory| format!("-I{}", directory.display()))
        .collect()
    }
}

/// Returns the version and the directory of a locked package.
fn package(metadata: &Value, name: &str) -> anyhow::Result<(String, PathBuf)> {
    let found = metadata["packages"]
        .as_array()
        .into_iter()
        .flatten()
        .find(|package| package["name"] == name)
        .with_context(|| format!("{name} is not among the dependencies"))?;
    let version = found["version"].as_str().context("a package has a version")?;
    let manifest = found["manifest_path"]
        .as_str()
        .context("a package has a manifest")?;
    let directory = Path::new(manifest)
        .parent()
        .context("a manifest is in a folder")?;
    Ok((version.to_owned(), directory.to_owned()))
}

/// Returns the compiler flags for `machine`, which is the output of the compiler's `-dumpmachine`.
fn flags(machine: &str) -> Vec<&'static str> {
    let mut flags = FLAGS.to_vec();
    if machine.starts_with("x86_64") {
        flags.extend(FLAGS_X86_64);
    }
    flags
}

fn fingerprint(flags: &[&str]) -> u32 {
    let mut hasher = DefaultHasher::new();
    flags.hash(&mut hasher);
    // Half of the hash is enough, and eight hex digits keep the path readable.
    (hasher.finish() >> 32) as u32
}

fn build(sources: &Sources, compiler: &str, flags: &[&str], directory: &Path) -> anyhow::Result<()> {
    let start = Instant::now();
    let mut work = directory.as_os_str().to_owned();
    work.push(format!(".{}.partial", std::process::id()));
    let work = PathBuf::from(work);
    std::fs::create_dir_all(&work).with_context(|| format!("making {}", work.display()))?;
    let files = sources.files()?;
    println!(
        "building RocksDB {} once: {} sources in {PARTS} parts, {PARALLEL} at a time (some minutes)",
        sources.version,
        files.len()
    );
    let mut jobs = Vec::new();
    for (number, part) in files.chunks(files.len().div_ceil(PARTS)).enumerate() {
        let mut text = String::new();
        for file in part {
            writeln!(text, "#include \"{}\"", file.display())?;
        }
        let source = work.join(format!("part{number}.cc"));
        std::fs::write(&source, text)?;
        jobs.push(source);
    }
    // Keep this out of `flags`, which are part of the cache key: the location of the sources doesn't affect the result.
    let neutral = paths::c_flag_of_libraries()?;
    let objects: Vec<PathBuf> = jobs.iter().map(|source| source.with_extension("o")).collect();
    compile(&jobs, |source| {
        let mut command = Command::new(compiler);
        command
            .args(flags)
            .arg(&neutral)
            .args(sources.includes())
            .arg("-c")
            .arg(source)
            .arg("-o")
            .arg(source.with_extension("o"));
        command
    })?;
    shell::run(
        Command::new("ar")
            .arg("crs")
            .arg(work.join("librocksdb.a"))
            .args(&objects),
    )?;
    for leftover in jobs.iter().chain(&objects) {
        std::fs::remove_file(leftover)?;
    }
    match std::fs::rename(&work, directory) {
        Ok(()) => {}
        // Another clone built the same library meanwhile.
        Err(_) if directory.join("librocksdb.a").is_file() => disk::remove_tree(&work)?,
        Err(error) => return Err(error).with_context(|| format!("moving it to {}", directory.display())),
    }
    println!(
        "RocksDB built in {} at {}",
        shell::seconds(start.elapsed()),
        directory.display()
    );
    Ok(())
}

/// Compiles all sources, [`PARALLEL`] at a time. Returns an error if any of them fails to compile.
fn compile(sources: &[PathBuf], command: impl Fn(&Path) -> Command + Sync) -> anyhow::Result<()> {
    let waiting = Mutex::new(sources.iter().rev().collect::<Vec<_>>());
    let next = || waiting.lock().map(|mut list| list.pop()).unwrap_or_default();
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..PARALLEL)
            .map(|_| {
                scope.spawn(|| -> anyhow::Result<()> {
                    while let Some(source) = next() {
                        let start = Instant::now();
                        let status = command(source).status().context("starting the C++ compiler")?;
                        if !status.success() {
                            bail!("compiling {} failed: {status}", source.display());
                        }
                        println!("  {} in {}", source.display(), shell::seconds(start.elapsed()));
                    }
                    Ok(())
                })
            })
            .collect();
        for worker in workers {
            match worker.join() {
                Ok(result) => result?,
                Err(_) => bail!("a compile thread panicked"),
            }
        }
        Ok(())
    })
}

/// Points `.build/rocksdb` at `folder`.
fn link(root: &Path, directory: &Path) -> anyhow::Result<()> {
    let link = root.join(".build/rocksdb");
    if std::fs::read_link(&link).is_ok_and(|target| target == directory) {
        return Ok(());
    }
    std::fs::create_dir_all(root.join(".build"))?;
    if link.symlink_metadata().is_ok() {
        std::fs::remove_file(&link).with_context(|| format!("replacing {}", link.display()))?;
    }
    std::os::unix::fs::symlink(directory, &link).with_context(|| format!("making {}", link.display()))
}
