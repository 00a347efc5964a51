//! Finds what a cluster file takes away, and asks before it goes.
//!
//! A person is asked about every removal. A script needs `--yes` only for what protects the cluster or
//! keeps it in use.

use super::wanted::Wanted;
use crate::backup::commands::reach_text;
use crate::desired::state::State;
use anyhow::ensure;
use std::io::{self, IsTerminal as _};
use trireme_config::config_file::cluster::backups::Policy;
use trireme_config::settings::{Setting, entries};
use trireme_host::output::printable;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Removals {
    pub guarded: Vec<String>,
    pub others: Vec<String>,
}

impl Removals {
    pub fn from_settings(wanted: &Wanted, state: &State) -> Self {
        let mut removals = Self::default();
        for (subject, change) in wanted.changes(state) {
            let is_guarded = Setting::named(&change.key).is_none_or(Setting::is_guarded);
            let loses_entry = change.after.is_array()
                && entries(&change.before)
                    .iter()
                    .any(|entry| !entries(&change.after).contains(entry));
            if is_guarded && (change.after.is_null() || loses_entry) {
                removals.guarded.push(format!("{subject}: {change}"));
            } else if change.after.is_null() {
                removals.others.push(format!("{subject}: {change}"));
            }
        }
        removals
    }

    pub fn add_backups(&mut self, before: &Policy, after: &Policy) {
        if before.disabled {
            return;
        }
        let mut add = |text: String| self.guarded.push(format!("backups: {text}"));
        if after.disabled {
            return add("the schedule ends".to_owned());
        }
        if let Some(old) = before.bucket()
            && after
                .bucket()
                .is_none_or(|new| (&old.url, &old.endpoint) != (&new.url, &new.endpoint))
        {
            add(format!("{} gets no more backups", old.url));
        }
        if let Some(old) = before.folder.as_ref().filter(|_| before.folder != after.folder) {
            add(format!("{} gets no more backups", old.display()));
        }
        if before.key_file.is_some() && after.key_file.is_some() && before.key_file != after.key_file {
            add("the passphrase comes from another file".to_owned());
        }
        if after.kept() < before.kept() || before.is_cut_short_by(after) {
            let [was, will] = [before, after].map(reach_text);
            add(format!(
                "all but the last {} are deleted, so they reach back {will} instead of {was}",
                after.kept()
            ));
        }
    }

    /// Tells the user of a dry run what the real one will ask.
    pub fn announce(&self) {
        for line in &self.guarded {
            println!("note: this needs a confirmation, or --yes: {}", printable(line));
        }
    }

    pub fn confirm(&self) -> anyhow::Result<()> {
        let list = |lines: &[String]| {
            lines
                .iter()
                .map(|line| format!("\n  {}", printable(line)))
                .collect::<String>()
        };
        // A question that goes into a file would wait forever.
        if !(io::stdin().is_terminal() && io::stderr().is_terminal()) {
            ensure!(
                self.guarded.is_empty(),
                "nothing was changed, because there is no terminal to confirm these removals on; add --yes, or \
                 start from `trireme apply --export`:{}",
                list(&self.guarded)
            );
        } else if *self != Self::default() {
            eprint!(
                "This takes settings away:{}{}\nGo on? [y/N] ",
                list(&self.guarded),
                list(&self.others)
            );
            let mut answer = String::new();
            io::stdin().read_line(&mut answer)?;
            ensure!(
                matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"),
                "nothing was changed"
            );
        }
        Ok(())
    }
}
