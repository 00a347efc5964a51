//! `--help` and `--version`.

use crate::catalogue::{self, GROUPS};
use crate::flag::{Kind, Support};
use kvstore_server::ETCD_VERSION;
use std::fmt::Write as _;

/// The flags of a single member on localhost.
const EXAMPLE: &str = "--name m1 --data-dir ./store";

/// The output of `-h`.
pub fn usage(program: &str) -> String {
    let mut text = format!(
        "Usage:\n\n  {program} [FLAGS]\n    Run a member of the store, which speaks etcd v3.\n\n  \
         {program} --config-file FILE\n    The same, configured by a file in etcd's format.\n\n  \
         {program} rejoin [FLAGS]\n    Move a damaged member's files aside, and run it with the data of the others.\n\n  \
         {program} --version\n  {program} -h | --help\n\n\
         Example:\n\n  {program} {EXAMPLE}\n    Run a single member on localhost.\n\n\
         Every flag can also be given as a variable: --listen-client-urls as ETCD_LISTEN_CLIENT_URLS.\n"
    );
    for group in &GROUPS {
        let shown: Vec<_> = group.flags.iter().filter(|flag| !flag.help.is_empty()).collect();
        if shown.is_empty() {
            continue;
        }
        // Writing to a String can't fail.
        let _ = write!(text, "\n{}:\n", group.title);
        for flag in shown {
            let default = match (flag.kind, flag.default) {
                (
                    Kind::Text | Kind::Choice(_) | Kind::Set | Kind::Urls | Kind::List | Kind::Origins,
                    default,
                ) => {
                    format!("'{default}'")
                }
                (Kind::Gates, _) => "''".to_owned(),
                (_, default) => default.to_owned(),
            };
            let _ = write!(text, "\n  --{} {default}\n    {}\n", flag.name, flag.help);
        }
    }
    text.push_str("\nAccepted, but without effect:\n\n");
    text.push_str(&names(|support| matches!(support, Support::NoEffect(_))));
    text.push_str("\nRejected unless set to their defaults:\n\n");
    text.push_str(&names(|support| matches!(support, Support::Unsupported(_))));
    text.push_str("\nDeprecated names that are still accepted:\n\n");
    text.push_str(&names(|support| {
        matches!(support, Support::Renamed(_) | Support::Gate(_))
    }));
    text
}

/// Lists the flags with the given status, one on each line.
fn names(wanted: impl Fn(Support) -> bool) -> String {
    let mut text = String::new();
    for flag in catalogue::all().filter(|flag| wanted(flag.support)) {
        let remark = match flag.support {
            Support::NoEffect(reason) | Support::Unsupported(reason) => reason.to_owned(),
            Support::Renamed(name) => format!("--{name}"),
            Support::Gate(name) => format!("--feature-gates={name}"),
            Support::Supported => String::new(),
        };
        let _ = writeln!(text, "  --{}: {remark}", flag.name);
    }
    text
}

/// The output of `--version`: etcd's lines, which scripts read, followed by our own.
pub fn version() -> String {
    let arch = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    format!(
        "etcd Version: {ETCD_VERSION}\nGit SHA: Not provided\nGo Version: none\nGo OS/Arch: {}/{arch}\n\
         Trireme Version: {}\n",
        std::env::consts::OS,
        env!("CARGO_PKG_VERSION")
    )
}

#[cfg(test)]
mod tests {
    use super::EXAMPLE;
    use crate::command_line;
    use crate::settings::Settings;

    #[test]
    fn the_example_has_only_valid_flags() {
        let words: Vec<_> = EXAMPLE.split(' ').map(str::to_owned).collect();
        let rest = command_line::parse(&words, &mut Settings::default()).expect("valid flags");
        assert!(rest.is_empty(), "{rest:?}");
    }
}
