//! Checks a client's write before it enters the log, where every member would have to apply it.
//!
//! Replication would spread a command that fails, or takes too long, to all members. So a command is decoded,
//! and a costly one is rehearsed. What still fails is a rejection that all members share.

use super::Shared;
use crate::status;
use crate::store::read;
use kvstore_core::{Command, Gate, Reservation, Response, needs_rehearsal, rehearse};
use std::sync::Arc;
use tonic::Status;

impl Shared {
    /// Proposes a command that is authorized when it is applied, and returns its response.
    /// Keep the reservation until that response has been sent.
    pub(super) async fn write(&self, command: &Command) -> Result<(Response, Option<Reservation>), Status> {
        let is_costly = needs_rehearsal(command);
        // A client without a login must not fill the log, and a rehearsal's verdict tells about the data.
        if self.store.auth.enabled() && (is_costly || command.header.is_none()) {
            // This member may not know yet that auth was disabled, or that the user has a new permission.
            self.barrier.wait().await?;
            let check = read(&self.store, self.store.view(), command, |view, command| {
                Gate::open(view)?.check(view, command)
            });
            check.await.map_err(status::failed)?;
        }
        let mut reservation = None;
        if is_costly {
            let memory = Arc::clone(&self.store.responses);
            let rehearsal = read(&self.store, self.store.view(), command, move |view, command| {
                let mut reservation = memory.reserve();
                rehearse(view, command, &mut reservation).map(|()| reservation)
            });
            reservation = Some(rehearsal.await.map_err(status::failed)?);
        }
        let response = self.consensus.propose(command).await?;
        Ok((response.map_err(status::rejected)?, reservation))
    }
}
