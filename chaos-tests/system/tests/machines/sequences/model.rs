//! What an operator may expect after each action.
//!
//! - No action removes a file from a volume. A claim that returns has all its files.
//! - A restore takes objects and settings back. Revocations stay, and a rotation of the CAs is one.
//! - A server that has lost its disk knows only what its backup knows.
//! - A rehearsal changes nothing, and runs nothing.
//! - A namespace's next tenant gets nothing of the former one.
//! - An undo leaves a program's lock alone.
//!
//! Each value, file, key and backup is named after the step that has made it.

use std::collections::{BTreeMap, BTreeSet};

/// The number of an action. Step 0 founds the cluster.
pub type Step = usize;

/// An application is a namespace with a Secret and a claim of the default class.
pub type App = &'static str;
pub const APPS: [App; 2] = ["shop", "blog"];

#[derive(Debug, Clone, Copy, Default)]
pub struct Setup {
    pub has_bucket: bool,
    /// Whether the cluster begins with an `EncryptionConfiguration`.
    pub has_own_key: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Creates what is missing, changes the Secret, and adds a file to the volume.
    Write(App),
    Delete(App, Part),
    UndoDelete(App, Part),
    /// Gives the name of a deleted namespace to another tenant, who tries to read and to undo its past.
    HandOver(App),
    /// Takes a namespace back to before a mistake, while a program moves its lock.
    RollBack(App),
    /// Changes one flag of the backup schedule after another.
    Reschedule,
    /// Sets the reclaim policy `Retain`.
    Retain(Volume),
    UndoRetain(Volume),
    /// Changes a setting of the nodes.
    Apply,
    Backup,
    /// Restores a backup on the living server.
    Restore(Step),
    /// Restores a copy on a spare machine, and deletes all applications in it.
    Rehearse(Source),
    RotateAuthorities,
    /// Replaces the key of the `EncryptionConfiguration`, or introduces one.
    RotateEncryption,
    Revoke(Holder),
    /// Empties the server's disk, and restores the cluster.
    ReinstallServer(Source),
    /// Removes the worker from the cluster. It joins again with its volumes.
    ReinstallWorker,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Namespace,
    Claim,
    Secret,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    File(Step),
    Bucket,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Volume(pub App, pub Step);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    User,
    Worker,
    ServiceAccount,
    JoinToken,
}

pub type Credential = (Holder, Step);

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Namespace {
    pub secret: Option<Step>,
    pub claim: Option<Volume>,
}

/// What a restore takes back.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Objects {
    pub namespaces: BTreeMap<App, Namespace>,
    pub retained: BTreeSet<Volume>,
    pub settings: Step,
    pub own_key: Option<Step>,
}

/// What a backup has.
#[derive(Debug, Clone, Default)]
pub struct Stored {
    pub objects: Objects,
    pub authority: Step,
    pub revoked: BTreeSet<Credential>,
}

/// What can be undone.
#[derive(Debug, Clone, Default)]
pub struct History {
    pub deletions: BTreeMap<App, Deletion>,
    /// The volumes whose last change by a user is that to `Retain`.
    pub retentions: BTreeSet<Volume>,
}

#[derive(Debug, Clone, Copy)]
pub struct Deletion {
    pub part: Part,
    pub taken: Namespace,
    /// Whether it has taken a Secret whose key is gone by now.
    pub is_secret_lost: bool,
}

#[derive(Debug, Clone, Default)]
pub struct Model {
    pub step: Step,
    pub has_bucket: bool,
    pub stored: Stored,
    pub valid: BTreeMap<Holder, Step>,
    pub files: BTreeMap<Volume, BTreeSet<Step>>,
    pub history: History,
    pub backups: BTreeMap<Step, Stored>,
}

impl Objects {
    pub fn claimed(&self) -> BTreeSet<Volume> {
        self.namespaces
            .values()
            .filter_map(|namespace| namespace.claim)
            .collect()
    }

    /// The retained volumes without a claim.
    pub fn released(&self) -> BTreeSet<Volume> {
        &self.retained - &self.claimed()
    }
}

impl Model {
    pub fn new(setup: Setup) -> Self {
        let mut model = Self {
            has_bucket: setup.has_bucket,
            ..Self::default()
        };
        model.stored.objects.own_key = setup.has_own_key.then_some(0);
        model.reissue();
        model.valid.insert(Holder::JoinToken, 0);
        APPS.into_iter().for_each(|app| model.write(app));
        model
    }

    pub fn content(&self, source: Source) -> &Stored {
        match source {
            Source::File(step) => &self.backups[&step],
            Source::Bucket => &self.stored,
        }
    }

    pub fn apply(&mut self, action: Action) {
        self.step += 1;
        let objects = &mut self.stored.objects;
        match action {
            Action::Write(app) => self.write(app),
            Action::Delete(app, part) => self.delete(app, part),
            Action::UndoDelete(app, _) => self.undo_delete(app),
            Action::Retain(volume) => {
                objects.retained.insert(volume);
                self.history.retentions.insert(volume);
            }
            Action::UndoRetain(volume) => {
                // It is refused: the former policy would destroy the volume, now or with its claim.
                self.history.retentions.remove(&volume);
            }
            Action::Apply => objects.settings = self.step,
            Action::Backup => drop(self.backups.insert(self.step, self.stored.clone())),
            Action::Restore(backup) => {
                *objects = self.backups[&backup].objects.clone();
                self.history = History::default();
            }
            Action::HandOver(app) => {
                objects.namespaces.insert(app, Namespace::default());
                self.history.deletions.remove(app);
            }
            Action::Rehearse(_) | Action::RollBack(_) | Action::Reschedule => {}
            Action::RotateAuthorities => {
                if objects.own_key.is_none() {
                    self.lose_deleted_secrets();
                }
                self.stored.authority = self.step;
                self.stored.revoked.extend(self.valid.clone());
                self.reissue();
            }
            Action::RotateEncryption => match objects.own_key.replace(self.step) {
                Some(_) => self.lose_deleted_secrets(),
                // The history begins again when the configuration's resources change.
                None => self.history = History::default(),
            },
            Action::Revoke(holder) => self.revoke(holder),
            Action::ReinstallServer(source) => {
                let restored = self.content(source).clone();
                if restored.authority != self.stored.authority {
                    self.reissue();
                }
                self.stored = restored;
                self.history = History::default();
            }
            Action::ReinstallWorker => self.revoke(Holder::Worker),
        }
    }

    fn write(&mut self, app: App) {
        let namespace = self.stored.objects.namespaces.entry(app).or_default();
        namespace.secret = Some(self.step);
        let volume = namespace.claim.get_or_insert(Volume(app, self.step));
        self.files.entry(*volume).or_default().insert(self.step);
        self.history.deletions.remove(app);
    }

    fn delete(&mut self, app: App, part: Part) {
        let namespaces = &mut self.stored.objects.namespaces;
        let namespace = namespaces.get_mut(app).expect("a namespace");
        let taken = Namespace {
            secret: namespace.secret.take_if(|_| part != Part::Claim),
            claim: namespace.claim.take_if(|_| part != Part::Secret),
        };
        if part == Part::Namespace {
            namespaces.remove(app);
        }
        self.history.deletions.insert(
            app,
            Deletion {
                part,
                taken,
                is_secret_lost: false,
            },
        );
    }

    fn undo_delete(&mut self, app: App) {
        let deletion = self.history.deletions.remove(app).expect("a deletion");
        let namespace = self.stored.objects.namespaces.entry(app).or_default();
        namespace.secret = namespace.secret.or(deletion.taken.secret);
        if let Some(volume) = deletion.taken.claim {
            namespace.claim = Some(volume);
            // The volume's last change is now its binding.
            self.history.retentions.remove(&volume);
        }
    }

    fn lose_deleted_secrets(&mut self) {
        for deletion in self.history.deletions.values_mut() {
            deletion.is_secret_lost |= deletion.taken.secret.take().is_some();
        }
    }

    fn revoke(&mut self, holder: Holder) {
        self.stored.revoked.extend(self.valid.remove_entry(&holder));
        if holder != Holder::JoinToken {
            self.valid.insert(holder, self.step);
        }
    }

    /// There is no second join token, because only the first one is in every backup.
    fn reissue(&mut self) {
        let holders = [Holder::User, Holder::Worker, Holder::ServiceAccount];
        self.valid = holders.map(|holder| (holder, self.step)).into();
    }
}
