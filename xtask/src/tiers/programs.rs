//! Applies the rules of the tiers to the workspace's test programs.

use super::{ALL, Programs, RULES, Rule, Suite};
use crate::shell;
use anyhow::Context as _;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Library,
    Binary,
    Integration,
}

/// A target of cargo that may have tests.
pub struct Program {
    package: String,
    name: String,
    kind: Kind,
    /// The package's directory, relative to the workspace.
    pub directory: PathBuf,
    /// The absolute path of the crate's root.
    pub source: String,
}

impl Program {
    /// Returns nextest's name for the program.
    pub fn id(&self) -> String {
        match self.kind {
            Kind::Library => self.package.clone(),
            Kind::Binary => format!("{}::bin/{}", self.package, self.name),
            Kind::Integration => format!("{}::{}", self.package, self.name),
        }
    }

    pub fn suite(&self, test: &str) -> Option<Suite> {
        let matches = |Rule(_, _, patterns): &&Rule| patterns.iter().any(|pattern| test.contains(pattern));
        self.rules().find(matches).map(|Rule(suite, ..)| *suite)
    }

    /// Returns the patterns by which the suite picks single tests of this program.
    pub fn patterns(&self, wanted: Suite) -> impl Iterator<Item = &'static str> {
        self.rules()
            .filter(move |Rule(suite, _, patterns)| *suite == wanted && *patterns != ALL)
            .flat_map(|Rule(_, _, patterns)| patterns.iter().copied())
    }

    fn has_tests_in(&self, wanted: Suite) -> bool {
        // No test gets past a rule for all tests.
        let last = self
            .rules()
            .find(|Rule(suite, _, patterns)| *suite == wanted || *patterns == ALL);
        last.is_some_and(|Rule(suite, ..)| *suite == wanted)
    }

    fn rules(&self) -> impl DoubleEndedIterator<Item = &'static Rule> {
        RULES
            .iter()
            .filter(|Rule(_, programs, _)| match (programs, self.kind) {
                (Programs::Libraries(tops), Kind::Library) => {
                    tops.iter().any(|top| self.directory.starts_with(top))
                }
                (Programs::Named(names), Kind::Integration) => names.contains(&self.name.as_str()),
                (Programs::Binaries, Kind::Binary) => true,
                _ => false,
            })
    }

    /// Says the same as [`Self::suite`], in nextest's language.
    fn filter(&self, wanted: Suite) -> String {
        let mut filter = "none()".to_owned();
        for Rule(suite, _, patterns) in self.rules().rev() {
            let operator = if *suite == wanted { '|' } else { '-' };
            filter = format!("({filter} {operator} test(/(?:{})/))", patterns.join("|"));
        }
        format!("(binary_id(={}) & {filter})", self.id())
    }
}

pub struct Workspace {
    pub programs: Vec<Program>,
    /// The packages that have a library, with or without tests.
    libraries: BTreeSet<String>,
}

impl Workspace {
    pub fn read(root: &Path) -> anyhow::Result<Self> {
        let text = shell::output(shell::cargo(root).args(["metadata", "--format-version=1", "--no-deps"]))?;
        Self::parse(&serde_json::from_str(&text)?).context("failed to parse cargo's metadata")
    }

    fn parse(metadata: &Value) -> Option<Self> {
        let mut programs = Vec::new();
        let mut libraries = BTreeSet::new();
        for package in metadata["packages"].as_array()? {
            let name = package["name"].as_str()?;
            let directory = Path::new(package["manifest_path"].as_str()?).parent()?;
            let directory = directory
                .strip_prefix(metadata["workspace_root"].as_str()?)
                .ok()?;
            for target in package["targets"].as_array()? {
                let kind = match target["kind"][0].as_str()? {
                    "lib" => Kind::Library,
                    "bin" => Kind::Binary,
                    _ => Kind::Integration,
                };
                if kind == Kind::Library {
                    libraries.insert(name.to_owned());
                }
                if target["test"] == true {
                    programs.push(Program {
                        package: name.to_owned(),
                        name: target["name"].as_str()?.to_owned(),
                        kind,
                        directory: directory.to_owned(),
                        source: target["src_path"].as_str()?.to_owned(),
                    });
                }
            }
        }
        Some(Self { programs, libraries })
    }

    fn programs_in(&self, wanted: Suite) -> impl Iterator<Item = &Program> {
        self.programs
            .iter()
            .filter(move |program| program.has_tests_in(wanted))
    }

    /// Returns nextest's filter for the suite's tests.
    pub fn filter(&self, suite: Suite) -> String {
        self.programs_in(suite)
            .map(|program| program.filter(suite))
            .collect::<Vec<_>>()
            .join(" | ")
    }

    /// Returns cargo's arguments for the packages of the portable tests. The selected packages determine the
    /// features of all dependencies, so this leaves out only those that `--lib` would build in vain.
    pub fn portable_packages(&self) -> Vec<&str> {
        let is_needed = |name: &&String| {
            self.programs_in(Suite::Portable)
                .any(|program| program.package == **name)
        };
        let others = self.libraries.iter().filter(|name| !is_needed(name));
        ["--workspace"]
            .into_iter()
            .chain(others.flat_map(|name| ["--exclude", name]))
            .collect()
    }

    /// Returns cargo's arguments for the targets of the portable tests.
    pub fn portable_targets(&self) -> Vec<&str> {
        let named = self
            .programs_in(Suite::Portable)
            .filter(|program| program.kind == Kind::Integration);
        ["--lib"]
            .into_iter()
            .chain(named.flat_map(|program| ["--test", &program.name]))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{Kind, Program, Suite};

    #[test]
    fn the_first_rule_decides_and_an_unknown_program_has_none() {
        for (kind, name, test, suite) in [
            (
                Kind::Library,
                "lib/disk",
                "tree::as_root_a",
                Some(Suite::RealTime),
            ),
            (Kind::Library, "lib/disk", "tree::a", Some(Suite::Portable)),
            (Kind::Library, "kvstore/cli", "a", Some(Suite::RealTime)),
            (Kind::Library, "library", "a", None),
            (
                Kind::Integration,
                "machines",
                "day_two::long::a",
                Some(Suite::Long),
            ),
            (Kind::Integration, "new", "a", None),
        ] {
            let program = Program {
                package: String::new(),
                name: name.into(),
                kind,
                directory: name.into(),
                source: String::new(),
            };
            assert_eq!(program.suite(test), suite, "{name} {test}");
            assert_eq!(
                program.has_tests_in(Suite::Portable),
                name == "lib/disk",
                "{name}"
            );
        }
    }
}
