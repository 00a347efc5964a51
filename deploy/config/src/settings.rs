//! What each setting of a server or an agent means for a cluster.
//!
//! The flags say how a value is parsed. The [`TABLE`] says who shares it, how it may change, which values
//! are plausible, and what a restore and a twin do with it. No column has a default.

mod range;
mod table;

pub use range::Range;
pub use table::TABLE;

use crate::machine::Part;

/// A row of the table.
#[derive(Debug)]
pub struct Setting {
    /// The name of the flag.
    pub key: &'static str,
    pub scope: Scope,
    pub mutability: Mutability,
    /// Its treatment by a restore that takes the original's place.
    pub successor: Restored,
    /// Its treatment by a restore that makes a copy.
    pub copy: Restored,
    pub twin: Twin,
    pub range: Range,
}

/// A part of the cluster file whose keys are settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Section {
    Servers,
    Nodes,
    Machines,
}

/// Who has the same value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// All servers.
    Servers,
    /// All nodes, unless a machine has its own value.
    Nodes,
    /// Servers have one value, and nodes another.
    Both,
    /// One machine. `init` and `join` take it from these sections, and `apply` ignores it.
    Own(&'static [Section]),
    /// One machine. It is a directory that `init` and `join` save under this key of this part.
    Directory(Part, &'static str),
}

/// How a value may change once a machine is set up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutability {
    /// It returns to its default if its section omits it.
    Free,
    /// Like `Free`, but a machine's `KEY=VALUE` entries add to those of all nodes.
    Merged,
    /// Security, clients or pods depend on it. Even a script must confirm its removal, or that of an entry.
    Guarded,
    /// It stays if its section omits it, because `init` may have chosen it.
    Kept,
    /// Both `Kept` and `Guarded`. A repeated `init` adds entries, because clients still use the old ones.
    Growing,
    /// It can't change, for this reason.
    Fixed(&'static str),
    /// `init` and `join` act on the flag themselves, and don't copy its value.
    ByCommand,
}

/// Where a restored machine gets a value from, unless the command line gives it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restored {
    /// From the backup.
    Backup,
    /// From this machine's former configuration. The backup's counts only if this machine has saved it.
    Machine,
    /// The restore chooses it, as `init` does.
    Anew,
    /// From nowhere, because it would reach the original or pose as it.
    Dropped,
}

/// What a local cluster does with a value in the file of a real one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Twin {
    Same,
    /// Its machines have their own.
    Anew,
    /// It does without, and says so.
    LeftOut,
    Replaced(&'static str),
}

impl Setting {
    /// Returns `None` for a flag that is no setting, and for a setting of a later release.
    pub fn named(key: &str) -> Option<&'static Self> {
        TABLE.iter().find(|setting| setting.key == key)
    }

    /// Whether this section of a cluster file may have it.
    pub fn is_in(&self, section: Section) -> bool {
        match self.scope {
            Scope::Servers => section == Section::Servers,
            Scope::Nodes => section != Section::Servers,
            Scope::Both => true,
            Scope::Own(sections) => sections.contains(&section),
            Scope::Directory(..) => section == Section::Machines,
        }
    }

    /// Whether it belongs to the cluster's desired state, and not to one machine.
    pub fn is_shared(&self) -> bool {
        matches!(self.scope, Scope::Servers | Scope::Nodes | Scope::Both)
    }

    /// Whether it names a file that the server writes.
    pub fn is_output(&self) -> bool {
        matches!(self.range, Range::Usually(Range::Log))
    }

    /// Whether it stays if its section of a cluster file omits it.
    pub fn is_kept(&self) -> bool {
        matches!(
            self.mutability,
            Mutability::Kept | Mutability::Growing | Mutability::Fixed(_)
        )
    }

    pub fn is_guarded(&self) -> bool {
        matches!(self.mutability, Mutability::Guarded | Mutability::Growing)
    }

    pub fn why_fixed(&self) -> Option<&'static str> {
        match self.mutability {
            Mutability::Fixed(why) => Some(why),
            _ => None,
        }
    }

    /// Returns a machine's entries together with the `common` ones, or `None` if its `own` replace those.
    pub fn merge<'a>(&self, common: &[&'a str], own: &[&'a str]) -> Option<Vec<&'a str>> {
        let name = |entry: &'a str| entry.split('=').next();
        let inherited = common
            .iter()
            .filter(|entry| own.iter().all(|own| name(own) != name(entry)));
        let is_merged = self.mutability == Mutability::Merged && own.iter().any(|own| !own.is_empty());
        is_merged.then(|| inherited.chain(own).copied().collect())
    }
}

/// Returns the entries of a serialized value. A single value is one entry, and the default has none.
pub fn entries(value: &serde_json::Value) -> &[serde_json::Value] {
    match value {
        serde_json::Value::Null => &[],
        serde_json::Value::Array(entries) => entries,
        single => std::slice::from_ref(single),
    }
}

#[cfg(test)]
mod tests {
    use super::{Restored, Scope, TABLE};
    use crate::config_file::has_flag;
    use crate::flags::{Agent, Server};
    use crate::machine::Directories;
    use clap::{Args as _, Command};
    use std::collections::BTreeSet;

    #[test]
    fn each_flag_has_one_row_whose_scope_fits_it() {
        let server = Server::augment_args(Command::new("server"));
        let agent = Agent::augment_args(Command::new("agent"));
        let directories = Directories::augment_args(Command::new("init"));
        let all = [&server, &agent, &directories]
            .into_iter()
            .flat_map(Command::get_arguments);
        let flags: BTreeSet<_> = all.filter_map(clap::Arg::get_long).chain(["no-node"]).collect();
        let rows: BTreeSet<_> = TABLE.iter().map(|row| row.key).collect();
        assert_eq!(flags.symmetric_difference(&rows).collect::<Vec<_>>(), [&""; 0]);
        assert_eq!(rows.len(), TABLE.len());
        for row in TABLE {
            let fits = match row.scope {
                Scope::Servers => has_flag(&server, row.key),
                Scope::Nodes => has_flag(&agent, row.key) && !has_flag(&server, row.key),
                Scope::Both => has_flag(&agent, row.key) && has_flag(&server, row.key),
                Scope::Own(_) | Scope::Directory(..) => true,
            };
            assert!(fits && row.successor != Restored::Dropped, "{}", row.key);
        }
    }
}
