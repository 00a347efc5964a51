//! Builds `librocksdb.a` once, as a unity build, outside of any target directory.
//!
//! The crate `librocksdb-sys` would compile some 340 C++ files one by one, about 30 CPU minutes, again
//! for every profile and target directory. This module includes the files that the store needs from a few
//! generated ones, and optimises only those on its hot paths, or none for a quick build. The crate links the library through
//! `ROCKSDB_LIB_DIR`, which `.cargo/config.toml` points at the link `.build/rocksdb` that this module makes.
//!
//! - The library is cached by crate version, compiler, flags and levels.
//!   A change of any of them builds a new one, and clones share the cache.
//! - The library appears in the cache atomically: it is built in a temporary directory, which is
//!   then renamed.
//! - `CXX` names another compiler. Packages for another machine are built with a cross compiler.
//! - Sources and defines follow the crate's own `build.rs` and `rocksdb_lib_sources.txt`.

mod parts;

pub use parts::Build;

use crate::{paths, shell};
use anyhow::{Context as _, bail, ensure};
use serde_json::Value;
use std::collections::hash_map::DefaultHasher;
use std::fmt::Write as _;
use std::hash::{Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

/// How much one compiler process takes on.
struct Load {
    files: usize,
    /// The size of its heap at which GCC begins to collect garbage.
    heap_mib: usize,
    /// The memory that it then needs.
    peak_mib: usize,
}

/// Large parts parse the headers, and instantiate their templates, less often. That saves a third of the time.
const LARGE: Load = Load {
    files: 144,
    heap_mib: 1024,
    peak_mib: 3200,
};
/// For machines on which [`LARGE`] wouldn't fit.
const SMALL: Load = Load {
    files: 64,
    heap_mib: 128,
    peak_mib: 2048,
};

/// No flag names an instruction set. RocksDB would choose it at compile time, and die on a CPU without it.
/// The store has no use for its hardware CRC32C: blocks have XXH3 checksums, and its write-ahead log is off.
const FLAGS: &[&str] = &[
    // The linker can then drop each function that the store doesn't reach.
    "-ffunction-sections",
    "-fdata-sections",
    "-fPIE",
    "-fvisibility=hidden",
    "-std=c++20",
    "-w",
    "-include",
    "cstdint",
    "-DNDEBUG",
    // The store doesn't read these counters of each thread.
    "-DNPERF_CONTEXT",
    "-DNIOSTATS_CONTEXT",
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

/// Links `.build/rocksdb` to the library of quick builds, which is built first when there is none yet.
///
/// # Errors
/// When the sources can't be fetched or the compiler fails.
pub fn ensure(root: &Path) -> anyhow::Result<()> {
    ensure_for(root, Build::Quick)
}

/// Like [`ensure`], for either build.
pub fn ensure_for(root: &Path, kind: Build) -> anyhow::Result<()> {
    link(root, &library(root, None, kind)?)
}

/// Returns the directory that holds `librocksdb.a`, and builds the library if it is missing.
/// `compiler` defaults to `$CXX`, then to `g++`.
///
/// # Errors
/// When the sources can't be fetched or the compiler fails.
pub fn library(root: &Path, compiler: Option<String>, kind: Build) -> anyhow::Result<PathBuf> {
    let sources = Sources::locate(root)?;
    let compiler = compiler
        .or_else(|| std::env::var("CXX").ok())
        .unwrap_or_else(|| "g++".to_owned());
    let version = shell::output(Command::new(&compiler).args(["-dumpfullversion", "-dumpversion"]))
        .context("a C++ compiler is needed; `cargo xtask setup` installs it")?;
    let directory = shell::cache()?.join("rocksdb").join(format!(
        "{}-{compiler}{}-{:08x}",
        sources.version,
        version.trim(),
        fingerprint(kind),
    ));
    if directory.join("librocksdb.a").is_file() {
        println!("RocksDB {} is at {}", sources.version, directory.display());
    } else {
        build(&sources, &compiler, kind, &directory)?;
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

    /// Returns the names of the C++ source files, one on each line.
    fn list(&self) -> anyhow::Result<String> {
        let list = self.crate_directory.join("rocksdb_lib_sources.txt");
        std::fs::read_to_string(&list).with_context(|| format!("reading {}", list.display()))
    }

    fn path(&self, file: &str) -> PathBuf {
        match file {
            // The crate has its own copy, with the version filled in.
            "util/build_version.cc" => self.crate_directory.join("build_version.cc"),
            _ => self.crate_directory.join("rocksdb").join(file),
        }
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

fn fingerprint(kind: Build) -> u32 {
    let mut hasher = DefaultHasher::new();
    (FLAGS, parts::LEVELS, kind).hash(&mut hasher);
    // Half of the hash is enough, and eight hex digits keep the path readable.
    (hasher.finish() >> 32) as u32
}

fn build(sources: &Sources, compiler: &str, kind: Build, directory: &Path) -> anyhow::Result<()> {
    let start = Instant::now();
    let mut work = directory.as_os_str().to_owned();
    work.push(format!(".{}.partial", std::process::id()));
    let work = PathBuf::from(work);
    std::fs::create_dir_all(&work).with_context(|| format!("making {}", work.display()))?;
    let list = sources.list()?;
    let memory = available_mib();
    let load = if memory >= LARGE.peak_mib { LARGE } else { SMALL };
    let parts = parts::divide(
        &list.split_whitespace().collect::<Vec<_>>(),
        parts::LEVELS,
        kind,
        load.files,
    )?;
    println!(
        "building RocksDB {} once, in {} parts",
        sources.version,
        parts.len()
    );
    // Keep this out of `FLAGS`, which are part of the cache key: the location of the sources
    // doesn't affect the result.
    let neutral = paths::c_flag_of_libraries()?;
    let objects = work.join("objects");
    std::fs::create_dir_all(&objects)?;
    // Several parts have copies of the same inline function.
    // Linking them in order keeps the most optimised copy.
    let mut combine = Command::new(compiler);
    combine
        .current_dir(&objects)
        .args(["-r", "-nostdlib", "-o", "rocksdb.o"]);
    let mut jobs = Vec::new();
    for (number, part) in parts.iter().enumerate() {
        let mut text = String::new();
        for file in &part.files {
            writeln!(text, "#include \"{}\"", sources.path(file).display())?;
        }
        let source = format!("part{number}.cc");
        std::fs::write(objects.join(&source), text)?;
        let mut job = Command::new(compiler);
        job.current_dir(&objects)
            .args([part.optimisation, &neutral])
            .arg(format!("--param=ggc-min-heapsize={}", load.heap_mib << 10))
            .args(FLAGS);
        job.args(sources.includes()).args(["-c", &source]);
        jobs.push(job);
        combine.arg(format!("part{number}.o"));
    }
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    compile(jobs, (memory / load.peak_mib).clamp(1, cores))?;
    shell::run(&mut combine)?;
    shell::run(
        Command::new("ar")
            .current_dir(&objects)
            .args(["crs", "../librocksdb.a", "rocksdb.o"]),
    )?;
    disk::remove_tree(&objects)?;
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

fn available_mib() -> usize {
    let memory = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let kibibytes = memory.lines().find_map(|line| {
        line.strip_prefix("MemAvailable:")?
            .split_whitespace()
            .next()?
            .parse::<usize>()
            .ok()
    });
    kibibytes.unwrap_or(0) / 1024
}

/// Runs the compilers, and prints the progress.
fn compile(jobs: Vec<Command>, parallelism: usize) -> anyhow::Result<()> {
    let total = jobs.len();
    let done = AtomicUsize::new(0);
    let waiting = Mutex::new(jobs.into_iter());
    let next = || waiting.lock().ok()?.next();
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..parallelism)
            .map(|_| {
                scope.spawn(|| -> anyhow::Result<()> {
                    while let Some(mut job) = next() {
                        let status = job.status().context("starting the C++ compiler")?;
                        ensure!(status.success(), "failed to compile RocksDB: {status}");
                        println!(
                            "  compiled {} of {total}",
                            done.fetch_add(1, Ordering::Relaxed) + 1
                        );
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
