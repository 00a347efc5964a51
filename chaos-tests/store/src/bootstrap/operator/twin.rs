//! After a power failure, most members start without their disks, and found a twin of the store. Then the
//! others start with their data.

use super::{Operator, Order, PRECIOUS, RETRY, TIMEOUT, at_present};
use crate::outcome::Violation;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const APART: &str = "members of two foundings never mix";
const TWIN_VALUE: &str = "of the twin";
/// How long the two stores run side by side: many times as long as an election takes.
const SIDE_BY_SIDE: Duration = Duration::from_secs(6);

impl Operator {
    /// Checks that the store with the value `original` stays apart from its twin, and is whole again once the
    /// disks are mounted.
    pub(super) async fn outlast_a_twin(&self, original: &str) -> Result<(), Violation> {
        let (twins, others) = self.divide();
        for name in &others {
            self.order(Order::Idle(name));
        }
        for name in &twins {
            self.order(Order::Unmount(name));
            if self.machines.is_restored {
                self.order(Order::Restore(name));
            }
            self.order(Order::Start(name));
        }
        // The old members must be gone before the first write is sent.
        sleep(RETRY).await;
        let deadline = Instant::now() + TIMEOUT;
        while self.put(self.any_of(&twins), PRECIOUS, TWIN_VALUE).await.is_err() {
            Self::in_time(
                deadline,
                "a quorum founds a store without the members that aren't running",
            )?;
            sleep(RETRY).await;
        }
        for name in &others {
            self.pause(0..1_000).await;
            self.order(Order::Start(name));
        }
        self.stay_apart(&twins, &others).await?;
        for name in &twins {
            self.order(Order::Mount(name));
        }
        for name in &twins {
            self.pause(0..1_000).await;
            self.order(Order::Start(name));
        }
        self.all_have(original).await
    }

    async fn stay_apart(&self, twins: &[&'static str], others: &[&'static str]) -> Result<(), Violation> {
        let broken = |what: String| Err(Violation::safety(APART, at_present(&what)));
        let until = Instant::now() + SIDE_BY_SIDE;
        while Instant::now() < until {
            let (twin, other) = (self.any_of(twins), self.any_of(others));
            if let Some(value) = self.read_value(other, false).await {
                return broken(format!(
                    "{other} read {value:?} without a quorum of its own store"
                ));
            }
            if self.put(other, "new", "x").await.is_ok() {
                return broken(format!(
                    "{other} accepted a write without a quorum of its own store"
                ));
            }
            if self.read_value(other, true).await.as_deref() == Some(TWIN_VALUE) {
                return broken(format!("{other} has the twin's data"));
            }
            if let Some(value) = self
                .read_value(twin, false)
                .await
                .filter(|value| value != TWIN_VALUE)
            {
                return broken(format!("the twin's member {twin} read {value:?}"));
            }
            sleep(RETRY).await;
        }
        Ok(())
    }
}
