//! The arguments whose values are paths, whichever command has them.

use anyhow::bail;
use clap::parser::ValueSource;
use clap::{ArgMatches, Command};
use std::path::PathBuf;

/// Returns the paths that belong to the user's machine, if the command runs in a sandbox: those that were given,
/// and defaults in the current directory.
pub fn named_by_user(command: &Command, matches: &ArgMatches) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for id in command.get_arguments().map(|argument| argument.get_id().as_str()) {
        if let Ok(Some(paths)) = matches.try_get_many::<PathBuf>(id) {
            let is_given = matches.value_source(id) != Some(ValueSource::DefaultValue);
            found.extend(paths.filter(|path| is_given || path.is_relative()).cloned());
        }
    }
    found
}

/// Refuses a URL where a path is expected. `s3://bucket` would otherwise become a local directory named `s3:`.
pub fn refuse_urls(command: &Command, matches: &ArgMatches) -> anyhow::Result<()> {
    for argument in command.get_arguments() {
        let id = argument.get_id().as_str();
        let takes_url = argument.get_value_names().is_some_and(|names| names == ["URL"]);
        if takes_url || !matches!(matches.try_get_many::<PathBuf>(id), Ok(Some(_))) {
            continue;
        }
        let takes_bucket = argument
            .get_value_names()
            .is_some_and(|names| names == ["FILE-OR-BUCKET"]);
        // Only the scheme is quoted, because a URL may contain a password.
        if let Some(scheme) = matches
            .get_raw(id)
            .into_iter()
            .flatten()
            .find_map(|value| scheme(value.to_str()?))
            .filter(|scheme| !takes_bucket || *scheme != "s3")
        {
            let name = argument
                .get_long()
                .map_or_else(|| id.to_uppercase(), |long| format!("--{long}"));
            bail!(
                "{name} must be a path on this machine, not a URL ({scheme}://); mount the storage, or copy the files"
            );
        }
    }
    Ok(())
}

/// Returns the scheme of a URL (RFC 3986, section 3.1).
fn scheme(text: &str) -> Option<&str> {
    let (scheme, _) = text.split_once("://")?;
    let is_valid = scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && scheme
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c));
    is_valid.then_some(scheme)
}
