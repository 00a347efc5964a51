//! Evaluates whether the cluster, in its current state, would survive the loss of each region.

use super::{Overview, Section};
use apiserver_server::store_health::majority;
use serde::Serialize;
use std::collections::BTreeSet;
use trireme_config::flags::Location;

#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Region {
    pub name: String,
    pub zones: BTreeSet<String>,
    /// Whether the cluster survives the loss of this region.
    /// `None` if that depends on components whose state or region is unknown.
    pub survives_loss: Option<bool>,
    /// Healthy voting members outside this region.
    pub members_left: Left,
    /// Ready API servers outside this region.
    pub servers_left: Left,
    /// Ready nodes outside this region that accept pods.
    pub nodes_left: Left,
}

/// The number of healthy components of one kind outside a region.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Left {
    pub at_least: usize,
    /// The count if components with an unknown region are included, or `None` if the components
    /// couldn't be listed.
    pub at_most: Option<usize>,
    pub needed: usize,
}

impl Left {
    /// Counts the components outside `region`. `working` has the locations of the healthy ones, or is `None`
    /// if they are unknown.
    fn outside<'a>(region: &str, working: Option<impl Iterator<Item = &'a Location>>, needed: usize) -> Self {
        let outside: Option<Vec<&Location>> = working.map(|places| {
            places
                .filter(|place| place.region.as_deref() != Some(region))
                .collect()
        });
        Self {
            at_least: outside
                .iter()
                .flatten()
                .filter(|place| place.region.is_some())
                .count(),
            at_most: outside.map(|places| places.len()),
            needed,
        }
    }

    pub fn is_enough(self) -> Option<bool> {
        if self.at_least >= self.needed {
            return Some(true);
        }
        self.at_most.filter(|most| *most < self.needed).map(|_| false)
    }
}

/// Evaluates every region that has a store member, an API server or a node. The result is sorted by name.
pub(super) fn evaluate(overview: &Overview) -> Vec<Region> {
    let places = || {
        let parts = overview.servers.iter().chain(&overview.nodes);
        let members = overview.store.iter().map(|member| &member.place);
        members.chain(parts.map(|part| &part.place))
    };
    let is_known = |section| !overview.unknown.contains_key(&section);
    let region = |name: &String| {
        let members = overview
            .voters()
            .filter(|member| member.healthy || member.was_skipped);
        let members = is_known(Section::Store).then(|| members.map(|member| &member.place));
        let servers = overview.servers.iter().filter(|server| server.healthy);
        let servers = is_known(Section::Servers).then(|| servers.map(|server| &server.place));
        let nodes = overview
            .nodes
            .iter()
            .filter(|node| node.healthy && node.takes_pods);
        let nodes = is_known(Section::Nodes).then(|| nodes.map(|node| &node.place));
        let left = [
            Left::outside(name, members, majority(overview.voters().count())),
            Left::outside(name, servers, 1),
            Left::outside(name, nodes, 1),
        ];
        let enough = left.map(Left::is_enough);
        let here = places().filter(|place| place.region.as_ref() == Some(name));
        Region {
            name: name.clone(),
            zones: here.filter_map(|place| place.zone.clone()).collect(),
            survives_loss: if enough.contains(&Some(false)) {
                Some(false)
            } else {
                (!enough.contains(&None)).then_some(true)
            },
            members_left: left[0],
            servers_left: left[1],
            nodes_left: left[2],
        }
    };
    let names: BTreeSet<&String> = places().filter_map(|place| place.region.as_ref()).collect();
    names.into_iter().map(region).collect()
}
