//! Checks that every test and task is in a tier, and that workflows run every tier.

use super::{CHORES, RULES, Rule, TIERS, Workspace};
use crate::shell;
use anyhow::{Context as _, ensure};
use clap::CommandFactory as _;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// Crates that take long to compile, or that such crates use.
const SHARED_WITH_BUILD_SCRIPTS: [&str; 1] = ["regex-automata"];

/// # Errors
/// When something would never run, or the system tier couldn't reuse the build of the portable one.
pub fn check(root: &Path) -> anyhow::Result<()> {
    let mut workflows = String::new();
    for entry in fs::read_dir(root.join(".github/workflows")).context("failed to list the workflows")? {
        workflows += &fs::read_to_string(entry?.path())?;
    }
    let program = crate::Task::command();
    let tasks: Vec<&str> = program.get_subcommands().map(clap::Command::get_name).collect();
    let mut gaps = gaps(&tasks, &workflows);
    let workspace = Workspace::read(root)?;
    // Only a rule for all of a program's tests matches the empty name.
    for program in workspace
        .programs
        .iter()
        .filter(|program| program.suite("").is_none())
    {
        gaps.push(format!("the tests of {} are in no tier", program.id()));
    }
    let shared = features(root, &["--workspace"])?;
    for package in features(root, &workspace.portable_packages())?.difference(&shared) {
        gaps.push(format!(
            "{package} has fewer features in the portable tier, so CI would build it twice"
        ));
    }
    for name in SHARED_WITH_BUILD_SCRIPTS {
        let builds = shared.iter().filter(|line| line.split(' ').next() == Some(name));
        if builds.count() > 1 {
            gaps.push(format!(
                "{name} has other features in build scripts, so tests would build it twice"
            ));
        }
    }
    ensure!(gaps.is_empty(), "see xtask/src/tiers.rs:\n{}", gaps.join("\n"));
    Ok(())
}

/// Returns each crate that the packages need, with its features.
fn features(root: &Path, packages: &[&str]) -> anyhow::Result<BTreeSet<String>> {
    let mut tree = shell::cargo(root);
    tree.args([
        "tree",
        "--locked",
        "--color=never",
        "--prefix=none",
        "--format={p} [{f}]",
    ]);
    let text = shell::output(tree.args(packages))?;
    Ok(text.lines().map(|line| line.replace(" (*)", "")).collect())
}

fn gaps(tasks: &[&str], workflows: &str) -> Vec<String> {
    let mut gaps = Vec::new();
    let mut known = CHORES.to_vec();
    for (tier, commands) in TIERS {
        for &command in *commands {
            known.push(command);
            known.extend(command.split(' ').next());
            if !workflows.lines().any(|line| runs(line, command)) {
                gaps.push(format!("no workflow runs `{command}` of the tier {tier}"));
            }
        }
    }
    for task in tasks
        .iter()
        .copied()
        .chain(RULES.iter().map(|Rule(suite, ..)| suite.command()))
    {
        if !known.contains(&task) {
            gaps.push(format!("the task `{task}` is in no tier"));
        }
    }
    gaps
}

fn runs(line: &str, command: &str) -> bool {
    let Some((before, after)) = line.split_once(&format!("cargo xtask {command}")) else {
        return false;
    };
    // The arguments of `test` select other tests, or fewer.
    !before.contains('#') && (after.is_empty() || (after.starts_with(' ') && !command.starts_with("test")))
}

#[cfg(test)]
mod tests {
    use super::{TIERS, gaps};

    #[test]
    fn a_task_without_a_tier_and_a_tier_without_a_workflow_are_found() {
        let commands = TIERS.iter().flat_map(|(_, commands)| *commands);
        let all = commands.fold(String::new(), |text, command| {
            text + "- run: cargo xtask " + command + "\n"
        });
        assert_eq!(gaps(&["up", "new"], &all), ["the task `new` is in no tier"]);
        let fewer = all.replace("- run: cargo xtask test\n", "# cargo xtask test\n");
        assert_eq!(
            gaps(&[], &fewer),
            ["no workflow runs `test` of the tier portable"]
        );
    }
}
