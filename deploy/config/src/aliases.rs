//! The other names of commands. They are replaced before a command line is parsed, so the command tree knows
//! only one name for each command.
//!
//! The manual shows these names, and installed systemd units run `trireme server` and `trireme agent`. The table
//! isn't beside the tree, because commands also read the command lines of running processes with it.

use std::ffi::OsString;

/// Each alias, with the words that it stands for.
pub const ALIASES: &[(&str, &str)] = &[
    ("pause", "profile pause"),
    ("unpause", "profile unpause"),
    ("update-context", "profile update-context"),
    ("config", "profile defaults"),
    ("ssh", "node ssh"),
    ("cp", "node cp"),
    ("mount", "node mount"),
    ("ip", "node ip"),
    ("restore", "backup restore"),
    ("import", "kubeadm import"),
    ("export", "kubeadm export"),
    ("server remove", "remove --server"),
    (SERVER, "run server"),
    ("agent", "run agent"),
    ("apiserver", "run apiserver"),
    ("scheduler", "run scheduler"),
    ("controllers", "run controllers"),
    ("balancer", "run balancer"),
    ("simulated-nodes", "run simulated-nodes"),
];

/// This is also the name of a group of commands. It is an alias only before a flag of the daemon.
const SERVER: &str = "server";

/// Replaces the alias in a command line, if it has one. `words` start with the program's name.
pub fn resolve(mut words: Vec<OsString>) -> Vec<OsString> {
    let at = command_index(&words);
    let typed = &words[at..];
    let is_typed = |alias: &str| {
        let length = alias.split(' ').count();
        typed.iter().take(length).eq(alias.split(' '))
            && (alias != SERVER || starts_with_daemon_flag(&typed[1..]))
    };
    if let Some((alias, command)) = ALIASES.iter().find(|(alias, _)| is_typed(alias)) {
        let end = at + alias.split(' ').count();
        words.splice(at..end, command.split(' ').map(OsString::from));
    }
    words
}

fn starts_with_daemon_flag(words: &[OsString]) -> bool {
    let is_flag = |word: &OsString| word.as_encoded_bytes().starts_with(b"--") && word != "--help";
    words.first().is_some_and(is_flag) && without_profile(words).len() == words.len()
}

/// Returns where the command begins: after the program's name, a leading `-p NAME`, and `help`.
pub fn command_index(words: &[OsString]) -> usize {
    let rest = without_profile(words.get(1..).unwrap_or_default());
    let rest = rest.strip_prefix(&["help".into()]).unwrap_or(rest);
    words.len() - rest.len()
}

/// Skips each `-p NAME` at the start of `words`, in any of its spellings.
pub fn without_profile(mut words: &[OsString]) -> &[OsString] {
    loop {
        let length = match words.first().and_then(|word| word.to_str()) {
            Some("-p" | "--profile") => 2,
            Some(word) if word.starts_with("--profile=") || word.starts_with("-p") => 1,
            _ => return words,
        };
        words = words.get(length..).unwrap_or_default();
    }
}

#[cfg(test)]
mod tests {
    use super::{OsString, resolve};

    fn words(line: &str) -> Vec<OsString> {
        let words = ["trireme"].into_iter().chain(line.split_whitespace());
        words.map(Into::into).collect()
    }

    #[test]
    fn an_alias_is_replaced_where_the_command_begins() {
        for (typed, resolved) in [
            ("restore f --copy", "backup restore f --copy"),
            ("-p ip ip", "-p ip node ip"),
            ("-p a -p b ip", "-p a -p b node ip"),
            ("-pa ip", "-pa node ip"),
            ("--profile=a ssh -- ip", "--profile=a node ssh -- ip"),
            ("help config", "help profile defaults"),
            ("server --config f", "run server --config f"),
            ("server remove m1", "remove --server m1"),
        ] {
            assert_eq!(resolve(words(typed)), words(resolved));
        }
    }

    #[test]
    fn other_command_lines_stay_as_they_are() {
        for line in [
            "",
            "-p",
            "help",
            "kubectl cp a b",
            "node delete ip",
            "server",
            "server --help",
            "server --profile a list",
            "run server --config f",
        ] {
            assert_eq!(resolve(words(line)), words(line));
        }
        assert!(resolve(Vec::new()).is_empty());
    }
}
