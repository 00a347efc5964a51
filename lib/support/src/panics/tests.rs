use super::{Panicked, metrics, spawn, supervise};

#[tokio::test]
async fn a_panic_ends_one_task_and_is_counted() {
    let task = spawn("counted task", async {
        tokio::task::yield_now().await;
        panic!("broken")
    });
    let ended: Result<(), _> = task.await.unwrap();
    assert_eq!(ended, Err(Panicked { unit: "counted task" }));
    assert!(metrics().contains("trireme_panics_total{unit=\"counted task\"} 1\n"));
}

#[tokio::test]
async fn a_loop_starts_again_after_a_panic() {
    let mut starts = 0;
    let looping = supervise("loop", || {
        starts += 1;
        async move {
            assert!(starts > 1);
            starts
        }
    });
    assert_eq!(looping.await, 2);
}
