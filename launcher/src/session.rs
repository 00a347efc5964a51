//! A command's stay in a container: starts it, runs the command there, and removes it if nothing needs it.

use crate::attendant::Attendant;
use crate::context::Context;
use crate::copies::{self, Copies};
use crate::needs::{Needs, Purpose};
use crate::outputs::{CommandLine, Role};
use crate::record::{self, Kind, Sandbox};
use crate::wire::{self, Contents, Job, Request};
use crate::{container, environment, sharing};
use anyhow::{Context as _, bail, ensure};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::os::fd::BorrowedFd;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

/// Standard input and output.
pub type Streams<'a> = [BorrowedFd<'a>; 2];

pub struct Session {
    sandbox: Sandbox,
    attendant: Attendant,
    presence: File,
    /// The home of the user who invoked sudo.
    sudo_home: Option<PathBuf>,
}

impl Session {
    /// Starts the cluster's container unless it runs. If there is no such cluster, creates one of the kind `new`.
    /// `version` selects the default image.
    ///
    /// # Errors
    /// When there is no such cluster, or the engine fails.
    pub fn begin(
        name: &str,
        new: Option<Kind>,
        needs: &Needs,
        version: &str,
        sudo_home: Option<PathBuf>,
    ) -> anyhow::Result<Self> {
        let _turn = record::take_turn()?;
        let (mut sandbox, is_new) = Sandbox::find_or_create(name, new)?;
        let opened = open(&mut sandbox, needs, version, sudo_home.as_deref());
        if opened.is_err() && is_new {
            // If the engine doesn't work, this fails too, and there is no volume.
            let _no_volume = container::remove(&sandbox);
            sandbox.forget()?;
        }
        Ok(Self {
            attendant: opened?,
            presence: sandbox.enter()?,
            sandbox,
            sudo_home,
        })
    }

    pub(crate) fn sandbox(&self) -> &Sandbox {
        &self.sandbox
    }

    /// Lets the container's `trireme` parse a command line. It needs the files `paths` for that.
    pub(crate) fn ask(&mut self, arguments: Vec<OsString>, paths: Vec<PathBuf>) -> anyhow::Result<Needs> {
        let mut given: Vec<String> = arguments
            .iter()
            .map(|word| word.to_string_lossy().into_owned())
            .collect();
        let needs = Needs {
            paths,
            ..Needs::default()
        };
        let (job, _) = self.prepare(arguments, &needs)?;
        let Some(mut told) = self.attendant.call::<Option<Needs>>(&Request::Ask(job))? else {
            return Ok(needs);
        };
        for path in &mut told.paths {
            if let Ok(own) = path.strip_prefix(&self.attendant.root) {
                *path = Path::new("/").join(own);
            }
        }
        // The container gets these files, so it must not choose them.
        let own = std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"TRIREME_"));
        given.extend(own.map(|(_, value)| value.to_string_lossy().into_owned()));
        // `mount` names its directory in a part of a word, and gets no copies.
        if self.sandbox.record.shared.is_empty()
            && told.purpose != Purpose::Mount
            && let Some(path) = told.unnamed(&given)
        {
            bail!(
                "the command needs {}; name it on the command line",
                path.display()
            );
        }
        Ok(told)
    }

    /// Runs `trireme` in the container, and returns its exit code. `next_signal` waits for a signal to pass on.
    ///
    /// # Errors
    /// When the container can't run the command, or its files can't be copied.
    pub async fn run(
        &mut self,
        arguments: Vec<OsString>,
        needs: &Needs,
        streams: Streams<'_>,
        mut next_signal: impl AsyncFnMut() -> i32,
    ) -> anyhow::Result<u8> {
        sharing::admit(&self.sandbox, needs, self.sudo_home.as_deref())?;
        let (job, copies) = self.prepare(arguments, needs)?;
        self.attendant.call::<()>(&Request::Prepare(job))?;
        let mut child = self.spawn(needs, streams)?;
        let status = loop {
            tokio::select! {
                status = child.wait() => break status.context("failed to wait for the engine")?,
                number = next_signal() => {
                    let _has_ended = wire::send(&mut self.attendant.input, &Request::Signal(number));
                }
            }
        };
        // The engine gets SIGPIPE if the reader of its output ends.
        let code = status.code().or(status.signal().map(|signal| 128 + signal));
        let code = code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1);
        let ended = self.attendant.call::<Option<u8>>(&Request::Collect)?;
        if let Some(own) = ended {
            copies.collect(&mut self.attendant.output, own)?;
        }
        // An engine that has lost its connection may exit with 0.
        ensure!(
            code != 0 || ended.is_some(),
            "the engine has ended before the command did"
        );
        Ok(ended.filter(|_| code == 0).unwrap_or(code))
    }

    /// Removes the container unless its cluster runs. Other sessions keep it, except after a deletion.
    ///
    /// # Errors
    /// When the engine fails.
    pub fn end(mut self, has_deleted: bool) -> anyhow::Result<()> {
        let _turn = record::take_turn()?;
        let is_last = self.presence.try_lock().is_ok();
        // The next session must not find this one's lock when it gets its turn.
        drop(self.presence);
        let contents = self.attendant.call::<Contents>(&Request::Describe);
        self.attendant.end();
        let sandbox = &self.sandbox;
        if !(is_last || has_deleted) || (contents.is_err() && !container::is_running(sandbox)?) {
            return Ok(());
        }
        let contents = contents?;
        if contents.is_running {
            Ok(())
        } else if contents.has_files {
            container::close(sandbox)
        } else {
            container::remove(sandbox)?;
            sandbox.forget()
        }
    }

    /// Sends the command's files, unless the container sees them.
    fn prepare(&mut self, arguments: Vec<OsString>, needs: &Needs) -> anyhow::Result<(Job, Copies)> {
        let sudo_home = self.sudo_home.as_deref();
        let variables = environment::variables(&self.sandbox, sudo_home);
        let mut copies = Copies::new(Context::new(&self.sandbox.name, self.sandbox.record.api_port));
        if !self.sandbox.record.shared.is_empty() {
            let job = Job {
                arguments,
                environment: variables.into_iter().collect(),
                directory: std::env::current_dir().unwrap_or_default(),
            };
            return Ok((job, copies));
        }
        let attendant = &mut self.attendant;
        let current = std::env::current_dir().context("failed to find the current directory")?;
        copies.watch(&current)?;
        attendant.call::<()>(&Request::Directory(current))?;
        // `/dev/null` stands for no setting.
        let is_setting = |path: &PathBuf| path.is_file() || !path.exists();
        for path in environment::changed_kubeconfigs(sudo_home)
            .into_iter()
            .filter(is_setting)
        {
            copies.expect(&path, Role::Kubeconfig)?;
        }
        let line = CommandLine::new(&arguments);
        ensure!(
            !line.creates_directory(),
            "this command creates a directory, which can't come back from the container; run it with `trireme` on Linux"
        );
        for (path, role) in line.outputs(environment::defaults()) {
            copies.expect(&path, role)?;
            if role == Role::Scenario && path.is_file() {
                copies::send(attendant, &path)?;
            }
        }
        for path in environment::kubeconfigs(sudo_home).into_iter().filter(is_setting) {
            copies.send_kubeconfig(attendant, &path)?;
        }
        if let Some(path) = environment::defaults().filter(is_setting) {
            copies::send(attendant, &path)?;
        }
        let mut paths: Vec<_> = needs.named().cloned().collect();
        // The store has a parser of its own, which tells no paths.
        let snapshot = line.operands_of("kvstore snapshot save").unwrap_or_default();
        paths.extend(snapshot.iter().map(PathBuf::from));
        for path in &paths {
            copies.watch(path)?;
            copies::send(attendant, path)?;
            // Other commands only write into directories.
            if line.operands_of("backup").is_some() && path.is_dir() {
                for file in record::entries(path)?.iter().filter(|file| file.is_file()) {
                    copies::send(attendant, file)?;
                }
            }
        }
        Ok((
            copies::job(&attendant.root, arguments, variables, &paths)?,
            copies,
        ))
    }

    fn spawn(&self, needs: &Needs, [input, output]: Streams<'_>) -> anyhow::Result<tokio::process::Child> {
        let takes_input = needs.takes_input();
        // A terminal joins both outputs, and takes no input from a pipe.
        let has_terminal =
            output.is_terminal() && io::stderr().is_terminal() && (!takes_input || input.is_terminal());
        let options = [
            takes_input.then_some("--interactive"),
            has_terminal.then_some("--tty"),
        ];
        let options: Vec<_> = options.into_iter().flatten().collect();
        let command = container::exec(&self.sandbox, &options, &["run", &self.attendant.id])?;
        let mut command = tokio::process::Command::from(command);
        command.stdout(output.try_clone_to_owned()?).stdin(Stdio::null());
        // Ctrl-C would end the engine's process, unless that has the terminal and passes the key on.
        if !(takes_input && has_terminal) {
            command.process_group(0);
        }
        if takes_input && input.is_terminal() && !has_terminal {
            // Only the foreground may read a terminal.
            let (reader, mut writer) = io::pipe()?;
            let mut terminal = File::from(input.try_clone_to_owned()?);
            std::thread::spawn(move || io::copy(&mut terminal, &mut writer));
            command.stdin(reader);
        } else if takes_input {
            command.stdin(input.try_clone_to_owned()?);
        }
        command.spawn().context("failed to start the engine")
    }
}

fn open(
    sandbox: &mut Sandbox,
    needs: &Needs,
    version: &str,
    sudo_home: Option<&Path>,
) -> anyhow::Result<Attendant> {
    let name = sandbox.name.clone();
    if container::is_running(sandbox)? {
        let removal = container::removal_command(sandbox)?;
        return Attendant::start(sandbox).with_context(|| {
            format!(
                "failed to enter the container of cluster `{name}` (`{removal}` ends it, and keeps its data)"
            )
        });
    }
    let image = container::choose_image(sandbox, version)?;
    sharing::plan(sandbox, &image, needs, sudo_home)?;
    let opened = container::start(sandbox, &image).and_then(|()| {
        Attendant::start(sandbox).with_context(|| {
            format!(
                "the image {image} must be of this release ({} names another one)",
                container::IMAGE
            )
        })
    });
    if opened.is_err() {
        let _none_is_left = container::close(sandbox);
    }
    opened.with_context(|| format!("failed to start the container of cluster `{name}`"))
}
