use super::{Address, Candidate, Env, Ipv4Addr, Neighbours, Proxy};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use test_api::{Faults, Process, World};
use tokio_util::sync::CancellationToken;

#[derive(Default)]
struct Server {
    /// The number of holders on the link.
    holders: Arc<AtomicUsize>,
    forwards: bool,
    probes: AtomicUsize,
    releases: AtomicUsize,
    is_held: AtomicBool,
    is_announced: AtomicBool,
    is_unplugged: AtomicBool,
    /// Whether this server's API server is unresponsive.
    is_cut_off: AtomicBool,
    stop: CancellationToken,
}

impl Address for Server {
    fn ip(&self) -> Ipv4Addr {
        Ipv4Addr::new(192, 0, 2, 100)
    }

    async fn probe(&self) -> io::Result<Neighbours> {
        self.check_link()?;
        self.probes.fetch_add(1, Relaxed);
        let is_taken = self.holders.load(Relaxed) > usize::from(self.is_held.load(Relaxed));
        tokio::time::sleep(Duration::from_millis(if is_taken { 1 } else { 200 })).await;
        Ok(if is_taken {
            Neighbours::Owner
        } else {
            Neighbours::Others
        })
    }

    async fn proxy(&self, _: &Env) -> Proxy {
        if self.forwards {
            Proxy::Working
        } else {
            Proxy::Absent
        }
    }

    fn check_link(&self) -> io::Result<()> {
        if self.is_unplugged.load(Relaxed) {
            Err(io::ErrorKind::NetworkDown.into())
        } else {
            Ok(())
        }
    }

    async fn hold(&self) -> io::Result<()> {
        self.check_link()?;
        self.holders
            .fetch_add(usize::from(!self.is_held.swap(true, Relaxed)), Relaxed);
        Ok(())
    }

    async fn announce(&self) -> io::Result<()> {
        self.is_announced.store(self.is_held.load(Relaxed), Relaxed);
        Ok(())
    }

    async fn release(&self) {
        self.releases.fetch_add(1, Relaxed);
        self.holders
            .fetch_sub(usize::from(self.is_held.swap(false, Relaxed)), Relaxed);
        self.is_announced.store(false, Relaxed);
    }
}

fn start(world: &World, name: &'static str, server: Server) -> Arc<Server> {
    let server = Arc::new(server);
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
    let candidate = Candidate {
        name: name.to_owned(),
        client: kube::Client::new(service, "default"),
        ready: CancellationToken::new(),
        env: world.env(),
    };
    candidate.ready.cancel();
    let state = Arc::clone(&server);
    tokio::spawn(async move { candidate.keep(state.as_ref(), &state.stop).await });
    server
}

#[test]
fn the_address_leaves_a_server_that_is_cut_off_unplugged_or_stopped() {
    for seed in 0..10 {
        World::run(seed, &[], None, |world| async move {
            let all = ["a", "b", "c", "d"].map(|name| start(&world, name, Server::default()));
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
                let taken_over = |_: &_| {
                    if healthy.iter().any(has_it) {
                        Ok(())
                    } else {
                        Err("no healthy server has the address".into())
                    }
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

#[test]
fn without_a_quorum_the_address_stays_and_still_fails_over() {
    for seed in 0..10 {
        World::run(seed, &[], None, |world| async move {
            let holders = Arc::new(AtomicUsize::new(0));
            let all = ["a", "b", "c", "d"].map(|name| {
                let server = Server {
                    holders: Arc::clone(&holders),
                    forwards: true,
                    ..Server::default()
                };
                start(&world, name, server)
            });
            // The time is simulated.
            let later_holder = async || {
                tokio::time::sleep(Duration::from_secs(30)).await;
                assert_eq!(holders.load(Relaxed), 1, "seed {seed}");
                all.iter()
                    .position(|server| server.is_announced.load(Relaxed))
                    .expect("a holder")
            };
            let first = later_holder().await;
            all[first].is_cut_off.store(true, Relaxed);
            let second = later_holder().await;
            assert_ne!(second, first, "a server with a working API comes first");
            let releases = all[second].releases.load(Relaxed);
            all.iter()
                .for_each(|server| server.is_cut_off.store(true, Relaxed));
            assert_eq!(later_holder().await, second);
            assert_eq!(all[second].releases.load(Relaxed), releases);
            all[second].is_unplugged.store(true, Relaxed);
            assert_ne!(later_holder().await, second);
        });
    }
}

#[test]
fn a_stand_in_is_told_by_its_probes_and_gives_way_to_a_restored_server() {
    for seed in 0..10 {
        World::run(seed, &[], None, |world| async move {
            let holders = Arc::new(AtomicUsize::new(0));
            // The time is simulated.
            let probes_of_holder = async |name, is_cut_off: bool| {
                let server = Server {
                    holders: Arc::clone(&holders),
                    forwards: true,
                    is_cut_off: is_cut_off.into(),
                    ..Server::default()
                };
                let server = start(&world, name, server);
                tokio::time::sleep(Duration::from_secs(30)).await;
                assert!(server.is_announced.load(Relaxed), "seed {seed}");
                assert_eq!(holders.load(Relaxed), 1, "seed {seed}");
                server.probes.store(0, Relaxed);
                tokio::time::sleep(super::machine::STAND_IN_PERIOD).await;
                server.probes.load(Relaxed)
            };
            assert!(probes_of_holder("former", true).await >= 3, "seed {seed}");
            assert_eq!(probes_of_holder("restored", false).await, 0, "seed {seed}");
        });
    }
}
