//! Checks that the container runtime responds, and that it still gets security fixes.

use super::Node;
use super::finding::{Check, Finding};
use super::programs::{Version, find, version};
use jiff::civil::{Date, date};
use nodeagent_server::programs::BUNDLED_RUNTIME;
use trireme_host::output::explain;

const RUNTIME: Check = Check("runtime");
const OLDEST: Version = Version(1, 6, 0);
/// The bundled containerd. Its line has ended upstream, but Debian adds the later security fixes to it.
const BUNDLED: Version = Version(2, 1, 9);
/// The bundled runc. Earlier versions have known escapes from containers, unless a distribution has patched them.
const RUNC: Version = Version(1, 3, 6);
/// When each line of containerd gets its last fix, by that project's `RELEASES.md`.
const ENDS: [((u32, u32), Date); 7] = [
    ((1, 6), date(2025, 8, 23)),
    ((1, 7), date(2026, 9, 30)),
    ((2, 0), date(2027, 3, 31)),
    ((2, 1), date(2026, 7, 3)),
    ((2, 2), date(2026, 11, 6)),
    ((2, 3), date(2028, 4, 30)),
    ((2, 4), date(2027, 5, 16)),
];

/// Whose containerd a node uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    Bundle,
    /// The agent runs the machine's program, because the installation lacks the bundle.
    Machine,
    /// The operator has named the socket of the machine's service.
    Endpoint,
}

impl Origin {
    fn remedy(self) -> &'static str {
        match self {
            Self::Bundle | Self::Machine => {
                "install this release's package or archive, which brings a patched runtime, and restart the agent"
            }
            Self::Endpoint => "upgrade the machine's runtime",
        }
    }
}

pub async fn examine(node: &Node) -> Finding {
    if let Err(error) = node.runtime.check() {
        return RUNTIME.error(explain(&error), "correct that flag or file");
    }
    match node.runtime.reach().await {
        Ok(None) => own(),
        Ok(Some(runtime)) if runtime.starts_with("containerd ") => {
            judge(Version::find(&runtime), None, Origin::Endpoint, today())
        }
        Ok(Some(runtime)) => RUNTIME.ok(format!("{runtime} responds")),
        Err(error) => RUNTIME.error(explain(&error), "start the runtime, with its CRI service enabled"),
    }
}

/// Judges the containerd that the agent runs itself.
pub fn own() -> Finding {
    let is_bundled =
        find("containerd").is_some_and(|file| file.ends_with(format!("{BUNDLED_RUNTIME}/containerd")));
    let origin = if is_bundled {
        Origin::Bundle
    } else {
        Origin::Machine
    };
    let [containerd, runc] = ["containerd", "runc"].map(|program| version(program, &["--version"]));
    judge(containerd, runc, origin, today())
}

fn today() -> Date {
    support::Env::production()
        .clock
        .now()
        .to_zoned(jiff::tz::TimeZone::UTC)
        .date()
}

fn judge(containerd: Option<Version>, runc: Option<Version>, origin: Origin, today: Date) -> Finding {
    let Some(containerd) = containerd else {
        return RUNTIME.unknown("containerd doesn't tell its version");
    };
    if containerd < OLDEST {
        return RUNTIME.error(format!("containerd {containerd} is too old"), origin.remedy());
    }
    let is_patched = origin == Origin::Bundle && containerd >= BUNDLED;
    let end = ENDS
        .iter()
        .find(|(line, _)| *line == (containerd.0, containerd.1));
    let ended = end.filter(|(_, end)| *end < today && !is_patched);
    let flaws = [
        ended.map(|(_, end)| format!("containerd {containerd} reached its end of life on {end}")),
        runc.filter(|runc| *runc < RUNC)
            .map(|runc| format!("runc {runc} may lack the fixes for known escapes from containers")),
    ];
    let flaws: Vec<_> = flaws.into_iter().flatten().collect();
    if !flaws.is_empty() {
        return RUNTIME.warning(flaws.join(", and "), origin.remedy());
    }
    let runc = runc.map(|runc| format!(" with runc {runc}")).unwrap_or_default();
    let bundled = if is_patched { ", bundled" } else { "" };
    RUNTIME.ok(format!("containerd {containerd}{runc}{bundled}"))
}

#[cfg(test)]
mod tests {
    use super::super::finding::Verdict;
    use super::{BUNDLED, Origin, RUNC, Version, date, judge};

    #[test]
    fn a_runtime_that_gets_no_more_fixes_is_named() {
        let debian = "containerd github.com/containerd/containerd 1.6.20~ds1 1.6.20~ds1-1+deb12u3";
        for (containerd, runc, origin, verdict, words) in [
            (
                debian,
                "runc version 1.1.5+ds1",
                Origin::Machine,
                Verdict::Warning,
                "2025-08-23, and runc 1.1.5",
            ),
            (
                "1.7.24",
                "1.3.6",
                Origin::Bundle,
                Verdict::Warning,
                "end of life on 2026-09-30",
            ),
            ("2.1.9", "1.3.6", Origin::Bundle, Verdict::Ok, "bundled"),
            (
                "containerd v2.1.9",
                "",
                Origin::Endpoint,
                Verdict::Warning,
                "end of life",
            ),
            (
                "containerd/v2 v2.3.9",
                "1.1.5",
                Origin::Machine,
                Verdict::Warning,
                "runc 1.1.5",
            ),
            (
                "containerd/v2 v2.3.9",
                "1.4.3",
                Origin::Machine,
                Verdict::Ok,
                "2.3.9",
            ),
            ("2.9.0", "", Origin::Endpoint, Verdict::Ok, "2.9.0"),
            (
                "containerd.io 1.4.13",
                "",
                Origin::Machine,
                Verdict::Error,
                "too old",
            ),
            ("", "", Origin::Machine, Verdict::Unknown, "version"),
        ] {
            let finding = judge(
                Version::find(containerd),
                Version::find(runc),
                origin,
                date(2027, 1, 10),
            );
            assert!(
                finding.verdict == verdict && finding.message.contains(words),
                "{finding}"
            );
        }
    }

    #[test]
    fn the_bundled_versions_are_the_pinned_ones() {
        let pins = include_str!("../../../packaging/bundle/pins.txt");
        assert!(pins.contains(&format!("/containerd_{BUNDLED}+")));
        assert!(pins.contains(&format!("/runc_{RUNC}+")));
    }
}
