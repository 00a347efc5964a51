//! Rotates the CAs and keys of a running cluster (`trireme keys rotate`).
//!
//! There are three steps. Each one begins when every machine has finished the one before:
//!
//! 1. [`Trust`](authorities::Step::Trust): every machine trusts the new CAs as well as the old ones, which
//!    still issue certificates.
//! 2. [`Use`](authorities::Step::Use): the new CAs issue certificates, and all existing certificates are
//!    replaced. API servers encrypt with the new key, and stored Secrets are re-encrypted ([`secrets`]).
//! 3. [`Forget`](authorities::Step::Forget): no machine trusts the old CAs.
//!
//! The command takes the [turn](crate::turn) for one machine at a time, and writes that machine and the
//! current step to the store ([`state`]). Servers and store members poll that record, write their new files
//! and restart ([`machine`]). Nodes poll a ConfigMap ([`node`]). Running the command again, on any server,
//! resumes an interrupted rotation.

mod authorities;
pub mod command;
mod front_proxy;
pub mod machine;
pub mod node;
mod secrets;
mod state;

/// The result of polling for a rotation.
enum Found {
    /// No rotation is in progress.
    Quiet,
    /// A rotation is in progress, and there is nothing to do yet.
    Busy,
    /// The files of this process have changed, so it must restart.
    New,
}
