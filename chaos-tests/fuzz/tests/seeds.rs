//! Keeps the fuzz targets working between runs of the fuzzer.

use chaos_fuzz::TARGETS;

#[test]
fn every_target_accepts_its_seeds_and_survives_damaged_copies() {
    let random = support::Random::seeded(1);
    for target in TARGETS {
        for (number, seed) in (target.seeds)().iter().enumerate() {
            assert!(
                (target.run)(seed).is_some(),
                "{} refuses seed {number}",
                target.name
            );
            for _ in 0..50 {
                let mut damaged = seed.clone();
                let at = random.below(0..seed.len() as u64) as usize;
                random.fill(&mut damaged[at..=at]);
                (target.run)(&damaged);
                (target.run)(&seed[..at]);
            }
        }
    }
}
