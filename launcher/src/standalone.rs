//! The commands of `trireme` on a machine that has only the launcher. Nearly all of them run in the container.

use crate::context::{self, DEFAULT_PROFILE};
use crate::engine::Engine;
use crate::needs::{Needs, Purpose};
use crate::record::{Kind, Sandbox};
use crate::session::Session;
use crate::{container, forwarder, helper, relay};
use anyhow::{Context as _, anyhow, bail, ensure};
use std::ffi::OsString;
use std::io::{self, Read as _};
use std::net::SocketAddrV4;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;
use tokio::signal::unix::{SignalKind, signal};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const USAGE: &str = "This program runs the commands of `trireme` in a container. `up` creates a cluster with Docker, and \
                     `up --driver podman` with Podman. Then `help` lists all commands.";

/// Runs a command line, and returns its exit code.
///
/// # Errors
/// When there is no such cluster, or the engine fails.
pub fn run(mut arguments: Vec<OsString>) -> anyhow::Result<u8> {
    let mut words: Vec<_> = arguments
        .iter()
        .map(|word| word.to_string_lossy().into_owned())
        .collect();
    if words.iter().take(2).eq(container::HELPER) {
        return helper::run(&words[2..]).map(|()| 0);
    }
    let name = option(&words, &["-p", "--profile"]).or_else(|| std::env::var("TRIREME_PROFILE").ok());
    let name = name.unwrap_or_else(|| DEFAULT_PROFILE.to_owned());
    let at = profile_length(&words);
    let command = words.get(at).cloned().unwrap_or_default();
    let existing = Sandbox::find(&name)?.map(|sandbox| sandbox.record.kind);
    let new = match command.as_str() {
        "up" | "start" => Some(kind(&name, option(&words, &["--driver"]), existing)?),
        "" | "help" | "-h" | "--help" | "version" | "-V" | "--version" if existing.is_none() => {
            println!("trireme-launcher {VERSION}\n\n{USAGE}");
            return Ok(0);
        }
        "delete" if existing.is_none() => {
            println!("there is no cluster `{name}`");
            return Ok(0);
        }
        _ if existing.is_none() => bail!("no cluster `{name}`; `up` creates it"),
        "kubectl" => {
            let own = at + 1 + profile_length(&words.split_off(at + 1));
            return kubectl(&name, &arguments.split_off(own.min(arguments.len())));
        }
        _ => None,
    };
    // The parser itself opens the files of these flags.
    let parsed = ["--config", "--cni"].map(|flag| option(&words, &[flag]).map(PathBuf::from));
    let parsed: Vec<_> = parsed
        .into_iter()
        .flatten()
        .filter(|file| file.is_file())
        .collect();
    let mut session = Session::begin(&name, new, &Needs::default(), VERSION, None)?;
    let code = session.ask(arguments.clone(), parsed).and_then(|needs| {
        ensure!(
            needs.purpose != Purpose::BuildImage,
            "build the image with your engine, and pass the output of its `save` to `image load -`"
        );
        if needs.purpose == Purpose::ShowService {
            show_service(&mut session, arguments, &needs)
        } else {
            run_inside(&mut session, arguments, &needs, io::stdout().as_fd())
        }
    });
    session.end(command == "delete")?;
    code
}

fn run_inside(
    session: &mut Session,
    arguments: Vec<OsString>,
    needs: &Needs,
    output: BorrowedFd<'_>,
) -> anyhow::Result<u8> {
    relay::runtime()?.block_on(async {
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        let next_signal = async || {
            let kind = tokio::select! {
                _ = interrupt.recv() => SignalKind::interrupt(),
                _ = terminate.recv() => SignalKind::terminate(),
            };
            kind.as_raw_value()
        };
        session
            .run(arguments, needs, [io::stdin().as_fd(), output], next_signal)
            .await
    })
}

/// Runs `trireme service`, and replaces the address in each URL by a forwarded port.
fn show_service(session: &mut Session, arguments: Vec<OsString>, needs: &Needs) -> anyhow::Result<u8> {
    const SCHEME: &str = "http://";
    let (mut reader, writer) = io::pipe()?;
    let reading = std::thread::spawn(move || {
        let mut text = String::new();
        reader.read_to_string(&mut text).map(|_| text)
    });
    let code = run_inside(session, arguments, needs, writer.as_fd())?;
    drop(writer);
    let text = reading.join().map_err(|_| anyhow!("failed to read the URLs"))??;
    let mut parts = text.split(SCHEME);
    let mut shown = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let rest = part.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.' || c == ':');
        shown += &match part[..part.len() - rest.len()].parse::<SocketAddrV4>() {
            Ok(target) => format!("{SCHEME}{}{rest}", forwarder::expose(session.sandbox(), target)?),
            Err(_) => format!("{SCHEME}{part}"),
        };
    }
    print!("{shown}");
    Ok(code)
}

fn kubectl(name: &str, arguments: &[OsString]) -> anyhow::Result<u8> {
    let arguments = arguments.strip_prefix(&["--".into()]).unwrap_or(arguments);
    let error = Command::new("kubectl")
        .args(["--context", &context::name(name)])
        .args(arguments)
        .exec();
    Err(error).context("failed to start kubectl")
}

fn kind(name: &str, driver: Option<String>, existing: Option<Kind>) -> anyhow::Result<Kind> {
    let asked = match driver.as_deref() {
        None => existing.unwrap_or(Kind::Container(Engine::Docker)),
        Some("docker") => Kind::Container(Engine::Docker),
        Some("podman") => Kind::Container(Engine::Podman),
        Some(other) => bail!("--driver={other} needs `trireme` on Linux; use docker or podman"),
    };
    match existing {
        Some(kind) if kind != asked => bail!("cluster `{name}` exists, with --driver={}", kind.driver()),
        _ => Ok(asked),
    }
}

/// Returns the value of a flag. The words after `--`, and those for kubectl, belong to other programs.
fn option(words: &[String], flags: &[&str]) -> Option<String> {
    let at = profile_length(words);
    let end = match words.get(at).map(String::as_str) {
        Some("kubectl") => at + 1 + profile_length(&words[at + 1..]),
        _ => words.len(),
    };
    let mut words = words.iter().take(end).take_while(|word| *word != "--");
    while let Some(word) = words.next() {
        for flag in flags {
            match word.strip_prefix(flag) {
                Some("") => return words.next().cloned(),
                Some(value) if value.starts_with('=') => return Some(value[1..].to_owned()),
                Some(value) if !flag.starts_with("--") => return Some(value.to_owned()),
                _ => {}
            }
        }
    }
    None
}

/// Returns the number of words of a leading `-p NAME`.
fn profile_length(words: &[String]) -> usize {
    match words.first().map(String::as_str) {
        Some("-p" | "--profile") => 2,
        Some(word) if word.starts_with("--profile=") || word.starts_with("-p") => 1,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::option;

    #[test]
    fn the_flags_of_other_programs_select_no_cluster() {
        for (line, name) in [
            ("-p a up", Some("a")),
            ("fault kill -pa server-1", Some("a")),
            ("up --profile=a", Some("a")),
            ("kubectl -p a patch pod b -p {}", Some("a")),
            ("kubectl patch pod b -p {}", None),
            ("ssh -- mkdir -p a", None),
            ("chaos run --probe a", None),
        ] {
            let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(option(&words, &["-p", "--profile"]).as_deref(), name, "{line}");
        }
    }
}
