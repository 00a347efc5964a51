//! The files in the directory of `--report`.

use super::say;
use anyhow::{Context as _, ensure};
use std::path::Path;
use trireme_host::files;
use trireme_host::output::explain;

pub const FAILED_SCENARIO: &str = "failed-scenario.yaml";
pub const SHRUNK_SCENARIO: &str = "shrunk-scenario.yaml";
/// A shrunk scenario is saved once it has failed this often in a row, so that one that fails by luck isn't kept.
pub const CONFIRMATIONS: usize = 2;
pub const UNCONFIRMED: &str = "\nthe saved scenario doesn't fail each time, so it isn't fit for a regression test; no shrunk one was saved";
/// The first line of a scenario, by which a later test knows that it may replace the file.
const HEADER: &str = "# The faults of a failed chaos test. The next failure replaces this file, unless you remove this line.\n";

/// Removes the reports of an earlier test, so that they can't be mistaken for this one's.
/// Also checks that the files can be written. Scenarios stay, because the user may be repeating one.
pub fn remove(directory: &Path, reports: &[&str]) -> anyhow::Result<()> {
    std::fs::create_dir_all(directory)
        .with_context(|| format!("failed to create {}", directory.display()))?;
    for file in reports {
        write(directory, file, "")?;
        std::fs::remove_file(directory.join(file))?;
    }
    Ok(())
}

pub fn write(directory: &Path, file: &str, text: &str) -> anyhow::Result<()> {
    files::write(&directory.join(file), text.as_bytes(), files::PUBLIC)
}

/// Saves a scenario, or prints it if that would replace a user's file or `input`, the scenario
/// that has just run.
pub fn save_scenario(directory: &Path, file: &str, scenario: &str, input: Option<&Path>) {
    let path = directory.join(file);
    let save = || {
        if path.try_exists()? {
            ensure!(
                files::read(&path)?.starts_with(HEADER),
                "the file isn't one of a chaos test"
            );
            ensure!(
                input.and_then(|input| input.canonicalize().ok()) != Some(path.canonicalize()?),
                "it is this test's scenario"
            );
        }
        write(directory, file, &format!("{HEADER}{scenario}"))
    };
    match save() {
        Ok(()) => say(&format!("`--scenario {}` repeats these faults", path.display())),
        Err(error) => say(&format!(
            "{} stays as it is: {}. The faults were:\n{scenario}",
            path.display(),
            explain(&error)
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::save_scenario;

    #[test]
    fn only_an_unchanged_scenario_of_an_earlier_test_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("s.yaml");
        let save = |text, input| {
            save_scenario(directory.path(), "s.yaml", text, input);
            std::fs::read_to_string(&path).unwrap()
        };
        assert!(save("a", None).ends_with("\na") && save("b", None).ends_with("\nb"));
        assert!(save("c", Some(&*path)).ends_with("\nb"));
        std::fs::write(&path, "mine").unwrap();
        assert_eq!(save("d", None), "mine");
    }
}
