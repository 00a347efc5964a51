//! Finds the repository and the programs under test.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

const BUILD: &str = "cargo build --workspace --bin trireme --examples";

/// The path of `trireme`: the value of `TRIREME_BINARY`, or else the build beside the running program.
///
/// # Panics
/// When it is missing or out of date.
pub fn trireme() -> &'static str {
    static PATH: LazyLock<Result<PathBuf, String>> =
        LazyLock::new(|| match std::env::var("TRIREME_BINARY") {
            Ok(path) => {
                std::fs::canonicalize(&path).map_err(|error| format!("TRIREME_BINARY={path}: {error}"))
            }
            Err(_) => find("trireme"),
        });
    let path = PATH.as_ref().unwrap_or_else(|error| panic!("{error}"));
    path.to_str().expect("a path in UTF-8")
}

/// The path of an example program.
///
/// # Panics
/// When it is missing or out of date.
pub fn example(name: &str) -> PathBuf {
    find(&format!("examples/{name}")).unwrap_or_else(|error| panic!("{error}"))
}

/// The absolute path of a file in the repository.
pub fn repository(file: &str) -> String {
    // Checkouts can share a target directory, so the value at run time comes first.
    let package = std::env::var("CARGO_MANIFEST_DIR").unwrap_or_else(|_| env!("CARGO_MANIFEST_DIR").into());
    let mut parents = Path::new(&package).ancestors();
    let root = parents.find(|directory| directory.join("Cargo.lock").exists());
    format!("{}/{file}", root.expect("the repository").display())
}

/// Finds a program in a directory such as `target/debug`.
fn find(name: &str) -> Result<PathBuf, String> {
    let program = profile_directory(&std::env::current_exe().expect("this program")).join(name);
    if std::env::var_os("TRIREME_JUST_BUILT").is_some() && program.exists() {
        return Ok(program);
    }
    up_to_date(program)
}

/// Cargo puts programs into the profile's directory, and tests into `build/PACKAGE/HASH/out` below it.
fn profile_directory(program: &Path) -> &Path {
    match program.ancestors().into_iter().collect::<Vec<_>>()[..] {
        [_, out, _, _, build, profile, ..] if out.ends_with("out") && build.ends_with("build") => profile,
        _ => program.parent().unwrap_or(program),
    }
}

/// Cargo doesn't build a program for the tests of another package. But `cargo build` lists its
/// sources in a file beside it.
fn up_to_date(program: PathBuf) -> Result<PathBuf, String> {
    let modified = |file: &Path| file.metadata().and_then(|metadata| metadata.modified());
    let name = program.display();
    let built =
        modified(&program).map_err(|error| format!("failed to find {name}: {error}; run `{BUILD}`"))?;
    let rule = std::fs::read_to_string(program.with_extension("d")).unwrap_or_default();
    // Spaces in paths are escaped, as in a Makefile.
    let rule = rule.replace("\\ ", "\0");
    let mut sources = rule
        .split_whitespace()
        .skip(1)
        .map(|source| source.replace('\0', " "));
    let changed = sources.find(|source| {
        !source.contains("/.git/") && modified(Path::new(source)).is_ok_and(|time| time > built)
    });
    match changed {
        Some(source) => Err(format!("{name} is older than {source}; run `{BUILD}`")),
        None => Ok(program),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, UNIX_EPOCH};

    #[test]
    fn a_test_and_a_program_find_the_same_directory() {
        let test = std::env::current_exe().unwrap();
        let profile = profile_directory(&test);
        assert!(profile.join(".cargo-lock").exists(), "{}", profile.display());
        assert_eq!(profile_directory(&profile.join("chaos-load")), profile);
    }

    #[test]
    fn a_missing_or_stale_program_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(name);
        let touch = |name, seconds| {
            let file = std::fs::File::create(path(name)).unwrap();
            file.set_modified(UNIX_EPOCH + Duration::from_secs(seconds))
                .unwrap();
        };
        assert!(up_to_date(path("app")).unwrap_err().contains(BUILD));
        let rule = format!("app: {}/my\\ main.rs\n", directory.path().display());
        std::fs::write(path("app.d"), rule).unwrap();
        touch("my main.rs", 1);
        touch("app", 2);
        assert_eq!(up_to_date(path("app")), Ok(path("app")));
        touch("my main.rs", 3);
        assert!(up_to_date(path("app")).unwrap_err().contains("my main.rs"));
    }
}
