//! Checks the README, the pages in `docs` and the help's examples against the command line: commands, flags
//! and configuration files.

use crate::cli::{self, Cli};
use clap::{Command, Parser as _};
use std::path::{Path, PathBuf};
use trireme_config::{aliases, config_file};

/// The subcommand whose arguments aren't checked, because it passes them on unparsed.
const UNCHECKED: &str = "kvstore";
/// Each entry is a first line that marks a YAML block as a configuration file, and the subcommand
/// that reads the file.
const CONFIGURATIONS: [(&str, &str); 2] = [
    ("# /etc/trireme/server.yaml", "server"),
    ("# /etc/trireme/agent.yaml", "agent"),
];

fn pages() -> Vec<(PathBuf, String)> {
    let root = Path::new(&std::env::var_os("CARGO_MANIFEST_DIR").expect("set by cargo")).join("..");
    let pages = std::fs::read_dir(root.join("docs")).expect("the documentation");
    let pages = pages.map(|entry| entry.expect("a page").path());
    pages
        .filter(|page| page.is_file())
        .chain(["README.md", "CHANGELOG.md"].map(|page| root.join(page)))
        .map(|page| (page.clone(), std::fs::read_to_string(page).expect("text")))
        .collect()
}

#[test]
fn the_cluster_files_are_valid() {
    let pages = pages();
    let blocks = pages.iter().flat_map(|(_, page)| blocks(page, "yaml"));
    let files: Vec<_> = blocks
        .filter(|block| block.contains("apiVersion: trireme.io/v1\nkind: Cluster"))
        .collect();
    assert!(!files.is_empty());
    for text in files {
        assert!(
            trireme_config::config_file::cluster::ClusterFile::parse(text)
                .expect(text)
                .is_some()
        );
    }
}

/// Returns the page's fenced code blocks in this language.
fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    let fence = format!("```{language}\n");
    let rest = page.split(fence.as_str()).skip(1);
    rest.filter_map(|rest| rest.split("```").next()).collect()
}

/// Returns the `trireme` commands in a `console` block, split into words.
fn commands(block: &str) -> Vec<Vec<String>> {
    let block = block.replace("\\\n", " ");
    block
        .lines()
        .filter_map(|line| {
            let line = line.split("  #").next()?;
            let (_, typed) = line.split_once("# ").or_else(|| line.split_once("$ "))?;
            let start = typed.find("trireme ").filter(|at| !typed[..*at].contains('/'))?;
            Some(words(&typed[start..]))
        })
        .collect()
}

/// Splits the first command of a line into words. What stands in single quotes is one word.
pub fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    for (index, part) in line.split('\'').enumerate() {
        if index % 2 == 1 {
            words.push(part.to_owned());
            continue;
        }
        let command = part.split([')', '>', '|']).next().unwrap_or_default();
        words.extend(command.split_whitespace().map(str::to_owned));
        if command != part {
            break;
        }
    }
    words
}

/// Returns the inline code spans of a page.
fn code(page: &str) -> Vec<String> {
    let text: String = page.split("```").step_by(2).collect();
    let spans = text.split('`').skip(1).step_by(2);
    spans.map(|span| span.replace('\n', " ")).collect()
}

/// Returns the first word in `trireme ...` that is neither a command nor a flag.
/// Placeholders and alternatives are allowed.
fn unknown_word(program: &Command, span: &str) -> Option<String> {
    let mut command = program;
    let words = span.split(|c: char| c.is_whitespace() || "[]|\\,".contains(c));
    let words = aliases::resolve(words.filter(|word| !word.is_empty()).map(Into::into).collect());
    for word in words.iter().skip(1).filter_map(|word| word.to_str()) {
        if command.get_name() == UNCHECKED || word == "--" {
            return None;
        }
        let mut arguments = command.get_arguments();
        let is_known = if let Some(flag) = word.strip_prefix("--") {
            let name = flag.split('=').next();
            name == Some("help") || arguments.any(|argument| argument.get_long() == name)
        } else if let Some(flag) = word.strip_prefix('-') {
            arguments.any(|argument| argument.get_short() == flag.chars().next())
        } else if let Some(found) = command.find_subcommand(word) {
            command = found;
            true
        } else {
            // If subcommands are expected here, only an uppercase placeholder is valid.
            // Otherwise the word is a value.
            command.get_subcommands().next().is_none() || word.chars().all(char::is_uppercase)
        };
        if !is_known {
            return Some(word.to_owned());
        }
    }
    None
}

/// Parses a command, with valid values for its placeholders.
pub fn parse(command: &[String]) -> Result<Cli, clap::Error> {
    let token = format!("abcdef.0123456789abcdef.{}.{}", "0".repeat(64), "a".repeat(26));
    let words = command.iter().map(|word| match word.as_str() {
        "TOKEN" => token.as_str(),
        // These placeholders stand for server addresses.
        "A" | "B" | "C" => "10.0.0.1",
        word => word,
    });
    Cli::try_parse_from(aliases::resolve(words.map(Into::into).collect()))
}

#[test]
fn the_command_line_accepts_every_example_in_the_help() {
    let program = cli::tree();
    let mut pending = vec![&program];
    let mut checked = 0;
    while let Some(command) = pending.pop() {
        pending.extend(command.get_subcommands());
        let help = command
            .get_after_help()
            .map(ToString::to_string)
            .unwrap_or_default();
        let lines = help.lines().skip_while(|line| *line != "Examples:").skip(1);
        for line in lines.map(str::trim).filter(|line| !line.starts_with('#')) {
            if let Err(error) = parse(&words(line.trim_start_matches("sudo "))) {
                panic!("{line}\n{error}");
            }
            checked += 1;
        }
    }
    assert!(checked > 100, "only {checked} examples were found");
}

#[test]
fn the_command_line_accepts_every_command_in_a_block() {
    let mut checked = 0;
    for (page, text) in pages() {
        for command in blocks(&text, "console").into_iter().flat_map(commands) {
            // A command that is abbreviated with `...` can't be parsed.
            if command.iter().any(|word| word == "...") {
                continue;
            }
            if let Err(error) = parse(&command) {
                panic!("{}: {}\n{error}", page.display(), command.join(" "));
            }
            checked += 1;
        }
    }
    assert!(checked > 30, "only {checked} commands were found");
}

#[test]
fn commands_and_flags_in_the_text_exist() {
    let program = cli::tree();
    let mut checked = 0;
    for (page, text) in pages() {
        for span in code(&text).iter().filter(|span| span.starts_with("trireme ")) {
            let unknown = unknown_word(&program, span);
            assert_eq!(unknown, None, "{}: {span}", page.display());
            checked += 1;
        }
    }
    assert!(checked > 60, "only {checked} commands were found");
}

#[test]
fn words_that_are_neither_commands_nor_flags_are_found() {
    let unknown = |span| unknown_word(&cli::tree(), span);
    assert_eq!(unknown("trireme upp").as_deref(), Some("upp"));
    assert_eq!(
        unknown("trireme up --topologie X").as_deref(),
        Some("--topologie")
    );
    assert_eq!(unknown("trireme fault kill\\|pause MACHINE [MACHINE]"), None);
    assert_eq!(unknown("trireme kvstore --name m1"), None);
}

#[test]
fn configuration_files_have_keys_that_exist() {
    let program = cli::tree();
    let mut checked = 0;
    for (page, text) in pages() {
        for block in blocks(&text, "yaml") {
            let role = CONFIGURATIONS.iter().find(|(first, _)| block.starts_with(first));
            let Some((_, role)) = role else { continue };
            let command = config_file::named_command(&program, &["trireme", "run", role].map(Into::into));
            if let Err(error) = config_file::flags(command, block, |_| false) {
                panic!("{}: {error:#}", page.display());
            }
            checked += 1;
        }
    }
    assert!(checked > 0, "no configuration was found");
}

#[test]
fn an_unknown_key_points_to_the_present_name_of_its_command() {
    let program = cli::tree();
    let commands = cli::tests::all(&program, "").into_iter();
    for (path, command) in commands.filter(|(_, command)| config_file::has_flag(command, "config")) {
        let error = config_file::flags(command, "x: 1", |_| false)
            .unwrap_err()
            .to_string();
        assert!(error.contains(&format!("`trireme {path} --help`")), "{error}");
    }
}

/// A link would break for users who copy or mount `deploy/monitoring`.
#[test]
fn the_published_alerts_are_those_of_the_addon() {
    let addon = include_str!("../../../client/addons/monitoring/alerts.yaml");
    assert_eq!(include_str!("../../monitoring/alerts.yaml"), addon);
}
