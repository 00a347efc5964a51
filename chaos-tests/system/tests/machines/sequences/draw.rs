//! Draws actions that are possible in the model's state. Those that have something to take back are likelier.

use super::model::{APPS, Action, Holder, Model, Part, Setup, Source};
use std::fmt;
use std::ops::RangeInclusive;
use support::Random;

pub const SEEDS: RangeInclusive<u64> = 1..=30;
/// Each has one half of the harmful situations.
pub const CI_SEEDS: [u64; 2] = [462, 1967];
const STEPS: usize = 10;

pub struct Sequence {
    pub setup: Setup,
    pub actions: Vec<Action>,
}

impl Sequence {
    pub fn draw(seed: u64) -> Self {
        let random = Random::seeded(seed);
        let setup = Setup {
            has_bucket: random.below(0..2) == 0,
            has_own_key: random.below(0..2) == 0,
        };
        let mut model = Model::new(setup);
        let mut actions = Vec::new();
        while actions.len() < STEPS {
            let choices = [
                object_actions(&model),
                machine_actions(&model),
                backup_actions(&model),
            ]
            .concat();
            let fresh = choices
                .into_iter()
                .filter(|(action, _)| actions.last() != Some(action));
            let lots: Vec<_> = fresh
                .flat_map(|(action, weight)| std::iter::repeat_n(action, weight))
                .collect();
            let action = lots[random.below(0..lots.len() as u64) as usize];
            model.apply(action);
            actions.push(action);
        }
        Self { setup, actions }
    }
}

impl fmt::Display for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "   0 {:?}", self.setup)?;
        (1..)
            .zip(&self.actions)
            .try_for_each(|(step, action)| write!(f, "\n{step:4} {action:?}"))
    }
}

/// Actions with their weights.
type Choices = Vec<(Action, usize)>;

fn object_actions(model: &Model) -> Choices {
    let objects = &model.stored.objects;
    let mut choices = Vec::from(APPS.map(|app| (Action::Write(app), 4)));
    for (app, namespace) in &objects.namespaces {
        let is_retained = namespace
            .claim
            .is_some_and(|volume| objects.retained.contains(&volume));
        let weight = if is_retained { 12 } else { 3 };
        choices.push((Action::Delete(app, Part::Namespace), weight));
        choices.push((Action::RollBack(app), 2));
        choices.extend(
            namespace
                .claim
                .map(|_| (Action::Delete(app, Part::Claim), weight)),
        );
        choices.extend(namespace.secret.map(|_| (Action::Delete(app, Part::Secret), 2)));
        choices.extend(
            namespace
                .claim
                .filter(|_| !is_retained)
                .map(|volume| (Action::Retain(volume), 3)),
        );
    }
    for (app, deletion) in &model.history.deletions {
        choices.push((Action::UndoDelete(app, deletion.part), 16));
        choices.extend((deletion.part == Part::Namespace).then_some((Action::HandOver(app), 12)));
    }
    for volume in &model.history.retentions {
        let weight = if objects.released().contains(volume) {
            40
        } else {
            4
        };
        choices.push((Action::UndoRetain(*volume), weight));
    }
    choices
}

fn machine_actions(model: &Model) -> Choices {
    let mut choices = vec![
        (Action::Apply, 4),
        (Action::Reschedule, 3),
        (Action::RotateAuthorities, 5),
        (Action::RotateEncryption, 5),
        (Action::Revoke(Holder::User), 5),
        (Action::ReinstallWorker, 3),
    ];
    if model.valid.contains_key(&Holder::JoinToken) {
        choices.push((Action::Revoke(Holder::JoinToken), 3));
    }
    choices
}

fn backup_actions(model: &Model) -> Choices {
    let present = &model.stored;
    let mut choices = vec![(Action::Backup, if model.backups.is_empty() { 50 } else { 4 })];
    for (step, backup) in &model.backups {
        let weight = 1
            + 8 * usize::from(backup.objects != present.objects)
            + 8 * usize::from(backup.revoked != present.revoked)
            + 16 * usize::from(backup.objects.own_key != present.objects.own_key);
        choices.push((Action::Restore(*step), weight));
    }
    let newest = model.backups.keys().next_back().copied().map(Source::File);
    for source in newest
        .into_iter()
        .chain(model.has_bucket.then_some(Source::Bucket))
    {
        choices.extend([
            (Action::Rehearse(source), 6),
            (Action::ReinstallServer(source), 4),
        ]);
    }
    choices
}

mod tests {
    use super::{Action, CI_SEEDS, Holder, Model, Part, SEEDS, Sequence, Source};

    /// An action, and the state that it meets.
    type Situation = (&'static str, fn(Action, &Model) -> bool);

    /// Each of these has done harm in a release.
    const HARMFUL: [Situation; 5] = [
        ("a copy deletes a living volume", |action, model| {
            matches!(action, Action::Rehearse(source)
                if !model.content(source).objects.claimed().is_disjoint(&model.stored.objects.claimed()))
        }),
        ("a restore needs a former encryption key", |action, model| {
            let Action::Restore(step) = action else {
                return false;
            };
            let keys = model.backups[&step]
                .objects
                .own_key
                .zip(model.stored.objects.own_key);
            keys.is_some_and(|(former, present)| former != present)
        }),
        (
            "an undo would destroy a released volume",
            |action, model| matches!(action, Action::UndoRetain(volume) if model.stored.objects.released().contains(&volume)),
        ),
        (
            "a restore follows a revocation",
            |action, model| matches!(action, Action::Restore(step) if model.backups[&step].revoked != model.stored.revoked),
        ),
        ("a restore returns a deleted volume", |action, model| {
            let present = &model.stored.objects.claimed() | &model.stored.objects.retained;
            matches!(action, Action::Restore(step) if !model.backups[&step].objects.claimed().is_subset(&present))
        }),
    ];

    /// So has each of these, under default settings.
    const HARMFUL_BY_DEFAULT: [Situation; 4] = [
        (
            "a new tenant follows one with a Secret and a volume",
            |action, model| {
                let Action::HandOver(app) = action else {
                    return false;
                };
                let taken = model.history.deletions[app].taken;
                taken.secret.is_some() && taken.claim.is_some()
            },
        ),
        ("a copy has a workload", |action, _| {
            matches!(action, Action::Rehearse(_))
        }),
        ("one flag of the schedule changes", |action, _| {
            action == Action::Reschedule
        }),
        ("a lock moves before an undo", |action, _| {
            matches!(action, Action::RollBack(_))
        }),
    ];

    const FURTHER: [Situation; 4] = [
        ("an undo returns a deleted volume", |action, model| {
            let Action::UndoDelete(app, _) = action else {
                return false;
            };
            let volume = model.history.deletions[app].taken.claim;
            volume.is_some_and(|volume| !model.stored.objects.retained.contains(&volume))
        }),
        (
            "a restore follows a rotation of the CAs",
            |action, model| matches!(action, Action::Restore(step) if model.backups[&step].authority != model.stored.authority),
        ),
        (
            "a restore takes settings back",
            |action, model| matches!(action, Action::Restore(step) if model.backups[&step].objects.settings != model.stored.objects.settings),
        ),
        (
            "an empty server gets former CAs",
            |action, model| matches!(action, Action::ReinstallServer(source) if model.content(source).authority != model.stored.authority),
        ),
    ];

    fn occurs(seed: u64, is_wanted: fn(Action, &Model) -> bool) -> bool {
        let sequence = Sequence::draw(seed);
        let mut model = Model::new(sequence.setup);
        sequence.actions.into_iter().any(|action| {
            let found = is_wanted(action, &model);
            model.apply(action);
            found
        })
    }

    #[test]
    fn the_seeds_draw_every_action() {
        let drawn: Vec<_> = SEEDS.flat_map(|seed| Sequence::draw(seed).actions).collect();
        macro_rules! assert_drawn {
            ($($pattern:pat),*) => {
                $(assert!(drawn.iter().any(|action| matches!(action, $pattern)), stringify!($pattern));)*
            };
        }
        assert_drawn!(
            Action::Write(_),
            Action::Delete(..),
            Action::UndoDelete(_, Part::Namespace),
            Action::UndoDelete(_, Part::Claim),
            Action::UndoDelete(_, Part::Secret),
            Action::Retain(_),
            Action::UndoRetain(_),
            Action::Apply,
            Action::Backup,
            Action::Restore(_),
            Action::Rehearse(Source::File(_)),
            Action::Rehearse(Source::Bucket),
            Action::RotateAuthorities,
            Action::RotateEncryption,
            Action::Revoke(Holder::User),
            Action::Revoke(Holder::JoinToken),
            Action::ReinstallServer(Source::File(_)),
            Action::ReinstallServer(Source::Bucket),
            Action::ReinstallWorker
        );
    }

    #[test]
    fn the_seeds_reach_every_risky_situation() {
        for (name, is_wanted) in HARMFUL.into_iter().chain(HARMFUL_BY_DEFAULT).chain(FURTHER) {
            assert!(SEEDS.into_iter().any(|seed| occurs(seed, is_wanted)), "{name}");
        }
    }

    #[test]
    fn the_seeds_of_ci_have_a_bucket_and_all_that_has_done_harm() {
        let halves = CI_SEEDS.into_iter().zip([&HARMFUL[..], &HARMFUL_BY_DEFAULT]);
        let better: Vec<_> = halves
            .filter_map(|(chosen, situations)| {
                let fits = |seed: &u64| {
                    situations.iter().all(|(_, is_wanted)| occurs(*seed, *is_wanted))
                        && Sequence::draw(*seed).setup.has_bucket
                };
                (!fits(&chosen)).then(|| (chosen, (0..1_000_000).find(fits)))
            })
            .collect();
        assert_eq!(better, [], "replace these seeds");
    }
}
