//! Store members that hold far more data than their cgroups have memory.

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use proto::etcdserverpb::cluster_client::ClusterClient;
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::lease_client::LeaseClient;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::etcdserverpb::request_op::Request as Op;
use proto::etcdserverpb::watch_client::WatchClient;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::*;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use test_harness::{Daemons, StoreMember, paths};
use test_ports::free_port;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

/// The keys under `data/leased/` have this lease.
const LEASE: i64 = 1;
const PATIENCE: Duration = Duration::from_secs(1200);

#[test]
fn members_with_384_mib_take_every_request_over_800_mb() {
    exercise(384, 800);
}

mod long {
    /// It needs about 50 GB of disk.
    #[test]
    fn members_with_512_mib_take_every_request_over_5_gb() {
        super::exercise(512, 5000);
    }
}

/// Members in cgroups of their own.
struct Store {
    members: Vec<StoreMember>,
    daemons: Daemons,
    cgroups: Vec<PathBuf>,
    memory_mib: u64,
    began: Instant,
}

impl Store {
    fn start(memory_mib: u64) -> Self {
        let member = |number| StoreMember {
            name: format!("m{number}"),
            address: ([127, 0, 0, 1], free_port()).into(),
            peer_port: free_port(),
            data: format!("m{number}"),
        };
        let mut store = Self {
            members: (0..4).map(member).collect(),
            daemons: Daemons::temporary(Path::new("/var/tmp")).expect("a directory"),
            cgroups: Vec::new(),
            memory_mib,
            began: Instant::now(),
        };
        (0..3).for_each(|number| store.spawn(number, 3, "new"));
        store
    }

    fn spawn(&mut self, number: usize, size: usize, state: &str) {
        let (parent, limit) = match Path::new("/sys/fs/cgroup/memory") {
            v1 if v1.is_dir() => (v1, "memory.limit_in_bytes"),
            _ => (Path::new("/sys/fs/cgroup"), "memory.max"),
        };
        let cgroup = parent.join(format!("trireme-store-{}", self.members[number].peer_port));
        std::fs::create_dir_all(&cgroup).expect("a cgroup");
        self.cgroups.push(cgroup.clone());
        std::fs::write(cgroup.join(limit), (self.memory_mib << 20).to_string()).expect("a limit");
        let script = format!("echo 0 > {}/cgroup.procs; exec \"$@\"", cgroup.display());
        let mut arguments = ["-ec", &script, "sh", paths::trireme(), "kvstore"]
            .map(String::from)
            .to_vec();
        arguments.extend(self.members[number].flags("http", &self.members[..size]));
        arguments.push(format!("--initial-cluster-state={state}"));
        self.daemons
            .spawn(&self.members[number].name, "sh", arguments)
            .expect("a member");
    }

    fn channel(&self, number: usize) -> Channel {
        let url = format!("http://{}", self.members[number].address);
        Channel::from_shared(url).expect("a URL").connect_lazy()
    }

    fn kv(&self, number: usize) -> KvClient<Channel> {
        KvClient::new(self.channel(number)).max_decoding_message_size(usize::MAX)
    }

    /// Checks that all members still run, and prints the most memory that each has had.
    fn passed(&mut self, step: &str) {
        self.daemons
            .check()
            .unwrap_or_else(|error| panic!("{step}: {error:#}"));
        let peak = |pid| {
            let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("a status");
            let kib = status
                .lines()
                .find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next());
            kib.expect("a peak").parse::<u64>().expect("a number") >> 10
        };
        let peaks: Vec<u64> = self.daemons.pids().into_iter().map(peak).collect();
        println!(
            "{:>5} s  {step}: at most {peaks:?} MiB",
            self.began.elapsed().as_secs()
        );
    }

    /// Repeats a request that is safe to repeat while the members are busy, as etcd's clients do.
    async fn until<T>(&mut self, step: &str, attempt: impl AsyncFn(&Self) -> Result<T, Status>) -> T {
        let deadline = Instant::now() + PATIENCE;
        loop {
            self.daemons
                .check()
                .unwrap_or_else(|error| panic!("{step}: {error:#}"));
            match attempt(self).await {
                Ok(value) => return value,
                // A member that isn't ready yet resets its connections, which tonic reports as `Unknown`.
                Err(status)
                    if matches!(status.code(), Code::Unavailable | Code::Unknown)
                        && Instant::now() < deadline =>
                {
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
                Err(status) => panic!("{step}: {status}"),
            }
        }
    }

    async fn range(&mut self, step: &str, request: RangeRequest) -> RangeResponse {
        let response = self.until(step, async |store| store.kv(1).range(request.clone()).await);
        let response = response.await.into_inner();
        self.passed(step);
        response
    }

    async fn refuses<T>(
        &mut self,
        step: &str,
        attempt: impl AsyncFn(KvClient<Channel>) -> Result<T, Status>,
    ) {
        self.until(step, async |store| match attempt(store.kv(1)).await {
            Err(status) if status.code() == Code::ResourceExhausted => Ok(()),
            Err(status) => Err(status),
            Ok(_) => panic!("{step} was served"),
        })
        .await;
        self.passed(step);
    }

    async fn watch(&self, number: usize, create: WatchCreateRequest) -> Streaming<WatchResponse> {
        let request = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create)),
        };
        let mut client = WatchClient::new(self.channel(number)).max_decoding_message_size(usize::MAX);
        let mut responses = client
            .watch(stream::iter([request]))
            .await
            .expect("a watch")
            .into_inner();
        assert!(next(&mut responses).await.created);
        responses
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for member in &self.members {
                eprintln!("{}: {}", member.name, self.daemons.log_tail(&member.name));
            }
        }
        self.daemons.kill();
        for cgroup in &self.cgroups {
            if let Err(error) = std::fs::remove_dir(cgroup) {
                eprintln!("failed to remove {}: {error}", cgroup.display());
            }
        }
    }
}

async fn next<T>(stream: &mut Streaming<T>) -> T {
    stream
        .message()
        .await
        .expect("a working stream")
        .expect("a message")
}

fn prefix(prefix: &str) -> RangeRequest {
    RangeRequest {
        key: format!("{prefix}/").into(),
        range_end: format!("{prefix}0").into(),
        ..RangeRequest::default()
    }
}

fn deletion(prev_kv: bool) -> DeleteRangeRequest {
    let RangeRequest { key, range_end, .. } = prefix("data");
    DeleteRangeRequest {
        key,
        range_end,
        prev_kv,
    }
}

fn events(start_revision: i64, fragment: bool, prev_kv: bool) -> WatchCreateRequest {
    let RangeRequest { key, range_end, .. } = prefix("data");
    WatchCreateRequest {
        key,
        range_end,
        start_revision,
        fragment,
        prev_kv,
        ..WatchCreateRequest::default()
    }
}

fn txn(ops: impl IntoIterator<Item = Op>) -> TxnRequest {
    TxnRequest {
        success: ops
            .into_iter()
            .map(|op| RequestOp { request: Some(op) })
            .collect(),
        ..TxnRequest::default()
    }
}

fn exercise(memory_mib: u64, megabytes: usize) {
    let mut store = Store::start(memory_mib);
    tokio::runtime::Runtime::new()
        .expect("a runtime")
        .block_on(async {
            let (keys, leased) = fill(&mut store, megabytes).await;
            let stop = Arc::new(AtomicBool::new(false));
            let probes = tokio::spawn(probe(store.kv(2), Arc::clone(&stop)));
            // This watcher never reads its events.
            let _stuck = store.watch(0, events(1, false, true)).await;
            read(&mut store, keys, megabytes).await;
            maintain(&mut store, megabytes).await;
            delete(&mut store, keys, leased).await;
            stop.store(true, Ordering::Relaxed);
            let acknowledged = probes.await.expect("the probes");
            assert!(!acknowledged.is_empty());
            for number in 0..4 {
                let kept = store.until("probes", async |store| {
                    store.kv(number).range(prefix("probe")).await
                });
                let kept: Vec<Bytes> = kept.await.into_inner().kvs.into_iter().map(|kv| kv.key).collect();
                assert!(acknowledged.iter().all(|key| kept.binary_search(key).is_ok()));
            }
            store.passed(&format!(
                "all {} acknowledged probes are kept",
                acknowledged.len()
            ));
        });
}

/// Writes random values: half of the bytes in values of 1 MB, and the rest in values of 2 kB, some of them with
/// a lease. Returns the number of all keys, and of those with the lease.
async fn fill(store: &mut Store, megabytes: usize) -> (i64, i64) {
    let grant = LeaseGrantRequest {
        id: LEASE,
        ttl: 100_000,
    };
    let granted = async |store: &Store| LeaseClient::new(store.channel(0)).lease_grant(grant).await;
    store.until("a lease", granted).await;
    let random = support::Random::seeded(1);
    let mut noise = vec![0; 8 << 20];
    random.fill(&mut noise);
    let noise = Bytes::from(noise);
    let (mut keys, mut leased) = (0, 0);
    for megabyte in 0..megabytes {
        let (kind, lease, batches, count, bytes): (_, _, usize, usize, usize) = match megabyte % 10 {
            0..5 => ("large", 0, 1, 1, 1_000_000),
            5 => ("leased", LEASE, 4, 125, 2000),
            _ => ("small", 0, 4, 125, 2000),
        };
        let batch = |batch: usize| {
            txn((0..count).map(|number| {
                // Compression looks at far less data than lies between two uses of the same noise.
                let at = (megabyte % 8) * 1_000_000 + (batch * count + number) * bytes;
                Op::RequestPut(PutRequest {
                    key: format!("data/{kind}/{megabyte:05}/{batch}/{number:03}").into(),
                    value: noise.slice(at..at + bytes),
                    lease,
                    ..PutRequest::default()
                })
            }))
        };
        let write = async |store: &Store| {
            let kv = store.kv(0);
            let writes = (0..batches).map(async |number| kv.clone().txn(batch(number)).await);
            futures::future::try_join_all(writes).await
        };
        store.until("the data", write).await;
        keys += (batches * count) as i64;
        leased += lease * (batches * count) as i64;
    }
    store.passed(&format!("{megabytes} MB in {keys} keys"));
    (keys, leased)
}

/// Creates a key ten times a second. Returns those whose puts were acknowledged.
async fn probe(mut kv: KvClient<Channel>, stop: Arc<AtomicBool>) -> Vec<Bytes> {
    let mut acknowledged = Vec::new();
    for number in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let key = Bytes::from(format!("probe/{number:07}"));
        let put = PutRequest {
            key: key.clone(),
            ..PutRequest::default()
        };
        acknowledged.extend(kv.put(put).await.map(|_| key));
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    acknowledged
}

async fn read(store: &mut Store, keys: i64, megabytes: usize) {
    let all = || prefix("data");
    let counted = store
        .range(
            "a count",
            RangeRequest {
                count_only: true,
                ..all()
            },
        )
        .await;
    assert_eq!(counted.count, keys);
    let revision = counted.header.expect("a header").revision;
    let names = store
        .range(
            "all keys",
            RangeRequest {
                keys_only: true,
                revision,
                ..all()
            },
        )
        .await;
    assert_eq!(names.kvs.len() as i64, keys);
    // No gRPC message has more than 2 GiB.
    let most = names
        .kvs
        .iter()
        .take_while(|kv| kv.key.starts_with(b"data/large"))
        .count()
        .min(1000);
    let values = store
        .range(
            "a range that is larger than memory",
            RangeRequest {
                limit: most as i64,
                ..all()
            },
        )
        .await;
    assert_eq!(
        values.kvs.iter().map(|kv| kv.value.len()).sum::<usize>(),
        most * 1_000_000
    );
    drop((names, values));
    let sorted = |limit| RangeRequest {
        limit,
        sort_target: SortTarget::Value.into(),
        sort_order: SortOrder::Descend.into(),
        ..all()
    };
    assert_eq!(
        store.range("the ten greatest values", sorted(10)).await.kvs.len(),
        10
    );
    let filtered = store
        .range(
            "a filter",
            RangeRequest {
                min_mod_revision: revision + 1,
                ..all()
            },
        )
        .await;
    assert_eq!((filtered.kvs.len(), filtered.count), (0, keys));
    store
        .refuses("sorting all values", async |mut kv| kv.range(sorted(0)).await)
        .await;
    store
        .refuses("a deletion with previous values", async |mut kv| {
            kv.delete_range(deletion(true)).await
        })
        .await;
    let read_and_delete = txn([Op::RequestRange(all()), Op::RequestDeleteRange(deletion(false))]);
    store
        .refuses("a transaction that returns all values", async |mut kv| {
            kv.txn(read_and_delete.clone()).await
        })
        .await;

    let compared = TxnRequest {
        compare: vec![Compare {
            key: all().key,
            range_end: all().range_end,
            result: compare::CompareResult::NotEqual.into(),
            target: compare::CompareTarget::Value.into(),
            target_union: None,
        }],
        ..txn([Op::RequestPut(PutRequest {
            key: "compared".into(),
            ..PutRequest::default()
        })])
    };
    // The comparison may outlast the request, so its effect is what counts.
    let _ = store.kv(1).txn(compared).await;
    let effect = RangeRequest {
        key: "compared".into(),
        ..RangeRequest::default()
    };
    assert_eq!(store.range("a comparison of all values", effect).await.count, 1);

    let chunks = store
        .until("a stream", async |store| store.kv(1).range_stream(all()).await)
        .await;
    let bytes = chunks.into_inner().fold(0, async |bytes, chunk| {
        let kvs = chunk.expect("a chunk").range_response.unwrap_or_default().kvs;
        bytes + kvs.iter().map(|kv| kv.value.len()).sum::<usize>()
    });
    assert_eq!(bytes.await, megabytes * 1_000_000);
    store.passed("a stream of all values");

    let mut history = store.watch(1, events(1, false, true)).await;
    let mut created = 0;
    while created < keys {
        let events = next(&mut history).await.events;
        created += events.iter().filter(|event| event.prev_kv.is_none()).count() as i64;
    }
    store.passed("a watch of the whole history");
}

async fn maintain(store: &mut Store, megabytes: usize) {
    let mut maintenance = MaintenanceClient::new(store.channel(1));
    maintenance
        .hash_kv(HashKvRequest { revision: 0 })
        .await
        .expect("a hash");
    store.passed("a hash");
    let snapshot = maintenance
        .snapshot(SnapshotRequest {})
        .await
        .expect("a snapshot")
        .into_inner();
    let bytes = snapshot.fold(0, async |bytes, part| bytes + part.expect("a part").blob.len());
    assert!(bytes.await > megabytes * 1_000_000);
    store.passed("a snapshot");

    let add = MemberAddRequest {
        peer_ur_ls: vec![format!("http://127.0.0.1:{}", store.members[3].peer_port)],
        is_learner: false,
    };
    store
        .until("a new member", async |store| {
            ClusterClient::new(store.channel(0)).member_add(add.clone()).await
        })
        .await;
    store.spawn(3, 4, "existing");
    let count = RangeRequest {
        count_only: true,
        ..prefix("data")
    };
    let caught_up = async |store: &Store| {
        let read = store.kv(3).range(count.clone()).await;
        read.map_err(|status| Status::unavailable(status.message()))
    };
    store.until("a new member", caught_up).await;
    store.passed("a new member");
}

async fn delete(store: &mut Store, keys: i64, leased: i64) {
    let mut fragments = store.watch(1, events(0, true, true)).await;
    let mut whole = store.watch(2, events(0, false, false)).await;
    let count = RangeRequest {
        count_only: true,
        ..prefix("data")
    };
    // A deletion may outlast its request, so its effect is what counts.
    let _ = LeaseClient::new(store.channel(0))
        .lease_revoke(LeaseRevokeRequest { id: LEASE })
        .await;
    assert_eq!(
        store.range("the end of a lease", count.clone()).await.count,
        keys - leased
    );
    let _ = store.kv(0).delete_range(deletion(false)).await;
    let left = store.range("the deletion of everything", count).await;
    assert_eq!(left.count, 0);
    for expected in [leased, keys - leased] {
        assert_eq!(next(&mut whole).await.events.len() as i64, expected);
    }
    let mut previous = 0;
    while previous < keys {
        let events = next(&mut fragments).await.events;
        assert!(!events.is_empty() && events.iter().all(|event| event.prev_kv.is_some()));
        previous += events.len() as i64;
    }
    store.passed("its events, with the previous values");
    let revision = left.header.expect("a header").revision;
    store
        .kv(1)
        .compact(CompactionRequest {
            revision,
            physical: true,
        })
        .await
        .expect("a compaction");
    let mut maintenance = MaintenanceClient::new(store.channel(1));
    maintenance
        .defragment(DefragmentRequest {})
        .await
        .expect("a defragmentation");
    store.passed("a compaction and a defragmentation");
}
