//! The sections of the cluster file whose keys are flags.

use super::Flags;
use crate::config_file::{kubelet, value};
use crate::flags::{Agent, Server, StoreTimers, names_file};
use crate::machine::Directories;
use crate::settings::{Section, Setting, TABLE};
use anyhow::{Context as _, ensure};
use clap::error::ContextKind;
use clap::{Arg, ArgAction, Args as _, Command};
use yaml::Node;

/// The keys of k3s and kubeadm, in lower case and without hyphens, and ours for them.
const SYNONYMS: [(&str, &str); 9] = [
    ("tlssan", "endpoint"),
    ("certsans", "endpoint"),
    ("controlplaneendpoint", "endpoint"),
    ("clustercidr", "pod-cidr"),
    ("podsubnet", "pod-cidr"),
    ("servicesubnet", "service-cidr"),
    ("labels", "node-labels"),
    ("taints", "register-with-taints"),
    ("nodetaint", "register-with-taints"),
];

impl Section {
    pub const ALL: [Self; 3] = [Self::Servers, Self::Nodes, Self::Machines];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Servers => "servers",
            Self::Nodes => "nodes",
            Self::Machines => "machines",
        }
    }

    pub(super) fn keys(self) -> Vec<Arg> {
        let command = Command::new("section");
        let no_node = Arg::new("no-node").long("no-node").action(ArgAction::SetTrue);
        let command = match self {
            Self::Servers => Server::augment_args(command),
            Self::Nodes => Agent::augment_args(command),
            Self::Machines => {
                StoreTimers::augment_args(Directories::augment_args(Agent::augment_args(command)))
                    .arg(no_node.help("Run no pods on this server"))
            }
        };
        let belongs = |flag: &&Arg| {
            flag.get_long()
                .and_then(Setting::named)
                .is_some_and(|setting| setting.is_in(self))
        };
        command.get_arguments().filter(belongs).cloned().collect()
    }

    pub(super) fn parse(self, entries: &[(&str, &Node)]) -> anyhow::Result<Flags> {
        let keys = self.keys();
        let mut flags = Flags::new();
        for &(key, node) in entries {
            let line = node.line;
            let flag = keys.iter().find(|flag| flag.get_long() == Some(key));
            let flag =
                flag.with_context(|| format!("line {line}: unknown key `{key}`; {}", self.hint(key)))?;
            let words = value::flags(flag, key, node)?;
            let is_output = Setting::named(key).is_some_and(Setting::is_output);
            let is_absolute = |word: &String| {
                word.starts_with(&format!("--{key}=/")) || is_output && *word == format!("--{key}=-")
            };
            ensure!(
                !names_file(flag) || words.iter().all(is_absolute),
                "line {line}: {key}: expected an absolute path"
            );
            flags.insert(key.to_owned(), words);
        }
        Ok(flags)
    }

    /// Says what may be meant by a key that this section lacks.
    fn hint(self, key: &str) -> String {
        let letters = |key: &str| key.replace(['-', '_'], "").to_lowercase();
        let synonym = SYNONYMS.iter().find(|(theirs, _)| *theirs == letters(key));
        let meant = letters(
            synonym
                .map(|(_, ours)| *ours)
                .or(kubelet::flag(key))
                .unwrap_or(key),
        );
        if let Some(setting) = TABLE.iter().find(|setting| letters(setting.key) == meant)
            && let Some(section) = [self]
                .into_iter()
                .chain(Self::ALL)
                .find(|section| setting.is_in(*section))
        {
            return format!("use `{}` under `{}`", setting.key, section.name());
        }
        let own = TABLE.iter().filter(|setting| setting.is_in(self));
        let command =
            Command::new("section").args(own.map(|setting| Arg::new(setting.key).long(setting.key)));
        let error = command
            .try_get_matches_from(["section", &format!("--{key}")])
            .err();
        let similar = error.and_then(|error| Some(error.get(ContextKind::SuggestedArg)?.to_string()));
        let similar = similar.map(|flag| format!("a similar one is `{}`", flag.trim_start_matches('-')));
        kubelet::advice(key)
            .or(similar)
            .unwrap_or_else(|| "`trireme apply --schema` lists the keys".to_owned())
    }
}
