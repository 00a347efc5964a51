use super::*;
use crate::config::Budgets;
use std::future::pending;
use std::pin::pin;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

/// Counts the free seats.
impl Vacate for Semaphore {
    fn vacate(&self) {
        self.add_permits(1);
    }

    fn resume(&self) {
        assert_eq!(self.forget_permits(1), 1);
    }
}

/// A room of 10 MiB.
fn room() -> Arc<WaitingRoom> {
    let budgets = Budgets {
        memory_bytes: 80 << 20,
        store_quota_bytes: None,
    };
    WaitingRoom::new(budgets, &support::Descriptors::with_limit(1024))
}

#[tokio::test(start_paused = true)]
async fn a_seat_is_free_until_the_last_of_several_waits_ends() {
    let seats = Arc::new(Semaphore::new(0));
    let wait = async |time| {
        wait_for(Kept::Bytes(0), pin!(sleep(time))).await;
        seats.available_permits()
    };
    let free = track(async {
        hold_seat(seats.clone(), room().place("ann"));
        tokio::join!(wait(PATIENCE / 2), wait(SECOND), wait(2 * SECOND))
    });
    assert_eq!(free.await, (0, 1, 0));
}

#[tokio::test(start_paused = true)]
async fn large_requests_trade_their_permit_for_room_until_their_party_has_its_share() {
    let room = room();
    let work = Arc::new(Semaphore::new(1));
    let request = async |party, mib: usize| {
        hold_seat(Arc::new(Semaphore::new(0)), room.place(party));
        hold_work(work.clone().try_acquire_owned().unwrap(), 1);
        wait_or_refuse(Kept::Bytes(mib << 20), pending::<()>()).await
    };
    // Abandoned requests leave nothing behind for the second round.
    for _ in 0..2 {
        let mut open = Vec::new();
        for (party, mib, code, free) in [
            ("ann", 3, None, 1),
            ("ann", 3, None, 1),
            ("ann", 1, Some(429), 1),
            ("bob", 1, None, 1),
            ("eve", 50, None, 0),
        ] {
            let mut request = Box::pin(track(request(party, mib)));
            let ended = timeout(SECOND, &mut request).await.ok();
            open.extend(ended.is_none().then_some(request));
            assert_eq!(ended.map(|result| result.unwrap_err().code), code);
            assert_eq!(work.available_permits(), free);
        }
    }
}
