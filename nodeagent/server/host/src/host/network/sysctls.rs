//! Sets the sysctls that the pod network needs.
//!
//! A sysctl is absent while its kernel module or device is. One that can't be read isn't absent.

use nodeagent_core::{Family, OVERLAY, TUNNEL};
use std::fs;
use std::io;
use std::path::Path;

const FORWARDING: &str = "/proc/sys/net/ipv4/ip_forward";
const FORWARDING_V6: &str = "/proc/sys/net/ipv6/conf/all/forwarding";
const DETECTS_DUPLICATES: &str = "/proc/sys/net/ipv6/conf/default/accept_dad";
const CLOSE_WAIT: &str = "/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_close_wait";
/// kube-proxy's default for `--conntrack-tcp-timeout-close-wait`.
const CLOSE_WAIT_SECONDS: i64 = 3600;

const CONNTRACK_MAX: &str = "/proc/sys/net/netfilter/nf_conntrack_max";
/// kube-proxy's defaults for `--conntrack-max-per-core` and `--conntrack-min`.
const CONNECTIONS_PER_CORE: i64 = 32_768;
const MIN_CONNECTIONS: i64 = 131_072;

/// Enables IP forwarding. Returns the settings that had to be changed.
pub fn enable_forwarding(families: &[Family]) -> io::Result<Vec<&'static str>> {
    let mut changed = Vec::new();
    for family in families {
        let forwarding = match family {
            Family::V4 => FORWARDING,
            Family::V6 => FORWARDING_V6,
        };
        if !is_on(forwarding) {
            if *family == Family::V6 {
                keep_router_advertisements()?;
            }
            turn_on(forwarding)?;
            changed.push(forwarding);
        }
    }
    Ok(changed)
}

/// Passes bridged packets through netfilter, if the kernel can. Otherwise a Service's reply between two pods
/// on one bridge would skip the reverse NAT. Returns the settings that had to be changed.
pub fn keep_filtering_bridges(families: &[Family]) -> io::Result<Vec<&'static str>> {
    let mut changed = Vec::new();
    for family in families {
        let filter = bridge_filter(*family);
        if read(filter)? == Some(0) {
            turn_on(filter)?;
            changed.push(filter);
        }
    }
    Ok(changed)
}

/// Keeps the NAT entry of a half-closed connection for at least an hour. With the kernel's 60 s, a client
/// that has closed its side would lose a slow response from a Service. Does nothing until the module
/// `nf_conntrack` is loaded.
pub fn track_half_closed_connections() -> io::Result<()> {
    match read(CLOSE_WAIT)? {
        Some(seconds) if seconds < CLOSE_WAIT_SECONDS => set(CLOSE_WAIT, &CLOSE_WAIT_SECONDS.to_string()),
        _ => Ok(()),
    }
}

/// Raises the limit of tracked connections to kube-proxy's, because the kernel drops new connections at the
/// limit. It belongs to the whole machine, so a node in a network namespace can't write it.
pub fn track_enough_connections() -> io::Result<()> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let wanted = i64::try_from(cores).unwrap_or(1) * CONNECTIONS_PER_CORE;
    raise_limit(CONNTRACK_MAX, wanted.max(MIN_CONNECTIONS))
}

fn raise_limit(file: &str, wanted: i64) -> io::Result<()> {
    let is_read_only = fs::metadata(file).is_ok_and(|found| found.permissions().readonly());
    // A limit of 0 means none.
    match read(file)? {
        Some(limit @ 1..) if limit < wanted && !is_read_only => set(file, &wanted.to_string()),
        _ => Ok(()),
    }
}

/// Makes bridged packets pass through netfilter. Fails without the kernel module `br_netfilter`.
pub fn filter_bridges(family: Family) -> io::Result<()> {
    let filter = bridge_filter(family);
    if is_on(filter) { Ok(()) } else { turn_on(filter) }
}

/// Loads `br_netfilter` for pods on a bridge. Debian and other distributions don't load it automatically.
pub(crate) async fn load_bridge_module() {
    if !Path::new(bridge_filter(Family::V4)).exists()
        && let Err(error) = super::tools::read("modprobe br_netfilter").await
    {
        tracing::warn!(
            %error,
            "failed to load the kernel module br_netfilter, which Services need if pods are on a bridge"
        );
    }
}

/// Changes strict reverse path filtering to loose on the tunnel devices and the uplink.
/// With a tunnel, a reply can arrive on a different device than the one that sent the request.
pub(super) fn allow_asymmetric_routes(uplink: Option<&str>) {
    let file = |device: &str| format!("/proc/sys/net/ipv4/conf/{device}/rp_filter");
    let loosen = |device: &str| -> io::Result<()> {
        let own = read(file(device))?;
        // The effective `rp_filter` mode is the maximum of the device's setting and the `all` setting.
        // 1 means strict.
        if own.is_some() && own.max(read(file("all"))?) == Some(1) {
            set(&file(device), "2")?;
        }
        Ok(())
    };
    for device in [OVERLAY, TUNNEL].into_iter().chain(uplink) {
        if let Err(error) = loosen(device) {
            tracing::warn!(device, %error, "failed to loosen reverse path filtering");
        }
    }
}

/// Makes the IPv6 addresses of new devices usable at once. The CNI plugin `ptp` gives each port the gateway's
/// address, and duplicate address detection would hold up a pod's first connections for 2 s.
pub fn skip_duplicate_address_detection() -> io::Result<()> {
    match read(DETECTS_DUPLICATES)? {
        None | Some(0) => Ok(()),
        Some(_) => set(DETECTS_DUPLICATES, "0"),
    }
}

/// Sets `accept_ra` to 2. Otherwise a forwarding machine ignores router advertisements, and would
/// lose its default route.
fn keep_router_advertisements() -> io::Result<()> {
    for device in fs::read_dir("/proc/sys/net/ipv6/conf")? {
        let file = device?.path().join("accept_ra");
        if read(&file)? == Some(1) {
            fs::write(file, "2")?;
        }
    }
    Ok(())
}

fn bridge_filter(family: Family) -> &'static str {
    match family {
        Family::V4 => "/proc/sys/net/bridge/bridge-nf-call-iptables",
        Family::V6 => "/proc/sys/net/bridge/bridge-nf-call-ip6tables",
    }
}

/// Returns the value of a sysctl, or `None` if it is absent.
fn read(file: impl AsRef<Path>) -> io::Result<Option<i64>> {
    let file = file.as_ref();
    let parse = |text: String| text.trim().parse::<i64>().map_err(io::Error::other);
    match fs::read_to_string(file).and_then(parse) {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => {
            let text = format!("failed to read {}: {error}", file.display());
            Err(io::Error::new(error.kind(), text))
        }
    }
}

/// A sysctl that can't be read counts as off, so that the caller writes it.
fn is_on(file: &str) -> bool {
    fs::read(file).is_ok_and(|value| value.starts_with(b"1"))
}

fn turn_on(file: &str) -> io::Result<()> {
    set(file, "1")
}

fn set(file: &str, value: &str) -> io::Result<()> {
    fs::write(file, value)
        .map_err(|error| io::Error::new(error.kind(), format!("failed to set {file}: {error}")))
}

#[cfg(test)]
mod tests {
    use super::{fs, raise_limit};
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn a_limit_is_raised_only_if_it_is_too_low_and_writable() {
        for (before, mode, after) in [
            ("5\n", 0o644, "10"),
            ("5\n", 0o444, "5\n"),
            ("0\n", 0o644, "0\n"),
            ("11\n", 0o644, "11\n"),
        ] {
            let file = tempfile::NamedTempFile::new().unwrap();
            fs::write(&file, before).unwrap();
            fs::set_permissions(&file, fs::Permissions::from_mode(mode)).unwrap();
            raise_limit(file.path().to_str().unwrap(), 10).unwrap();
            assert_eq!(fs::read_to_string(&file).unwrap(), after);
        }
    }

    #[test]
    fn an_unreadable_sysctl_is_not_absent() {
        let dir = tempfile::tempdir().unwrap();
        let raise = |name: &str| raise_limit(dir.path().join(name).to_str().unwrap(), 10);
        raise("absent").unwrap();
        fs::create_dir(dir.path().join("unreadable")).unwrap();
        fs::write(dir.path().join("garbled"), "many").unwrap();
        for name in ["unreadable", "garbled"] {
            let error = raise(name).unwrap_err().to_string();
            assert!(
                error.starts_with("failed to read") && error.contains(name),
                "{error}"
            );
        }
    }
}
