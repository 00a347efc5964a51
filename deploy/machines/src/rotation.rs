//! Replaces the certificate authorities and keys of a running cluster (`trireme keys rotate`).
//!
//! There are three steps. Each one begins when every machine has finished the one before:
//!
//! 1. [`Trust`](authorities::Step::Trust): every machine trusts the new authorities as well as the old ones, which still
//!    issue certificates.
//! 2. [`Use`](authorities::Step::Use): the new authorities issue certificates, and all existing certificates are replaced. API
//!    servers encrypt with the new key, and what is stored is encrypted again ([`secrets`]).
//! 3. [`Forget`](authorities::Step::Forget): no machine trusts the old authorities.
//!
//! The command writes the step, and the machine whose turn it is, into the store ([`board`]). Servers and store members read
//! it there, write their own files and restart with them, one machine at a time ([`machine`]). Nodes follow a ConfigMap
//! ([`node`]). An interrupted rotation continues when the command is run again, on any server.

mod authorities;
mod board;
pub mod command;
mod front_proxy;
pub mod machine;
pub mod node;
mod secrets;
