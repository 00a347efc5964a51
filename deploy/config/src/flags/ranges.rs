//! The value of `--pod-cidr` and `--service-cidr`.

use anyhow::bail;
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use kuberules::address::sloppy_cidr;
use std::fmt::{self, Display, Formatter};
use std::net::Ipv4Addr;
use std::str::FromStr;

/// The pod range of new clusters, with room for 8,192 nodes. The flag's own default is smaller, because
/// clusters that were started without the flag must keep their range.
///
/// It avoids the defaults of Services (10.96), local clusters (10.200), Podman (10.88), k3s (10.42), Azure
/// (10.224) and the name server of WSL (10.255).
pub const LARGE_POD_CIDR: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(10, 160, 0, 0), 11);

/// An IPv4 CIDR and, in a dual-stack cluster, an IPv6 CIDR after a comma.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ranges {
    pub v4: Ipv4Net,
    pub v6: Option<Ipv6Net>,
}

impl FromStr for Ranges {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let (v4, v6) = match text.split_once(',') {
            Some((v4, v6)) => (v4, Some(v6)),
            None => (text, None),
        };
        let Some(IpNet::V4(v4)) = sloppy_cidr(v4.trim()) else {
            bail!("the first range must be IPv4, as in 10.96.0.0/16");
        };
        let Some(v6) = v6 else {
            return Ok(Self { v4, v6: None });
        };
        match sloppy_cidr(v6.trim()) {
            Some(IpNet::V6(v6)) => Ok(Self { v4, v6: Some(v6) }),
            _ => bail!("the second range must be IPv6"),
        }
    }
}

impl Display for Ranges {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.v6 {
            Some(v6) => write!(f, "{},{v6}", self.v4),
            None => write!(f, "{}", self.v4),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Ranges;

    #[test]
    fn one_family_or_both_are_read_as_they_are_written() {
        for text in ["10.96.0.0/16", "10.96.0.0/16,fd00:96::/112"] {
            let ranges: Ranges = text.parse().expect("good");
            assert_eq!(ranges.to_string(), text);
        }
        for text in ["", "fd00:96::/112", "10.96.0.0/16,10.97.0.0/16", "10.96.0.0/16,"] {
            assert!(text.parse::<Ranges>().is_err(), "{text}");
        }
    }

    #[test]
    fn leading_zeros_are_decimal() {
        let ranges: Ranges = "010.096.0.0/16,fd00::/064".parse().expect("good");
        assert_eq!(ranges.to_string(), "10.96.0.0/16,fd00::/64");
    }
}
