//! The files that a command line names as its outputs. They follow from the typed words alone, because the
//! container must not choose them.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

/// The only path that a command uses without being told.
pub const DEFAULT_REPORT: &str = "chaos-report";
const REPORTS: [&str; 4] = ["report.html", "report.json", "junit.xml", "operator.log"];
const SCENARIOS: [&str; 2] = ["failed-scenario.yaml", "shrunk-scenario.yaml"];
/// The flags without a value, of the commands that have outputs. Any other flag takes one.
const SWITCHES: [&str; 6] = [
    "--allow-stale",
    "--dry-run",
    "--force",
    "--no-overlap",
    "--shrink",
    "--to-kubeadm",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A file that is complete only if the command has succeeded.
    Result,
    /// A file of a chaos test, whatever its verdict.
    Report,
    /// A report that the user may have made their own. The command looks at it before it replaces it.
    Scenario,
    /// The file of `trireme profile defaults`.
    Defaults,
    /// A kubeconfig, of which only the cluster's own entries come back.
    Kubeconfig,
    /// A directory that gets a debug bundle under a new name.
    Bundle,
    /// A directory that gets manual pages.
    Pages,
}

impl Role {
    pub fn is_directory(self) -> bool {
        matches!(self, Self::Bundle | Self::Pages)
    }

    /// Whether a directory of this role gets a file of this name.
    pub fn admits(self, name: &OsStr) -> bool {
        let (start, end) = match self {
            Self::Bundle => ("trireme-debug-", ".tar.gz"),
            Self::Pages => ("trireme", ".1"),
            _ => return false,
        };
        let middle = name
            .to_str()
            .and_then(|name| name.strip_prefix(start)?.strip_suffix(end));
        middle.is_some_and(|middle| middle.chars().all(|c| c.is_ascii_alphanumeric() || c == '-'))
    }
}

/// A command line, its words that are neither flags nor their values, and the directory of `--report`.
pub struct CommandLine<'a> {
    arguments: &'a [OsString],
    operands: Vec<&'a OsStr>,
    report: &'a Path,
}

impl<'a> CommandLine<'a> {
    pub fn new(arguments: &'a [OsString]) -> Self {
        let (mut operands, mut report) = (Vec::new(), OsStr::new(DEFAULT_REPORT));
        let mut words = arguments.iter().map(OsString::as_os_str);
        while let Some(word) = words.next() {
            match word.as_bytes() {
                b"--" => operands.extend(&mut words),
                b"--report" => report = words.next().unwrap_or(report),
                _ if SWITCHES.iter().any(|switch| word == *switch) => {}
                flag @ [b'-', b'-', ..] if flag.contains(&b'=') => {
                    report = flag.strip_prefix(b"--report=").map_or(report, OsStr::from_bytes);
                }
                [b'-', b'-', ..] | [b'-', _] => {
                    words.next();
                }
                [b'-', _, ..] => {}
                _ => operands.push(word),
            }
        }
        let report = Path::new(report);
        Self {
            arguments,
            operands,
            report,
        }
    }

    fn has(&self, flag: &str) -> bool {
        let mut words = self.arguments.iter();
        words.any(|word| word.as_bytes().split(|byte| *byte == b'=').next() == Some(flag.as_bytes()))
    }

    /// Returns the operands of a command, if it is this one.
    pub fn operands_of(&self, command: &str) -> Option<&[&'a OsStr]> {
        let (words, rest) = self.operands.split_at_checked(command.split(' ').count())?;
        words.iter().copied().eq(command.split(' ')).then_some(rest)
    }

    /// Whether the command's result is a tree of files, which no output can be.
    pub fn creates_directory(&self) -> bool {
        (self.has("--pki") && matches!(self.operands_of("keys"), Some([])))
            || (self.operands_of("kvstore snapshot restore").is_some()
                && !self.has("--help")
                && !self.has("-h"))
    }

    /// Returns the outputs. `defaults` is the file of `trireme profile defaults`.
    pub fn outputs(&self, defaults: Option<PathBuf>) -> Vec<(PathBuf, Role)> {
        let of = |commands: &[&str]| commands.iter().find_map(|command| self.operands_of(command));
        if of(&["chaos run", "chaos operator"]).is_some() {
            let reports = REPORTS.map(|name| (self.report.join(name), Role::Report));
            let scenarios = SCENARIOS.map(|name| (self.report.join(name), Role::Scenario));
            return reports.into_iter().chain(scenarios).collect();
        }
        let saving = [
            "backup save",
            "debug bundle",
            "export",
            "kubeadm export",
            "kvstore snapshot save",
        ];
        let setting = [
            "config set",
            "config unset",
            "profile defaults set",
            "profile defaults unset",
        ];
        let output = if let Some([file]) = of(&saving) {
            Some((file.into(), Role::Result))
        } else if let Some([]) = of(&["debug bundle"]) {
            Some((".".into(), Role::Bundle))
        } else if let Some([directory]) = of(&["man"]) {
            Some((directory.into(), Role::Pages))
        } else if let Some([source, target]) = of(&["cp", "node cp"]) {
            copied(source, target).map(|file| (file, Role::Result))
        } else {
            of(&setting).and(defaults).map(|file| (file, Role::Defaults))
        };
        output.into_iter().collect()
    }
}

/// Returns the file of this machine that `trireme node cp` writes.
fn copied(source: &OsStr, target: &OsStr) -> Option<PathBuf> {
    let on_node = |side: &OsStr| {
        let (node, path) = side.to_str()?.split_once(':')?;
        (!node.is_empty() && !node.contains('/')).then(|| PathBuf::from(path))
    };
    let source = on_node(source).filter(|_| on_node(target).is_none())?;
    let mut file = PathBuf::from(target);
    if target.as_bytes().ends_with(b"/") || file.is_dir() {
        file.push(source.file_name()?);
    }
    Some(file)
}

#[cfg(test)]
mod tests {
    use super::{CommandLine, OsString, PathBuf, REPORTS, Role, SWITCHES};

    fn outputs(line: &str) -> Vec<(PathBuf, Role)> {
        let words: Vec<_> = line.split(' ').map(OsString::from).collect();
        CommandLine::new(&words).outputs(Some("up.yaml".into()))
    }

    #[test]
    fn only_the_file_that_a_command_writes_is_an_output() {
        for (line, first) in [
            ("backup save --key-file key --allow-stale b", Some("b")),
            ("-p a backup save --key-file=key b", Some("b")),
            ("backup -pa save -- -b", Some("-b")),
            ("backup verify b", None),
            ("help backup save b", None),
            ("kubeadm export /s", Some("/s")),
            ("debug bundle --tail 5", Some(".")),
            ("node cp m:/a/b c", Some("c")),
            ("cp --force m:/a/b c/", Some("c/b")),
            ("cp m:/a/b .", Some("./b")),
            ("cp a /b", None),
            ("cp m:/a n:/b", None),
            ("chaos run --scenario s", Some("chaos-report/report.html")),
            ("chaos run --shrink --report r", Some("r/report.html")),
            ("chaos operator --report=.", Some("./report.html")),
            ("profile defaults set nodes 2", Some("up.yaml")),
            ("profile defaults view", None),
            ("up --restore b --key-file key", None),
            ("ssh -- backup save b", None),
        ] {
            let found = outputs(line).into_iter().next().map(|(path, _)| path);
            assert_eq!(found, first.map(PathBuf::from), "{line}");
        }
    }

    #[test]
    fn the_commands_that_create_a_directory_are_known() {
        for (line, creates) in [
            ("keys --pki=a --address b", true),
            ("keys list --pki a", false),
            ("keys --help", false),
            ("kvstore snapshot restore --skip-hash-check a", true),
            ("kvstore snapshot restore --help", false),
        ] {
            let words: Vec<_> = line.split(' ').map(OsString::from).collect();
            assert_eq!(CommandLine::new(&words).creates_directory(), creates, "{line}");
        }
    }

    #[test]
    fn a_directory_gets_only_the_files_of_its_command() {
        for (role, name, is_admitted) in [
            (Role::Bundle, "trireme-debug-20270102-030405.tar.gz", true),
            (Role::Bundle, "Makefile", false),
            (Role::Pages, "trireme.1", true),
            (Role::Pages, "trireme-node-cp.1", true),
            (Role::Pages, "ls.1", false),
        ] {
            assert_eq!(role.admits(name.as_ref()), is_admitted, "{name}");
        }
    }

    /// The reference is generated from the parser, on which this crate can't depend.
    #[test]
    fn each_output_and_switch_of_the_reference_is_known() {
        let package = std::env::var("CARGO_MANIFEST_DIR").expect("set by cargo");
        let reference = std::fs::read_to_string(format!("{package}/../docs/commands.md")).unwrap();
        let mut switches = Vec::new();
        for section in reference.split("# trireme ").skip(1) {
            let command = section.lines().next().unwrap();
            let found = outputs(&format!("{command} a")).len() + outputs(&format!("{command} m:/a b")).len();
            assert!(found > 0 || !section.contains("ile to write"), "{command}");
            for row in section.lines().filter(|_| found > 0) {
                let first = row.strip_prefix("| `-").and_then(|_| row.split('`').nth(1));
                switches.extend(first.filter(|flag| !flag.contains('<')));
                if first == Some("--report <DIRECTORY>") {
                    let words = row.split(' ').map(|word| word.trim_end_matches([',', '.']));
                    assert!(
                        words
                            .filter(|word| word.contains('.'))
                            .all(|name| REPORTS.contains(&name))
                    );
                }
            }
        }
        switches.sort_unstable();
        switches.dedup();
        assert_eq!(switches, SWITCHES);
    }
}
