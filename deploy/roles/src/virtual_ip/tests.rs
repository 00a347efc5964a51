use super::{Address, keep};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use test_api::{Faults, Process, World};
use tokio_util::sync::CancellationToken;

#[derive(Default)]
struct Server {
    is_held: AtomicBool,
    is_announced: AtomicBool,
    is_unplugged: AtomicBool,
    /// Whether this server's API server is unresponsive.
    is_cut_off: AtomicBool,
    stop: CancellationToken,
}

impl Address for Server {
    fn check_link(&self) -> io::Result<()> {
        match self.is_unplugged.load(Relaxed) {
            true => Err(io::ErrorKind::NetworkDown.into()),
            false => Ok(()),
        }
    }

    async fn hold(&self) -> io::Result<()> {
        self.check_link().map(|()| self.is_held.store(true, Relaxed))
    }

    async fn announce(&self) -> io::Result<()> {
        self.is_announced.store(self.is_held.load(Relaxed), Relaxed);
        Ok(())
    }

    async fn release(&self) {
        self.is_held.store(false, Relaxed);
        self.is_announced.store(false, Relaxed);
    }
}

fn start(world: &World, name: &'static str) -> Arc<Server> {
    let server = Arc::new(Server::default());
    let inner = Process::new(world, name, Faults::NONE).client();
    let state = Arc::clone(&server);
    let service = tower::service_fn(move |request| {
        let inner = inner.clone();
        let is_cut_off = state.is_cut_off.load(Relaxed);
        async move {
            if is_cut_off {
                std::future::pending::<()>().await;
            }
            inner.send(request).await
        }
    });
    let client = kube::Client::new(service, "default");
    let env = world.env();
    let state = Arc::clone(&server);
    tokio::spawn(async move { keep(state.as_ref(), &client, name, &env, &state.stop).await });
    server
}

#[test]
fn the_address_leaves_a_server_that_is_cut_off_unplugged_or_stopped() {
    for seed in 0..10 {
        World::run(seed, &[], None, |world| async move {
            let all = ["a", "b", "c", "d"].map(|name| start(&world, name));
            let mut healthy = all.to_vec();
            let faults: [fn(&Server); 4] = [
                |server| server.is_cut_off.store(true, Relaxed),
                |server| server.is_unplugged.store(true, Relaxed),
                |server| server.stop.cancel(),
                |_| {},
            ];
            for fault in faults {
                let has_it = |server: &Arc<Server>| server.is_announced.load(Relaxed);
                let holders = || all.iter().filter(|server| server.is_held.load(Relaxed)).count();
                let taken_over = |_: &_| match healthy.iter().any(has_it) {
                    true => Ok(()),
                    false => Err("no healthy server has the address".into()),
                };
                world.settles(taken_over).await;
                // The former holder must have released the address once another server takes over.
                assert_eq!(holders(), 1, "seed {seed}");
                let holder = healthy.iter().position(has_it).expect("a holder");
                fault(&healthy.remove(holder));
            }
        });
    }
}
