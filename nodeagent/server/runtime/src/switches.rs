//! What the agent knows about which built-in parts are turned off.

use kuberules::built_in::Disabled;
use tokio::sync::watch;

pub use kuberules::built_in::Part;

/// The last known list of disabled parts. Until there is one, each part leaves the machine as it is.
#[derive(Default)]
pub struct Switches(watch::Sender<Option<Disabled>>);

impl Switches {
    /// Returns whether the list has changed.
    pub fn set(&self, disabled: Disabled) -> bool {
        self.0
            .send_if_modified(|known| known.replace(disabled) != Some(disabled))
    }

    /// Whether a part is turned on, if that is known.
    pub fn runs(&self, part: Part) -> Option<bool> {
        self.0.borrow().map(|disabled| !disabled.contains(part))
    }

    /// Waits until [`Self::runs`] is known and differs from `seen`, and returns it.
    /// This method is cancel safe.
    pub async fn changed(&self, part: Part, seen: Option<bool>) -> bool {
        let mut changes = self.0.subscribe();
        loop {
            if let Some(is_on) = self.runs(part).filter(|is_on| Some(*is_on) != seen) {
                return is_on;
            }
            changes.changed().await.expect("`self` holds the sender");
        }
    }

    /// Waits until the list is known, and returns whether a part is turned on.
    pub async fn known(&self, part: Part) -> bool {
        self.changed(part, None).await
    }
}
