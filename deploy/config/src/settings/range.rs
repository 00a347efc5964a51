//! The plausible values of a setting.
//!
//! A range is narrower than the flag's parser, which must accept all that a machine has ever saved.

use crate::flags::period;
use nodeagent_server::NodeResources;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Component, Path};

/// Fewer bytes of memory or disk space come from a missing unit, or from `m` in place of `Mi`.
const MIN_BYTES: i64 = 1_000_000;
/// More come from a missing `m`.
const MAX_RESERVED_CPUS: i64 = 64;
/// A higher threshold was meant as the share that is used.
const MAX_PERCENT: f64 = 50.0;
/// Every user can create entries in these.
const PUBLIC_DIRECTORIES: [&str; 5] = ["/dev/shm", "/run/lock", "/tmp", "/var/lock", "/var/tmp"];
/// A log in these would damage a file, or fail.
const SYSTEM_DIRECTORIES: [&str; 9] = [
    "/bin", "/boot", "/dev", "/etc", "/lib", "/proc", "/sbin", "/sys", "/usr",
];

/// What a value, or each entry of a list, can be. Bounds are inclusive.
#[derive(Debug)]
pub enum Range {
    /// All that the flag's parser accepts.
    Any,
    Number(f64, f64),
    Time(&'static str, &'static str),
    Size(&'static str, &'static str),
    OneOf(&'static [&'static str]),
    /// A DNS name or an IP address.
    Host,
    /// An IP address that others can reach.
    Address,
    Https,
    Folder,
    /// A directory whose files root obeys, so other users must not be able to write there.
    TrustedFolder,
    /// A file to append to.
    Log,
    /// `RESOURCE=QUANTITY`
    Reservation,
    /// `SIGNAL<AMOUNT` or `SIGNAL=AMOUNT`
    Threshold,
    /// Zero turns the feature off.
    OffOr(&'static Range),
    /// Other values have a use in experiments.
    Usually(&'static Range),
}

impl Range {
    pub fn contains(&self, text: &str) -> bool {
        let path = Path::new(text);
        match *self {
            Self::Any => true,
            Self::Number(min, max) => text.parse().is_ok_and(|number| (min..=max).contains(&number)),
            Self::Time(min, max) => (period(min).ok()..=period(max).ok()).contains(&period(text).ok()),
            Self::Size(min, max) => {
                text.is_empty()
                    || (quantity::whole(min)..=quantity::whole(max)).contains(&quantity::whole(text))
            }
            Self::OneOf(names) => names.contains(&text),
            Self::Host => text.parse::<IpAddr>().is_ok() || is_dns_name(text),
            Self::Address => text.parse().is_ok_and(|address: IpAddr| {
                !(address.is_unspecified()
                    || address.is_loopback()
                    || address.is_multicast()
                    || address == Ipv4Addr::BROADCAST)
            }),
            Self::Https => text
                .parse()
                .is_ok_and(|url: http::Uri| url.scheme_str() == Some("https")),
            Self::Folder => path.is_absolute() && path.parent().is_some(),
            Self::TrustedFolder => {
                Self::Folder.contains(text)
                    && path.components().all(|part| part != Component::ParentDir)
                    && !PUBLIC_DIRECTORIES.iter().any(|public| path.starts_with(public))
            }
            Self::Log if matches!(text, "-" | "/dev/stdout" | "/dev/stderr") => true,
            Self::Log => {
                Self::Folder.contains(text)
                    && path.components().all(|part| part != Component::ParentDir)
                    && !SYSTEM_DIRECTORIES.iter().any(|system| path.starts_with(system))
            }
            Self::Reservation => NodeResources::parse(&[text]).is_ok_and(|reserved| {
                reserved.cpu_milli <= MAX_RESERVED_CPUS * 1000
                    && has_unit(reserved.memory_bytes)
                    && has_unit(reserved.storage_bytes)
            }),
            Self::Threshold => is_threshold(text),
            Self::OffOr(range) => {
                text == "-1" || period(text).is_ok_and(|period| period.is_zero()) || range.contains(text)
            }
            Self::Usually(range) => range.contains(text),
        }
    }
}

fn is_dns_name(text: &str) -> bool {
    let name = text.strip_prefix("*.").unwrap_or(text);
    let name = name.strip_suffix('.').unwrap_or(name);
    let is_mistyped_address = name.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    !is_mistyped_address && crate::machine::check_name(&name.to_lowercase().replace('_', "a")).is_ok()
}

fn has_unit(bytes: i64) -> bool {
    bytes == 0 || bytes >= MIN_BYTES
}

fn is_threshold(text: &str) -> bool {
    let Some((signal, amount)) = text.split_once(['<', '=']) else {
        return true;
    };
    match amount.trim().strip_suffix('%') {
        // As upstream, it turns the signal off.
        Some("100") if text.contains('<') => true,
        Some(percent) => Range::Number(0.0, MAX_PERCENT).contains(percent),
        None => {
            signal.contains("inodes") || signal.contains("pid") || has_unit(quantity::whole(amount.trim()))
        }
    }
}

/// Completes the sentence "expected ...".
impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => write!(f, "any value"),
            Self::Number(min, max) => write!(f, "a number from {min} to {max}"),
            Self::Time(min, max) => write!(f, "a duration from {min} to {max}"),
            Self::Size(min, max) => {
                write!(f, "a size from {min} to {max}, with a unit such as Mi or Gi")
            }
            Self::OneOf(names) => write!(f, "{}", names.join(" or ")),
            Self::Host => write!(
                f,
                "a DNS name or an IP address, without scheme or port; give several as a list"
            ),
            Self::Address => write!(f, "an address that other machines and pods can reach"),
            Self::Https => write!(f, "a URL that starts with https://"),
            Self::Folder => write!(f, "the absolute path of a directory for this purpose"),
            Self::TrustedFolder => write!(f, "the absolute path of a directory that only root can write to"),
            Self::Log => write!(
                f,
                "the absolute path of a log, such as /var/log/trireme-audit.log"
            ),
            Self::Reservation => write!(f, "an amount with its unit, as in cpu=200m or memory=500Mi"),
            Self::Threshold => write!(
                f,
                "what must stay free, not what is used: at most {MAX_PERCENT}%, or an amount such as 500Mi"
            ),
            Self::OffOr(range) => write!(f, "0 or {range}"),
            Self::Usually(range) => range.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Range;

    #[test]
    fn a_directory_that_root_obeys_is_no_public_one() {
        assert!(Range::TrustedFolder.contains("/etc/kubernetes/manifests"));
        for path in ["/tmp", "/var/tmp/pods", "/etc/../tmp/pods", "pods"] {
            assert!(!Range::TrustedFolder.contains(path), "{path}");
        }
    }
}
