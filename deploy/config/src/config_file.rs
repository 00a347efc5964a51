//! `--config FILE`: YAML whose keys are the names of flags, a `KubeletConfiguration`, or a cluster file.
//! The command line takes precedence.

pub mod cluster;
mod kubelet;
mod value;

use crate::aliases;
use anyhow::Context as _;
use clap::Command;
use cluster::ClusterFile;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

/// Name of the `--config` flag.
const CONFIG: &str = "config";

/// Appends the flags from the `--config` file to `arguments`, whose first element is the program name.
///
/// # Errors
/// Fails if the file can't be read, or has a key that isn't a flag of the command.
pub fn expand(program: &Command, mut arguments: Vec<OsString>) -> anyhow::Result<Vec<OsString>> {
    let command = named_command(program, &arguments);
    if !has_flag(command, CONFIG) {
        return Ok(arguments);
    }
    let Some(file) = named_in(&arguments) else {
        return Ok(arguments);
    };
    let text = trireme_host::files::read(&file)?;
    let given = |flag: &str| is_given(&arguments, flag);
    let more = ClusterFile::parse(&text).and_then(|cluster| {
        let Some(cluster) = cluster else {
            return flags(command, &text, given);
        };
        let name = value_of(&arguments, "name").map(|name| name.to_string_lossy().into_owned());
        let mut flags = cluster.flags(command, &name.map_or_else(crate::machine::host_name, Ok)?)?;
        flags.retain(|flag, _| !given(flag));
        Ok(flags.into_values().flatten().collect())
    });
    let more = more.with_context(|| format!("in {}", file.display()))?;
    arguments.extend(more.into_iter().map(OsString::from));
    Ok(arguments)
}

/// Returns the innermost subcommand of `program` that `arguments` name. The parser can't tell that yet, because
/// required flags may be in the file.
pub fn named_command<'a>(program: &'a Command, arguments: &[OsString]) -> &'a Command {
    let (mut command, mut rest) = (program, arguments.get(1..).unwrap_or_default());
    while let [name, after @ ..] = aliases::without_profile(rest)
        && let Some(inner) = command.find_subcommand(name)
    {
        (command, rest) = (inner, after);
    }
    command
}

/// Returns the `--config` file in `arguments`.
pub fn named_in(arguments: &[OsString]) -> Option<PathBuf> {
    value_of(arguments, CONFIG)
}

/// Converts YAML text to flags of `command`, skipping those that are already `given`.
///
/// # Errors
/// Fails if the text isn't a mapping, a key is duplicated or isn't a flag of the command, or a
/// value is invalid.
pub fn flags(command: &Command, text: &str, given: impl Fn(&str) -> bool) -> anyhow::Result<Vec<String>> {
    let root = yaml::Document::parse(text.as_bytes())?.into_strict()?;
    let entries = root.entries("")?;
    let is_of_node = kubelet::sets_up_a_node(command);
    let kind = entries.iter().find(|(key, _)| *key == "kind");
    if is_of_node && kind.and_then(|(_, kind)| kind.as_scalar()?.as_str()) == Some(kubelet::KIND) {
        return kubelet::flags(command, &root.to_json()?, &given);
    }
    let mut flags = Vec::new();
    for (key, node) in entries {
        let argument = command
            .get_arguments()
            .find(|argument| argument.get_long() == Some(key) && key != CONFIG)
            .with_context(|| {
                if is_of_node && let Some(advice) = kubelet::advice(key) {
                    return format!("unknown key `{key}`; {advice}");
                }
                let name = command.get_name();
                let group = match name {
                    "init" | "join" | "up" | "start" => "",
                    "restore" => "backup ",
                    _ => "run ",
                };
                format!(
                    "unknown key `{key}`; the keys are the flags that `trireme {group}{name} --help` lists"
                )
            })?;
        if !given(key) {
            flags.extend(value::flags(argument, key, node)?);
        }
    }
    Ok(flags)
}

/// Whether the command has the flag `--NAME`.
pub fn has_flag(command: &Command, name: &str) -> bool {
    command
        .get_arguments()
        .any(|argument| argument.get_long() == Some(name))
}

/// Whether `arguments` have the flag `--FLAG`.
pub fn is_given(arguments: &[OsString], flag: &str) -> bool {
    arguments.iter().filter_map(|word| word.to_str()).any(|word| {
        word.strip_prefix("--")
            .is_some_and(|word| word.split('=').next() == Some(flag))
    })
}

fn value_of(arguments: &[OsString], flag: &str) -> Option<PathBuf> {
    let name = format!("--{flag}");
    let mut words = arguments.iter();
    while let Some(word) = words.next() {
        if word == OsStr::new(&name) {
            return words.next().map(PathBuf::from);
        }
        if let Some(value) = word
            .to_str()
            .and_then(|word| word.strip_prefix(&name)?.strip_prefix('='))
        {
            return Some(PathBuf::from(value));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::expand;
    use crate::flags::{Cli, Command, Server};
    use clap::{CommandFactory as _, Parser as _};
    use std::ffi::OsString;

    fn parse(text: impl AsRef<[u8]>, more: &[&str]) -> anyhow::Result<Cli> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(file.path(), text)?;
        let file = file.path().to_str().expect("plain");
        let words = [&["trireme", "server", "--config", file], more].concat();
        let arguments = expand(&Cli::command(), words.into_iter().map(OsString::from).collect())?;
        Ok(Cli::try_parse_from(arguments)?)
    }

    fn server(text: impl AsRef<[u8]>, more: &[&str]) -> Server {
        match parse(text, more).expect("good").command {
            Command::Server(server) => *server,
            _ => panic!("another command"),
        }
    }

    #[test]
    fn a_file_stands_for_flags_and_the_command_line_counts_more() {
        let text = "pki: /keys\naddress: 10.0.0.1\ndata: /data\nmember: [a=10.0.0.1, b=10.0.0.2]\nname: a\n";
        let server = server(text, &["--name", "b"]);
        assert_eq!(server.members, ["a=10.0.0.1", "b=10.0.0.2"]);
        assert_eq!(server.name, "b");
    }

    #[test]
    fn an_unknown_key_is_named() {
        let error = parse("adress: 10.0.0.1\n", &[]).expect_err("a typing error");
        assert!(format!("{error:#}").contains("unknown key `adress`"), "{error:#}");
    }

    #[test]
    fn the_flag_decides_what_a_plain_scalar_means() {
        let text = "\u{feff}<<: {pki: /keys, address: 10.0.0.1}\nstore-only: yes\nanonymous-auth: no\nname: no\n\
                    endpoint: [on, 0123, 1_000]\nlarge-cluster-size-threshold: 1e3\n\
                    default-not-ready-toleration-seconds: 010\n---\n";
        for bytes in [
            Vec::from(text),
            text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        ] {
            let read = server(bytes, &[]);
            let rewritten = server(yaml::to_string(&read).expect("YAML"), &[]);
            for server in [read, rewritten] {
                assert!(server.store_only);
                assert_eq!(server.protection.reviewers.anonymous_auth, Some(false));
                assert_eq!(server.name, "no");
                assert_eq!(server.endpoints, ["on", "0123", "1_000"]);
                assert_eq!(server.monitoring.large_cluster_size_threshold, 1000);
                assert_eq!(server.tolerations.default_not_ready_toleration_seconds, 10);
            }
        }
    }

    #[test]
    fn a_wrong_value_names_file_and_key() {
        for (text, why) in [
            (
                "store-only: secret",
                "line 1: store-only: expected a boolean, found a string",
            ),
            (
                "anonymous-auth: secret",
                "line 1: anonymous-auth: expected one of true, false",
            ),
            (
                "anonymous-auth: []",
                "line 1: anonymous-auth: expected a single value, found a list",
            ),
            (
                "name: {a: secret}",
                "line 1: name: expected a single value, found a map",
            ),
            ("address: secret", "line 1: address: invalid IP address syntax"),
            ("name: a\nname: b", "line 2: key \"name\" already set in map"),
            (
                "name: a\n---\nanonymous-auth: false",
                "line 3: text after the first document",
            ),
        ] {
            let error = parse(text, &[]).expect_err(text);
            assert!(error.to_string().starts_with("in /"), "{error:#}");
            assert_eq!(error.root_cause().to_string(), why);
        }
    }
}
