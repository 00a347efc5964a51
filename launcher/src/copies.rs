//! Gives a command copies of its files, and brings back what it has written.
//!
//! - The copies have the client's paths below a directory of their own, so relative paths work as typed.
//! - Only the outputs of the command line come back, and only if they are complete.
//! - A file that has changed on the client in the meantime stays as it is. A kubeconfig is merged.

use crate::attendant::Attendant;
use crate::context::Context;
use crate::directory::{self, Directory};
use crate::environment::{LOCATIONS, Variables};
use crate::outputs::Role;
use crate::wire::{self, Entry, Job, Request};
use anyhow::{Context as _, anyhow, ensure};
use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io::{self, BufRead, Read, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

/// A returned kubeconfig is read into memory.
const MAX_KUBECONFIG_BYTES: u64 = 32 << 20;

/// Tells whether a file has been written or replaced. `None` means that it doesn't exist.
type Stamp = Option<(u64, u64, i64, i64)>;

/// The files that may come back from a command. All paths are in their normal form.
pub struct Copies {
    context: Context,
    outputs: Vec<Output>,
    /// The paths at which the user would look for a file that doesn't come back.
    watched: Vec<PathBuf>,
}

struct Output {
    path: PathBuf,
    role: Role,
    directory: Directory,
    /// The file's name in `directory`, unless the command chooses that.
    name: Option<OsString>,
    stamp: Stamp,
}

impl Copies {
    pub fn new(context: Context) -> Self {
        Self {
            context,
            outputs: Vec::new(),
            watched: Vec::new(),
        }
    }

    /// Lets an output come back. Call this before the file is sent.
    pub fn expect(&mut self, path: &Path, role: Role) -> anyhow::Result<()> {
        let attempt = || {
            let (directory, name, stamp) = if role.is_directory() {
                (Directory::find(path)?, None, None)
            } else {
                let found = match path.metadata() {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => None,
                    found => Some(found?),
                };
                let (directory, name) = Directory::open_parent(path)?;
                (directory, Some(name), found.as_ref().map(stamp))
            };
            anyhow::Ok(Output {
                path: normal(path)?,
                role,
                directory,
                name,
                stamp,
            })
        };
        let output = attempt().with_context(|| format!("failed to examine {}", path.display()))?;
        self.outputs.push(output);
        Ok(())
    }

    /// Sends the cluster's own entries of a kubeconfig.
    pub fn send_kubeconfig(&self, attendant: &mut Attendant, path: &Path) -> anyhow::Result<()> {
        if !path.is_file() {
            return send(attendant, path);
        }
        let own = std::fs::read(path).with_context(|| format!("failed to read {}", path.display()))?;
        let (copy, path) = (self.context.extract(&own), normal(path)?);
        attendant.call::<()>(&Request::Directory(path.with_file_name("")))?;
        let (mode, bytes) = (0o600, copy.len() as u64);
        wire::send(&mut attendant.input, &Request::File(Entry { path, mode, bytes }))?;
        attendant.input.write_all(copy.as_bytes())?;
        wire::receive_reply(&mut attendant.output)
    }

    /// If the command writes another file than an output, that is an error at this path, and a warning below it.
    pub fn watch(&mut self, path: &Path) -> anyhow::Result<()> {
        self.watched.push(normal(path)?);
        Ok(())
    }

    /// Stores the outputs among the replies to [`Request::Collect`]. `code` is the command's exit code.
    pub fn collect(&self, replies: &mut impl BufRead, code: u8) -> anyhow::Result<()> {
        let mut outcome = Ok(());
        while let Some(entry) = wire::receive_reply::<Option<Entry>>(replies)? {
            let mut content = replies.by_ref().take(entry.bytes);
            let shown = entry.path.to_string_lossy().escape_debug().to_string();
            match self.outputs.iter().find(|output| output.is(&entry.path)) {
                Some(output) if output.is_complete(code) => {
                    let stored = self.store(output, &entry, &mut content);
                    outcome = outcome.and(stored.with_context(|| format!("failed to write {shown}")));
                }
                Some(_) => eprintln!("warning: {shown} isn't written, because the command has failed"),
                None if self.watched.contains(&entry.path) => {
                    outcome = outcome.and(Err(anyhow!(
                        "{shown} isn't written, because it isn't an output of the command"
                    )));
                }
                None if self.is_watched(&entry.path) => {
                    eprintln!("warning: {shown} isn't written, because it isn't an output of the command");
                }
                None => {}
            }
            io::copy(&mut content, &mut io::sink())?;
        }
        outcome
    }

    fn store(&self, output: &Output, entry: &Entry, content: &mut impl Read) -> anyhow::Result<()> {
        let name = output.name.as_deref().or(entry.path.file_name());
        let is_setting = matches!(output.role, Role::Kubeconfig | Role::Defaults);
        let slot = || output.directory.slot(name.context("it has no name")?, is_setting);
        if output.role == Role::Kubeconfig {
            ensure!(
                entry.bytes <= MAX_KUBECONFIG_BYTES,
                "the container's copy is too large"
            );
            let (mut returned, mut own) = (Vec::new(), Vec::new());
            wire::copy(entry, content, &mut returned)?;
            let slot = slot()?;
            if let Some(mut old) = slot.old.as_ref() {
                old.read_to_end(&mut own)?;
            }
            let own = yaml::decode(&own)?;
            let merged = self.context.merge(&own, &yaml::decode(&returned)?)?;
            if merged == own {
                return Ok(());
            }
            return slot.replace(0o600, |file| Ok(file.write_all(merged.as_bytes())?));
        }
        let slot = slot()?;
        let found = slot.old.as_ref().map(File::metadata).transpose()?;
        ensure!(
            output.role == Role::Pages || found.as_ref().map(stamp) == output.stamp,
            "it has changed while the command ran"
        );
        slot.replace(entry.mode, |file| wire::copy(entry, content, file))
    }

    /// Hidden files, such as kubectl's cache in the home, are the container's own.
    fn is_watched(&self, path: &Path) -> bool {
        let mut below = self
            .watched
            .iter()
            .filter_map(|above| path.strip_prefix(above).ok());
        below.any(|rest| !rest.iter().any(|part| part.as_bytes().starts_with(b".")))
    }
}

impl Output {
    fn is(&self, path: &Path) -> bool {
        match self.name {
            Some(_) => path == self.path,
            None => {
                path.parent() == Some(&self.path)
                    && path.file_name().is_some_and(|name| self.role.admits(name))
            }
        }
    }

    /// A command that fails may leave a part of its result. It replaces reports and settings atomically.
    fn is_complete(&self, code: u8) -> bool {
        code == 0 || !matches!(self.role, Role::Result | Role::Bundle | Role::Pages)
    }
}

/// Sends a file, or a directory without its entries. Of a missing file, it sends the directory.
pub fn send(attendant: &mut Attendant, path: &Path) -> anyhow::Result<()> {
    let key = normal(path)?;
    let mut attempt = || {
        if let Some(directory) = key.ancestors().find(|directory| directory.is_dir()) {
            attendant.call::<()>(&Request::Directory(directory.to_owned()))?;
        }
        if path.is_dir() || !path.try_exists()? {
            return Ok(());
        }
        let mut file = directory::open(path)?;
        let found = file.metadata()?;
        ensure!(found.is_file(), "it isn't a regular file");
        let entry = || Entry {
            path: key.clone(),
            mode: found.mode() & 0o777,
            bytes: found.len(),
        };
        wire::send(&mut attendant.input, &Request::File(entry()))?;
        // If the file shrinks, the attendant must still get all that it waits for.
        wire::copy(
            &entry(),
            &mut (&mut file).chain(io::repeat(0)),
            &mut attendant.input,
        )?;
        wire::receive_reply::<()>(&mut attendant.output)?;
        ensure!(file.metadata()?.len() == found.len(), "it is being written");
        Ok(())
    };
    attempt().with_context(|| format!("failed to copy {} into the container", path.display()))
}

/// Returns the job that uses the copies below `root`, in place of the absolute ones among `paths`.
pub fn job(
    root: &Path,
    mut arguments: Vec<OsString>,
    mut variables: Variables,
    paths: &[PathBuf],
) -> anyhow::Result<Job> {
    let copy = |path: &Path| {
        let mut copy = root.as_os_str().to_owned();
        copy.push(path);
        copy
    };
    let absolute: Vec<_> = paths.iter().filter(|path| path.is_absolute()).collect();
    for path in &absolute {
        // Only the first use is on this machine: `cp /a /a` copies to a node.
        arguments.iter_mut().find_map(|argument| {
            let flag = argument.as_bytes().strip_suffix(path.as_os_str().as_bytes())?;
            let is_flag = flag.starts_with(b"-") && !flag.contains(&b'/');
            let mut changed = OsStr::from_bytes(flag).to_owned();
            changed.push(copy(path));
            (flag.is_empty() || is_flag).then(|| *argument = changed)
        });
    }
    for (name, value) in &mut variables {
        if LOCATIONS.iter().any(|known| name == known)
            || absolute.iter().any(|path| *value == path.as_os_str())
        {
            let parts = std::env::split_paths(value);
            *value = std::env::join_paths(parts.map(|part| {
                if part.is_absolute() {
                    copy(&part)
                } else {
                    part.into()
                }
            }))?;
        }
    }
    Ok(Job {
        arguments,
        environment: variables.into_iter().collect(),
        directory: copy(&std::env::current_dir()?).into(),
    })
}

fn stamp(found: &Metadata) -> (u64, u64, i64, i64) {
    (found.ino(), found.len(), found.mtime(), found.mtime_nsec())
}

/// Returns the absolute path without `..`, as it resolves among the copies.
fn normal(path: &Path) -> anyhow::Result<PathBuf> {
    let mut normal = PathBuf::new();
    for part in std::path::absolute(path)?.components() {
        match part {
            Component::ParentDir => ensure!(normal.pop(), "{} leads above the root", path.display()),
            part => normal.push(part),
        }
    }
    Ok(normal)
}

#[cfg(test)]
mod tests {
    use super::{Context, Copies, Entry, OsString, Path, PathBuf, Role, Variables, job, normal, wire};
    use std::fs;

    #[test]
    fn only_the_named_absolute_paths_lead_to_copies() {
        for (typed, paths, changed) in [
            ("cp /a /a", "/a", "cp /r/a /a"),
            ("cp node:/a /a", "/a", "cp node:/a /r/a"),
            (
                "up --restore=/b/a --key-file /a",
                "/a /b/a",
                "up --restore=/r/b/a --key-file /r/a",
            ),
            ("apply -f/a", "/a", "apply -f/r/a"),
            ("backup save a", "a", "backup save a"),
        ] {
            let words = |line: &str| line.split(' ').map(OsString::from).collect::<Vec<_>>();
            let paths: Vec<_> = paths.split(' ').map(PathBuf::from).collect();
            let job = job(Path::new("/r"), words(typed), Variables::new(), &paths).unwrap();
            assert_eq!(job.arguments, words(changed));
        }
    }

    #[test]
    fn a_path_above_the_root_has_no_copy() {
        assert!(normal(Path::new("/a/../../b")).is_err());
    }

    /// Returns the replies of an attendant whose command has written "new" to these files.
    fn replies(paths: &[PathBuf]) -> Vec<u8> {
        let mut replies = Vec::new();
        for path in paths.iter().cloned() {
            let (mode, bytes) = (0o644, 3);
            wire::reply(&mut replies, Ok(Some(Entry { path, mode, bytes }))).unwrap();
            replies.extend(b"new");
        }
        wire::reply(&mut replies, Ok(None::<Entry>)).unwrap();
        replies
    }

    #[test]
    fn only_complete_outputs_come_back() {
        const BUNDLE: &str = "trireme-debug-1.tar.gz";
        let names = [
            "r/junit.xml",
            "saved",
            BUNDLE,
            "Makefile",
            "r/other",
            "r/../other",
            "saved/below",
        ];
        for (code, expected) in [(0, &["r", "saved", BUNDLE][..]), (1, &["r"])] {
            let directory = tempfile::tempdir().unwrap();
            let path = |name: &str| directory.path().join(name);
            let mut copies = Copies::new(Context::new("a", 1));
            for (name, role) in [
                ("r/junit.xml", Role::Report),
                ("saved", Role::Result),
                (".", Role::Bundle),
            ] {
                copies.expect(&path(name), role).unwrap();
            }
            copies.collect(&mut &replies(&names.map(path))[..], code).unwrap();
            let listed = |name| crate::record::entries(&path(name)).unwrap();
            assert_eq!(listed(""), expected.iter().copied().map(path).collect::<Vec<_>>());
            assert_eq!(listed("r"), [path("r/junit.xml")]);
        }
    }

    #[test]
    fn a_file_stays_if_its_replacement_is_cut_short_or_it_has_changed() {
        let directory = tempfile::tempdir().unwrap();
        let files = [directory.path().join("saved")];
        let [file] = &files;
        fs::write(file, "old").unwrap();
        let mut copies = Copies::new(Context::new("a", 1));
        copies.expect(file, Role::Result).unwrap();
        let whole = replies(&files);
        let cut = whole.iter().position(|byte| *byte == b'\n').unwrap() + 3;
        assert!(copies.collect(&mut &whole[..cut], 0).is_err());
        assert_eq!(fs::read(file).unwrap(), b"old");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
        fs::write(file, "meanwhile").unwrap();
        assert!(copies.collect(&mut &whole[..], 0).is_err());
        assert_eq!(fs::read(file).unwrap(), b"meanwhile");
    }
}
