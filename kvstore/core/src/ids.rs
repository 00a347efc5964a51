//! The ids of members, clusters and leases. Messages and records hold them as plain integers.

use std::fmt;

/// Defines an id type that both `Display` and `Debug` print in hexadecimal, so that it looks the
/// same in all logs.
macro_rules! id {
    ($(#[$doc:meta])* $name:ident($integer:ty), $format:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub $integer);

        impl $name {
            /// Stands for an absent id in messages and records.
            pub const NONE: Self = Self(0);
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, $format, self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
    };
}

id! {
    /// The id of a member, displayed like etcd's `types.ID`.
    MemberId(u64), "{:x}"
}

id! {
    /// The id of a cluster, displayed like etcd's `types.ID`.
    ClusterId(u64), "{:x}"
}

id! {
    /// The id of a lease, displayed as by `etcdctl lease`.
    LeaseId(i64), "{:016x}"
}

/// The id of a member, and that of its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberIds {
    pub cluster: ClusterId,
    pub member: MemberId,
}

#[cfg(test)]
mod tests {
    use super::{ClusterId, LeaseId, MemberId};

    #[test]
    fn ids_are_displayed_as_in_etcd() {
        let member = MemberId(0x8e9e_05c5_2164_694d);
        assert_eq!(
            format!("{member} {member:?}"),
            "8e9e05c52164694d 8e9e05c52164694d"
        );
        assert_eq!(ClusterId(0xabc).to_string(), "abc");
        assert_eq!(LeaseId(0xabc).to_string(), "0000000000000abc");
    }
}
