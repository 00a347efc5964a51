//! The cluster's record of loaded images: which archives were loaded, in which order, and which
//! names were removed.
//!
//! On each architecture, a name belongs to the last archive that has it. An archive without a name of its own is
//! outdated, and only such an archive is ever deleted. One that the record doesn't know is
//! adopted, because the record may come from a backup.

use crate::permissions::{Data, SYSTEM};
use anyhow::Context as _;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, PostParams};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use trireme_config::api::{bounded, is_status, with_retries};

pub const NAME: &str = "trireme-images";
const KEY: &str = "catalog";
/// How many outdated archives are remembered, for nodes that are down.
const MAX_OUTDATED: usize = 500;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Catalog {
    /// Oldest first.
    loads: Vec<Load>,
    removed: BTreeSet<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Load {
    /// The name of the file, `DIGEST.tar`.
    archive: String,
    /// In seconds since the Unix epoch.
    at: i64,
    /// `None` until a node has imported the archive.
    names: Option<BTreeSet<String>>,
    /// The architectures whose nodes have found no image in it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    unsuited: BTreeSet<String>,
    /// The names that were removed before this load. It brings back those that it turns out to have.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    revives: BTreeSet<String>,
    /// Whether the command is still sending the archive, so that nobody else needs to.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_running: bool,
}

/// What a node must drop: first the names, and then the archives.
#[derive(Debug, Default, PartialEq)]
pub struct Surplus {
    pub names: BTreeSet<String>,
    pub archives: Vec<String>,
}

impl Catalog {
    pub fn is_empty(&self) -> bool {
        self.loads.is_empty()
    }

    pub fn knows(&self, archive: &str) -> bool {
        self.loads.iter().any(|load| load.archive == archive)
    }

    /// Makes an archive the newest. It outdates no other until it has [names](Self::name), and only the caller
    /// sends it until the load [ends](Self::end).
    pub fn load(&mut self, archive: &str, at: i64) {
        self.forget(archive);
        self.loads.push(Load {
            archive: archive.to_owned(),
            at,
            revives: self.removed.clone(),
            is_running: true,
            ..Load::default()
        });
    }

    /// Leaves it to the servers to send an archive to the nodes that lack it.
    pub fn end(&mut self, archive: &str) {
        for load in self.loads.iter_mut().filter(|load| load.archive == archive) {
            load.is_running = false;
        }
    }

    /// Returns the archives whose loads haven't [ended](Self::end).
    pub fn running(&self) -> impl Iterator<Item = &str> {
        let running = self.loads.iter().filter(|load| load.is_running);
        running.map(|load| load.archive.as_str())
    }

    /// Enters an archive that was loaded at `at` without being recorded.
    pub fn adopt(&mut self, archive: &str, at: i64) {
        if !self.knows(archive) {
            let index = self.loads.iter().take_while(|load| load.at <= at).count();
            self.loads.insert(
                index,
                Load {
                    archive: archive.to_owned(),
                    at,
                    ..Load::default()
                },
            );
        }
    }

    pub fn forget(&mut self, archive: &str) {
        self.loads.retain(|load| load.archive != archive);
    }

    /// Notes that an archive has no image for this architecture.
    pub fn exclude(&mut self, archive: &str, architecture: &str) {
        for load in self.loads.iter_mut().filter(|load| load.archive == archive) {
            load.unsuited.insert(architecture.to_owned());
        }
    }

    /// Returns the record as the nodes of one architecture follow it.
    pub fn for_architecture(&self, architecture: &str) -> Self {
        let mut own = self.clone();
        own.loads
            .retain_mut(|load| !std::mem::take(&mut load.unsuited).contains(architecture));
        own
    }

    pub fn name(&mut self, archive: &str, names: &[String]) {
        for load in self.loads.iter_mut().filter(|load| load.archive == archive) {
            load.names = Some(names.iter().cloned().collect());
            let revives = std::mem::take(&mut load.revives);
            self.removed
                .retain(|name| !(revives.contains(name) && load.has(name)));
        }
        let outdated: Vec<_> = self.outdated().map(str::to_owned).collect();
        for archive in &outdated[..outdated.len().saturating_sub(MAX_OUTDATED)] {
            self.forget(archive);
        }
    }

    /// Drops the entries that would have nodes import an archive which isn't `confirmed`. The confirmed ones
    /// lose their names, which the next import shows.
    pub fn repair(&mut self, confirmed: &BTreeSet<String>) {
        // Newest first, because a dropped entry may have outdated older ones.
        for index in (0..self.loads.len()).rev() {
            if self.is_needed(index) && !confirmed.contains(&self.loads[index].archive) {
                self.loads.remove(index);
            }
        }
        for load in &mut self.loads {
            if confirmed.contains(&load.archive) {
                load.names = None;
            } else if let Some(names) = &mut load.names {
                // It stays outdated, whatever names the others turn out to have.
                names.retain(|name| self.removed.contains(name));
            }
        }
    }

    pub fn remove(&mut self, name: &str) {
        self.removed.insert(name.to_owned());
        for load in &mut self.loads {
            load.revives.remove(name);
        }
    }

    /// Takes a removal back, because the name was loaded again.
    pub fn revive(&mut self, name: &str) {
        self.removed.remove(name);
    }

    /// Returns the names that all nodes should have.
    pub fn names(&self) -> BTreeSet<&str> {
        (0..self.loads.len())
            .flat_map(|index| self.own_names(index))
            .collect()
    }

    fn own_names(&self, index: usize) -> impl Iterator<Item = &str> {
        let suits_all = move |later: &&Load| later.unsuited.is_subset(&self.loads[index].unsuited);
        let is_taken = move |name: &str| {
            self.loads[index + 1..]
                .iter()
                .filter(suits_all)
                .any(|later| later.has(name))
        };
        let names = self.loads[index].names.iter().flatten().map(String::as_str);
        names.filter(move |name| !self.removed.contains(*name) && !is_taken(name))
    }

    fn is_needed(&self, index: usize) -> bool {
        self.loads[index].names.is_none() || self.own_names(index).next().is_some()
    }

    pub fn outdated(&self) -> impl Iterator<Item = &str> {
        let indexes = (0..self.loads.len()).filter(|index| !self.is_needed(*index));
        indexes.map(|index| self.loads[index].archive.as_str())
    }

    pub fn lacks_names(&self, archive: &str) -> bool {
        self.loads
            .iter()
            .any(|load| load.archive == archive && load.names.is_none())
    }

    /// Returns the archives to send to a node that has `present`, in their order.
    ///
    /// A name ends up with the image that a node imports last. So an archive is sent again if an
    /// older one with one of its names may have come after it: one that is sent now, or an
    /// outdated one that the node still has.
    pub fn to_send(&self, present: &[String]) -> Vec<&str> {
        let mut sent = Vec::new();
        let mut doubtful = Vec::<&Load>::new();
        for (index, load) in self.loads.iter().enumerate() {
            let is_there = present.contains(&load.archive);
            if load.is_running {
                continue;
            }
            if !self.is_needed(index) {
                doubtful.extend(is_there.then_some(load));
                continue;
            }
            let is_shadowed =
                |older: &&Load| older.names.is_none() || self.own_names(index).any(|name| older.has(name));
            if !is_there || load.names.is_none() || doubtful.iter().any(is_shadowed) {
                sent.push(load.archive.as_str());
                doubtful.push(load);
            }
        }
        sent
    }

    /// Returns what a node with the archives `present` must drop. A removed name goes only while the node has
    /// an archive with it, because the node may have got it from elsewhere since.
    pub fn surplus(&self, present: &[String]) -> Surplus {
        let held = self.loads.iter().filter(|load| present.contains(&load.archive));
        let names = held.flat_map(|load| load.names.iter().flatten());
        let archives = self.outdated().map(str::to_owned);
        Surplus {
            names: names
                .filter(|name| self.removed.contains(*name))
                .cloned()
                .collect(),
            archives: archives.filter(|archive| present.contains(archive)).collect(),
        }
    }

    /// Reads the record from its ConfigMap.
    pub async fn read(admin: &kube::Client) -> anyhow::Result<Self> {
        let maps = maps(admin);
        Self::parse(&with_retries(|| maps.get_opt(NAME)).await?.unwrap_or_default())
    }

    /// Changes the record, and returns its new content.
    pub async fn change(admin: &kube::Client, change: impl Fn(&mut Self)) -> anyhow::Result<Self> {
        let maps = maps(admin);
        let parameters = PostParams::default();
        loop {
            let mut map = with_retries(|| maps.get_opt(NAME)).await?.unwrap_or_default();
            let mut catalog = Self::parse(&map)?;
            change(&mut catalog);
            map.metadata.name = Some(NAME.to_owned());
            map.data = Some(catalog.to_data()?);
            let written = match map.metadata.resource_version {
                Some(_) => bounded(maps.replace(NAME, &parameters, &map)).await,
                None => bounded(maps.create(&parameters, &map)).await,
            };
            match written {
                Err(error) if is_status(&error, 409) => {}
                written => return written.map(|_| catalog).context("failed to record the images"),
            }
        }
    }

    pub fn to_data(&self) -> anyhow::Result<Data> {
        Ok([(KEY.to_owned(), serde_json::to_string(self)?)].into())
    }

    pub fn parse(map: &ConfigMap) -> anyhow::Result<Self> {
        let text = map.data.as_ref().and_then(|data| data.get(KEY));
        text.map_or_else(|| Ok(Self::default()), |text| serde_json::from_str(text))
            .with_context(|| format!("the ConfigMap {NAME} in {SYSTEM} is damaged; delete it"))
    }
}

impl Load {
    fn has(&self, name: &str) -> bool {
        self.names.as_ref().is_some_and(|names| names.contains(name))
    }
}

fn maps(admin: &kube::Client) -> Api<ConfigMap> {
    Api::namespaced(admin.clone(), SYSTEM)
}

#[cfg(test)]
mod tests {
    use super::{Catalog, Surplus};

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    fn loaded(loads: &[(&str, &str)]) -> Catalog {
        let mut catalog = Catalog::default();
        for ((archive, names), at) in loads.iter().zip((10..).step_by(10)) {
            catalog.load(archive, at);
            catalog.name(archive, &words(names));
            catalog.end(archive);
        }
        catalog
    }

    #[test]
    fn a_name_belongs_to_the_last_load_also_if_that_repeats_an_old_one() {
        let catalog = loaded(&[("old", "app"), ("other", "db"), ("new", "app")]);
        assert_eq!(catalog.to_send(&[]), ["other", "new"]);
        assert!(catalog.to_send(&words("other new")).is_empty());
        assert_eq!(catalog.to_send(&words("old other new")), ["new"]);
        assert_eq!(catalog.surplus(&words("old new mine")).archives, ["old"]);
        let back = loaded(&[("old", "app"), ("new", "app"), ("old", "app")]);
        assert_eq!(back.outdated().collect::<Vec<_>>(), ["new"]);
    }

    #[test]
    fn only_the_command_sends_an_archive_until_its_load_ends() {
        let mut catalog = loaded(&[("other", "db")]);
        catalog.load("new", 20);
        assert_eq!(catalog.to_send(&[]), ["other"]);
        assert_eq!(catalog.running().collect::<Vec<_>>(), ["new"]);
        catalog.end("new");
        assert_eq!(catalog.to_send(&[]), ["other", "new"]);
    }

    #[test]
    fn a_load_takes_back_earlier_removals_of_its_names_whoever_learns_them() {
        let mut catalog = loaded(&[("both", "app db"), ("other", "web")]);
        for name in ["app", "db", "web"] {
            catalog.remove(name);
        }
        catalog.load("both", 30);
        catalog.remove("db");
        catalog.name("both", &words("app db"));
        assert_eq!(catalog.names().into_iter().collect::<Vec<_>>(), ["app"]);
        assert_eq!(catalog.outdated().collect::<Vec<_>>(), ["other"]);
    }

    #[test]
    fn each_architecture_keeps_its_last_build_of_a_name() {
        let mut catalog = loaded(&[("old", "app"), ("x86", "app"), ("arm", "app")]);
        for (archive, architecture) in [("old", "arm64"), ("x86", "arm64"), ("arm", "amd64")] {
            catalog.exclude(archive, architecture);
        }
        assert_eq!(catalog.outdated().collect::<Vec<_>>(), ["old"]);
        assert_eq!(catalog.for_architecture("amd64").to_send(&[]), ["x86"]);
        assert_eq!(catalog.for_architecture("arm64").to_send(&[]), ["arm"]);
    }

    #[test]
    fn a_repair_drops_planted_entries_and_names() {
        let mut catalog = loaded(&[("hidden", "db"), ("real", "app db pause"), ("planted", "app")]);
        catalog.remove("pause");
        catalog.repair(&["real".to_owned()].into());
        assert_eq!(catalog.to_send(&[]), ["real"]);
        assert_eq!(catalog.outdated().collect::<Vec<_>>(), ["hidden"]);
        assert_eq!(catalog.surplus(&words("real")), Surplus::default());
    }

    #[test]
    fn an_archive_stays_while_one_of_its_names_is_wanted() {
        let mut catalog = loaded(&[("both", "app db"), ("new", "app")]);
        assert_eq!(catalog.to_send(&words("new")), ["both", "new"]);
        catalog.remove("app");
        let surplus = catalog.surplus(&words("both new"));
        assert_eq!(
            (surplus.names.into_iter().collect::<Vec<_>>(), surplus.archives),
            (words("app"), words("new"))
        );
        assert_eq!(catalog.names().into_iter().collect::<Vec<_>>(), ["db"]);
        assert_eq!(catalog.surplus(&words("mine")), Surplus::default());
    }

    #[test]
    fn an_unrecorded_archive_is_placed_by_its_time_and_outdates_nothing_until_it_has_names() {
        let mut catalog = loaded(&[("first", "app"), ("last", "db")]);
        catalog.adopt("between", 15);
        assert_eq!(catalog.outdated().count(), 0);
        assert_eq!(catalog.to_send(&words("first between last")), ["between", "last"]);
        catalog.name("between", &words("app"));
        assert_eq!(catalog.outdated().collect::<Vec<_>>(), ["first"]);
    }
}
