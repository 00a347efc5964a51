use super::census::{ApiServer, Census, Member};
use super::plan::{self, Obstacle, Step};
use apiserver_server::store_health::StoreKind::{External, Stacked};
use apiserver_server::store_health::{Move, Size, StoreKind, Topology, majority};
use trireme_config::config_file::cluster::Role;
use trireme_config::members::KnownMember;

/// Each letter is a machine: `m` is a server with a member, `a` one without, and `t` a store machine.
/// Capitals are dead. A machine's name and address are its position.
fn census(machines: &str) -> Census {
    let mut census = Census::default();
    for (letter, id) in machines.chars().zip(0..) {
        let (name, works) = (id.to_string(), letter.is_lowercase());
        let address = name.clone();
        let member = |name| Member {
            id,
            name,
            address: id.to_string(),
            has_started: true,
            works,
        };
        match letter.to_ascii_lowercase() {
            't' => {
                census.members.push(member(format!("store/{name}")));
                continue;
            }
            'm' => census.members.push(member(name.clone())),
            _ => {}
        }
        census.servers.push(ApiServer { name, address, works });
    }
    census
}

fn settled(store: StoreKind, servers: usize, store_machines: usize) -> Topology {
    Topology {
        store,
        size: Size {
            servers,
            store_machines,
        },
        moving: None,
    }
}

fn spare(census: &Census) -> Option<usize> {
    let working = census.members.iter().filter(|member| member.works).count();
    working.checked_sub(majority(census.members.len()))
}

fn take(census: &mut Census, step: Step) {
    match step {
        Step::Add(server) => census.members.push(Member {
            id: 100 + census.members.len() as u64,
            name: server.name,
            address: server.address,
            has_started: true,
            works: true,
        }),
        Step::Remove(member) => census.members.retain(|other| *other != member),
        Step::Finish => {}
    }
}

#[test]
fn a_cluster_without_a_record_gets_what_it_is() {
    let adopted = |machines| {
        let census = census(machines);
        let known = |member: &Member| KnownMember {
            id: Some(member.id),
            name: member.name.clone(),
            peer_urls: Vec::new(),
            client_urls: vec![member.address.clone()],
        };
        plan::adopt(
            census.servers.len(),
            &census.members.iter().map(known).collect::<Vec<_>>(),
        )
    };
    assert_eq!(adopted("mmM"), settled(Stacked, 3, 0));
    assert_eq!(adopted("mmmtt"), settled(Stacked, 3, 2));
    assert_eq!(adopted("mmtt"), settled(Stacked, 2, 2));
    assert_eq!(adopted("mmatt"), settled(Stacked, 3, 2));
    assert_eq!(adopted("aaatt"), settled(External, 3, 2));
    assert_eq!(adopted("aaa"), settled(External, 3, 0));
    let moving = adopted("mmattt");
    assert_eq!(
        (moving.store, moving.moving),
        (External, Some(Move { members: 3 }))
    );
}

#[test]
fn only_a_departure_on_purpose_lowers_the_size() {
    let five = settled(Stacked, 5, 0);
    for machines in ["mmmm", "mmmmM", "mmmmMm"] {
        assert_eq!(plan::grown(five, census(machines).working()), five, "{machines}");
    }
    assert_eq!(
        plan::grown(five, census("mmmmmmt").working()),
        settled(Stacked, 6, 1)
    );
    let after = |others| {
        plan::without_one(five, Role::Server, census(others).size())
            .size
            .servers
    };
    assert_eq!([after("mmmm"), after("mmm"), after("mmmmm")], [4, 4, 5]);
    assert_eq!(plan::shrunk(&census("mmM")), settled(Stacked, 3, 0));
}

#[test]
fn a_move_begins_only_if_its_destination_tolerates_as_much() {
    let stores = |present, needed| Err(Obstacle::TooFewStoreMachines { present, needed });
    let servers = |present, needed| Err(Obstacle::TooFewServers { present, needed });
    for (from, machines, to, expected) in [
        (settled(Stacked, 3, 3), "mmmttt", External, Ok(Some(3))),
        (settled(Stacked, 4, 3), "mmmmttt", External, Ok(Some(3))),
        (settled(Stacked, 3, 2), "mmmtt", External, stores(2, 3)),
        (settled(Stacked, 3, 2), "mmtt", External, stores(2, 3)),
        (
            settled(Stacked, 3, 3),
            "mmmttT",
            External,
            Err(Obstacle::Down("store/5".to_owned())),
        ),
        (settled(External, 3, 5), "aaattttt", Stacked, servers(3, 5)),
        (settled(External, 3, 2), "aaatt", Stacked, Ok(Some(2))),
        (settled(External, 3, 3), "aaattt", External, Ok(None)),
        (settled(Stacked, 3, 0), "mmm", Stacked, Ok(None)),
    ] {
        let begun = plan::begin(from, to, &census(machines));
        assert_eq!(
            begun.map(|next| next.moving.map(|order| order.members)),
            expected,
            "{machines}"
        );
    }
    let mut upgrading = census("mmmttt");
    upgrading.releases = ["1", "2"].map(str::to_owned).into();
    assert_eq!(
        plan::begin(settled(Stacked, 3, 3), External, &upgrading),
        Err(Obstacle::Upgrading)
    );
}

#[test]
fn a_move_is_reversed_with_the_machines_that_it_began_with() {
    let there = plan::begin(settled(External, 5, 3), Stacked, &census("aaaaattt")).unwrap();
    let back = plan::begin(there, External, &census("mmaaattt")).unwrap();
    assert_eq!(plan::finished(back), settled(External, 5, 3));
    assert_eq!(plan::finished(there), settled(Stacked, 5, 0));
    assert_eq!(plan::shrunk(&census("mmaaattt")), settled(Stacked, 5, 3));
}

/// Tries every state of a move, with every set of dead machines.
#[test]
fn no_step_lowers_the_tolerance_below_that_of_the_destination() {
    for size in [1_usize, 3, 5] {
        let order = Move { members: size };
        let states = (0..=size).flat_map(|stacked| (0..=size).map(move |dedicated| (stacked, dedicated)));
        for ((stacked, dedicated), to) in states.flat_map(|state| [(state, External), (state, Stacked)]) {
            let letters = "m".repeat(stacked) + &"a".repeat(size - stacked) + &"t".repeat(dedicated);
            for dead in 0..1_u32 << letters.len() {
                let kill = |(at, letter): (usize, char)| match dead >> at & 1 {
                    1 => letter.to_ascii_uppercase(),
                    _ => letter,
                };
                let machines: String = letters.chars().enumerate().map(kill).collect();
                let mut census = census(&machines);
                let (Some(before), Ok(step)) = (spare(&census), plan::next(to, order, &census)) else {
                    continue;
                };
                take(&mut census, step);
                assert!(spare(&census) >= Some(before.min(size / 2)), "{machines} to {to}");
            }
        }
    }
}

#[test]
fn a_move_adds_before_it_removes_and_waits_for_the_machines_that_it_needs() {
    let steps = |machines, to| {
        let mut census = census(machines);
        let mut taken = Vec::new();
        loop {
            let step = plan::next(to, Move { members: 3 }, &census);
            match &step {
                Ok(Step::Add(server)) => taken.push(format!("+{}", server.name)),
                Ok(Step::Remove(member)) => taken.push(format!("-{}", member.name)),
                Ok(Step::Finish) => return taken.join(" "),
                Err(Obstacle::Down(name)) => return format!("{} ?{name}", taken.join(" ")),
                Err(_) => return format!("{} ?", taken.join(" ")),
            }
            take(&mut census, step.unwrap());
        }
    };
    assert_eq!(steps("mmmttt", External), "-2 -1 -0");
    assert_eq!(steps("Mmmttt", External), " ?0");
    assert_eq!(steps("mmatt", External), " ?");
    assert_eq!(steps("aaattt", Stacked), "+0 +1 +2 -store/5 -store/4 -store/3");
    assert_eq!(steps("maaTtt", Stacked), "+1 +2 -store/3 -store/5 -store/4");
    assert_eq!(steps("aaaTtt", Stacked), " ?store/3");
    assert_eq!(steps("Aaattt", Stacked), "+1 +2 ?0");
}

#[test]
fn a_reversed_move_takes_back_a_member_that_never_starts() {
    let mut census = census("mmattt");
    (census.members[0].works, census.members[0].has_started) = (false, false);
    let step = plan::next(External, Move { members: 3 }, &census);
    assert_eq!(step, Ok(Step::Remove(census.members[0].clone())));
}

#[test]
fn a_restored_cluster_is_stacked_and_wants_its_former_tolerance() {
    assert_eq!(plan::restored(settled(Stacked, 3, 2)), settled(Stacked, 3, 2));
    assert_eq!(plan::restored(settled(External, 3, 3)), settled(Stacked, 3, 0));
    assert_eq!(plan::restored(settled(External, 1, 3)), settled(Stacked, 1, 3));
}
