//! Members agree on users, and on the tokens that one of them has issued.

use super::client::{BAD_TOKEN, Client, DENIED, FAILED, NOBODY, answer, refused};
use crate::harness::{put_soon, runtime};
use crate::trio::Trio;
use kvstore_server::MemberConfig;
use proto::authpb::permission::Type;
use proto::etcdserverpb::HashKvRequest;
use std::time::Duration;

async fn start() -> Trio {
    let cluster = Trio::start_each(50, |_, config| MemberConfig {
        bcrypt_cost: 4,
        // High enough that a busy machine causes no election.
        heartbeat: Duration::from_millis(100),
        election_timeout: Duration::from_secs(2),
        ..config
    });
    for member in 0..3 {
        put_soon(cluster.address(member), "foo", "bar").await;
    }
    cluster
}

#[test]
fn a_token_of_one_member_is_good_at_the_others() {
    runtime().block_on(async {
        let mut cluster = start().await;
        let at: Vec<Client> = (0..3)
            .map(|member| Client::nobody(cluster.address(member)))
            .collect();
        at[0].set_up().await;
        for from in 0..3 {
            // The next request goes to another member, which waits until it knows the token.
            let token = at[from].log_in_soon("alice", "pw").await.token.unwrap();
            for client in &at {
                let there = client.with_token(&token);
                answer(|| there.put("foo", "x")).await.unwrap();
                assert_eq!(answer(|| there.get("foo", "")).await.unwrap(), ["x"]);
                refused(answer(|| there.put("bar", "x")).await, DENIED);
                refused(answer(|| there.get("bar", "")).await, DENIED);
            }
        }
        let root = at[1].log_in_soon("root", "rootpw").await;
        let token = at[2].log_in_soon("alice", "pw").await.token.unwrap();
        root.allow("role", Type::Readwrite, "bar", "").await.unwrap();
        // A linearizable read sees the permission wherever it is asked.
        for client in &at {
            let there = client.with_token(&token);
            assert!(answer(|| there.get("bar", "")).await.unwrap().is_empty());
        }
        root.change_password("alice", "new").await.unwrap();
        let last = at[1].log_in_soon("alice", "new").await.token.unwrap();
        for client in &at {
            let there = client.with_token(&last);
            let stale = client.with_token(&token);
            answer(|| there.get("foo", "")).await.unwrap();
            refused(answer(|| stale.get("foo", "")).await, BAD_TOKEN);
        }
        // A member that was down receives the users with a snapshot.
        cluster.kill(2);
        let root = at[0].log_in_soon("root", "rootpw").await;
        for number in 0..200 {
            let key = format!("k/{number:03}");
            answer(|| root.put(&key, "v")).await.unwrap();
        }
        answer(|| root.delete_user("alice")).await.unwrap();
        cluster.restart(2);
        let root = at[2].log_in_soon("root", "rootpw").await;
        assert_eq!(answer(|| root.get("k/", "k0")).await.unwrap().len(), 200);
        refused(answer(|| at[2].log_in("alice", "new")).await.map(|_| ()), FAILED);
    });
}

/// etcd's issue 14571: a member that was down when auth was enabled, and caught up by a snapshot, continued
/// without auth. It applied what the others rejected, so its data diverged.
#[test]
fn issue_14571_a_member_that_missed_the_enabling_of_auth_judges_like_the_others() {
    runtime().block_on(async {
        let mut cluster = start().await;
        let at: Vec<Client> = (0..3)
            .map(|member| Client::nobody(cluster.address(member)))
            .collect();
        cluster.kill(2);
        answer(|| at[0].put("before", "x")).await.unwrap();
        at[0].set_up().await;
        let root = at[0].log_in_soon("root", "rootpw").await;
        for number in 0..200 {
            let key = format!("k/{number:03}");
            answer(|| root.put(&key, "v")).await.unwrap();
        }
        cluster.restart(2);
        let alice = at[2].log_in_soon("alice", "pw").await;
        for client in &at {
            let there = client.with_token(alice.token.as_deref().unwrap());
            refused(answer(|| there.put("k/000", "stolen")).await, DENIED);
            refused(answer(|| there.get("k/", "k0")).await.map(|_| ()), DENIED);
            answer(|| there.put("foo", "allowed")).await.unwrap();
            refused(answer(|| client.put("foo", "nobody")).await, NOBODY);
        }
        // All members must have the same hash of the whole history.
        let mut hashes = Vec::new();
        for client in &at {
            let root = client.log_in_soon("root", "rootpw").await;
            assert_eq!(answer(|| root.get("k/000", "")).await.unwrap(), ["v"]);
            let hash = answer(async || {
                let asked = root.say(HashKvRequest::default());
                Ok(root.maintenance().hash_kv(asked).await?.into_inner())
            });
            let hash = hash.await.unwrap();
            hashes.push((hash.header.unwrap().revision, hash.hash));
        }
        assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
    });
}
