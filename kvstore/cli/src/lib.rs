//! etcd's command line for a member of the store: `etcd FLAGS` becomes `trireme kvstore FLAGS`.
//!
//! Invariants:
//! - Every flag of etcd 3.4 to 3.8 is known. It works, or is logged as having no effect, or is rejected by
//!   name with a reason. Nothing that matters is ignored silently.
//! - A configuration file replaces everything else. A flag takes precedence over a variable.
//! - What etcd rejects, in whatever combination, is rejected here with the same message.
//!
//! Sources: etcd `server/embed/config.go`, `server/etcdmain/config.go`, `pkg/flags`, Go's `flag`.

mod catalogue;
mod command_line;
mod config_file;
mod environment;
mod flag;
mod help;
mod logging;
mod member;
mod options;
mod readiness;
mod run;
mod settings;
mod tracing_flags;
mod transport;
mod url;
mod validation;
mod value;

pub use help::usage;
pub use options::{ConfigError, Options};
pub use readiness::notify;
pub use run::{Surroundings, main, options};
pub use settings::Settings;
pub use transport::UNSOUND_SUITES;
pub use url::Url;
