//! Suggests `NOUN VERB` for a verb that was typed alone. clap compares a word only with the commands of its level.

use clap::Command;
use clap::error::{ContextKind, ContextValue, Error};
use std::collections::BTreeMap;
use std::ffi::OsString;
use trireme_config::aliases;

/// `arguments` start with the program's name.
pub(super) fn add(mut error: Error, arguments: &[OsString]) -> Error {
    if let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidSubcommand)
        && arguments
            .get(aliases::command_index(arguments))
            .is_some_and(|first| first == word.as_str())
        && let Some(mut similar) = nearest_verbs(word).filter(|paths| !paths.is_empty())
    {
        similar.extend_from_slice(suggestions(&error));
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(similar));
    }
    error
}

/// Returns each `NOUN VERB` whose verb is the name that is nearest to `word`.
fn nearest_verbs(word: &str) -> Option<Vec<String>> {
    let program = super::tree();
    let mut paths = BTreeMap::<&str, Vec<String>>::new();
    for noun in program.get_subcommands().filter(|noun| !noun.is_hide_set()) {
        paths.entry(noun.get_name()).or_default();
        for verb in noun.get_subcommands().filter(|verb| !verb.is_hide_set()) {
            let path = format!("{} {}", noun.get_name(), verb.get_name());
            paths.entry(verb.get_name()).or_default().push(path);
        }
    }
    // clap compares names only while it parses, and takes only static ones. The process is about to exit.
    let names = paths
        .keys()
        .map(|name| Command::new(&*String::from(*name).leak()));
    let flat = Command::new("trireme").subcommands(names);
    match flat.try_get_matches_from(["trireme", word]) {
        Ok(_) => paths.remove(word),
        Err(error) => paths.remove(suggestions(&error).last()?.as_str()),
    }
}

/// Returns the commands that clap suggests. The nearest is last.
fn suggestions(error: &Error) -> &[String] {
    match error.get(ContextKind::SuggestedSubcommand) {
        Some(ContextValue::Strings(names)) => names,
        _ => &[],
    }
}
