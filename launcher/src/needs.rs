//! What a command needs of the client. Only `trireme` can parse a command line, so it fills this in.

use crate::outputs::DEFAULT_REPORT;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Needs {
    #[serde(rename = "words")]
    pub purpose: Purpose,
    /// The files that the command reads or writes, as they were typed.
    pub paths: Vec<PathBuf>,
    /// The directory that the command fills with reports.
    pub report: Option<PathBuf>,
}

/// What a command does, as far as the client treats it differently.
///
/// It is sent as the name of such a command, because a cluster keeps the image of 0.4.0 until it is restarted.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<String>", into = "&'static [&'static str]")]
pub enum Purpose {
    /// It may read standard input, for a shell, a passphrase or a confirmation.
    Dialogue,
    Upgrade,
    Mount,
    ShowService,
    BuildImage,
    #[default]
    Other,
}

impl From<Purpose> for &'static [&'static str] {
    fn from(purpose: Purpose) -> Self {
        match purpose {
            Purpose::Dialogue => &["ssh"],
            Purpose::Upgrade => &["upgrade"],
            Purpose::Mount => &["mount"],
            Purpose::ShowService => &["service"],
            Purpose::BuildImage => &["image", "build"],
            Purpose::Other => &[],
        }
    }
}

impl From<Vec<String>> for Purpose {
    fn from(words: Vec<String>) -> Self {
        match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            ["ssh" | "backup" | "undo" | "apply", ..] => Self::Dialogue,
            ["upgrade"] => Self::Upgrade,
            ["mount"] => Self::Mount,
            ["service"] => Self::ShowService,
            ["image", "build"] => Self::BuildImage,
            _ => Self::Other,
        }
    }
}

impl Needs {
    /// With this variable, `trireme` prints the needs of its command line as JSON, and does nothing else.
    pub const QUERY: &str = "TRIREME_ENCLOSURE_QUERY";

    /// Returns the absolute paths of the command's files: as given, and with the links and `..` of their
    /// directories resolved.
    pub fn files(&self) -> std::io::Result<Vec<PathBuf>> {
        let resolve = |path: &PathBuf| {
            let path = std::path::absolute(path)?;
            let resolved = path
                .ancestors()
                .skip(1)
                .find_map(|known| Some(known.canonicalize().ok()?.join(path.strip_prefix(known).ok()?)));
            Ok([Some(path), resolved])
        };
        let pairs: std::io::Result<Vec<_>> = self.named().map(resolve).collect();
        Ok(pairs?.into_iter().flatten().flatten().collect())
    }

    /// Leaves out standard input and buckets.
    pub(crate) fn named(&self) -> impl Iterator<Item = &PathBuf> {
        let paths = self.paths.iter();
        paths.filter(|path| *path != Path::new("-") && !path.starts_with("s3:"))
    }

    /// Returns a path that is neither one of `words`, nor the value of a flag among them, nor a default.
    pub(crate) fn unnamed(&self, words: &[String]) -> Option<&PathBuf> {
        let values = words.iter().filter_map(|word| match word.strip_prefix("--") {
            Some(flag) => Some(flag.split_once('=')?.1),
            None if word.starts_with('-') => Some(word.get(2..)?.trim_start_matches('=')),
            None => Some(word.as_str()),
        });
        let given: Vec<_> = values.chain([DEFAULT_REPORT]).map(Path::new).collect();
        self.named().find(|path| !given.contains(&path.as_path()))
    }

    /// The engine reads all input that is attached, so only commands that may use it get it.
    /// Others would take a script's input, or stop in the background.
    pub(crate) fn takes_input(&self) -> bool {
        self.purpose == Purpose::Dialogue || self.paths.iter().any(|path| path == Path::new("-"))
    }
}

#[cfg(test)]
mod tests {
    use super::{Needs, Purpose};

    #[test]
    fn a_purpose_survives_the_way_to_the_client() {
        use Purpose::{BuildImage, Dialogue, Mount, Other, ShowService, Upgrade};
        for purpose in [Dialogue, Upgrade, Mount, ShowService, BuildImage, Other] {
            let sent = serde_json::to_string(&purpose).unwrap();
            assert_eq!(serde_json::from_str::<Purpose>(&sent).unwrap(), purpose);
        }
    }

    #[test]
    fn a_path_must_be_a_whole_word_or_the_value_of_a_flag() {
        let words = ["up", "--restore=/b/a", "--key-file", "../key", "-f/c/"].map(str::to_owned);
        for (path, is_named) in [
            ("/b/a", true),
            ("../key", true),
            ("/c", true),
            ("chaos-report", true),
            ("/a", false),
            ("/b", false),
            ("key", false),
            ("/c/../d", false),
        ] {
            let needs = Needs {
                paths: vec![path.into()],
                ..Needs::default()
            };
            assert_eq!(needs.unnamed(&words).is_none(), is_named, "{path}");
        }
    }
}
