//! Finds the commit and the profile that are built, and passes them to the binary's crate. Also sends `memcmp` to `memory/`.
//!
//! `git archive` writes the commit into the file `COMMIT`, so a tarball knows it too.
//! Uncommitted changes aren't noticed.

use std::path::Path;
use std::process::Command;

/// How many digits of the commit's hash the version has.
const DIGITS: usize = 8;
const DAY: u64 = 24 * 3600;

fn main() {
    println!("cargo::rustc-link-arg-bins=-Wl,--wrap=memcmp,--wrap=bcmp");
    // Cargo calls every profile that inherits from `dev` "debug".
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
        println!("cargo::rustc-env=TRIREME_BUILD_QUICK=true");
    }
    println!("cargo::rerun-if-changed=COMMIT");
    let archived = std::fs::read_to_string("COMMIT")
        .ok()
        .and_then(|text| parse(&text));
    let commit = archived.or_else(checked_out);
    let mut version = std::env::var("CARGO_PKG_VERSION").unwrap_or_default();
    match commit {
        Some((hash, seconds)) => {
            // The time comes first, so that Debian sorts the builds of one release by age.
            version += &format!("+{}.{}", utc(seconds), &hash[..DIGITS]);
            println!("cargo::rustc-env=TRIREME_BUILD_COMMIT={hash}");
            println!("cargo::rustc-env=TRIREME_BUILD_COMMIT_TIME={seconds}");
        }
        None => {
            println!("cargo::warning=the version names no commit: build from a clone or from `git archive`")
        }
    }
    println!("cargo::rustc-env=TRIREME_BUILD_VERSION={version}");
}

/// Parses a commit's hash and its time in seconds since 1970.
fn parse(text: &str) -> Option<(String, u64)> {
    let (hash, seconds) = text.trim().split_once(' ')?;
    let is_hash = hash.len() >= DIGITS && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hash.then_some((hash.to_owned(), seconds.parse().ok()?))
}

/// Asks git for the commit, and tells cargo which files change with it.
fn checked_out() -> Option<(String, u64)> {
    // A copy of the sources may lie inside another project's repository.
    if !Path::new("../.git").exists() {
        return None;
    }
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for file in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        let path = git(&["rev-parse", "--git-path", file])?;
        // Cargo would run this script at every build for a file that doesn't exist.
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    parse(&git(&["log", "-1", "--no-show-signature", "--format=%H %ct"])?)
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    output.status.success().then_some(text)
}

/// Formats seconds since 1970 as `YYYYMMDDhhmmss`.
fn utc(seconds: u64) -> String {
    let mut year = 1970_u64;
    let mut month = 1;
    let mut days = seconds / DAY;
    loop {
        let is_leap = year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400));
        let length = match month {
            2 => 28 + u64::from(is_leap),
            4 | 6 | 9 | 11 => 30,
            _ => 31,
        };
        if days < length {
            break;
        }
        days -= length;
        (year, month) = if month == 12 {
            (year + 1, 1)
        } else {
            (year, month + 1)
        };
    }
    let hour = seconds % DAY / 3600;
    let minute = seconds / 60 % 60;
    let second = seconds % 60;
    format!("{year}{month:02}{:02}{hour:02}{minute:02}{second:02}", days + 1)
}
