//! The list of faulty links between machines.

use crate::inventory::Inventory;
use chaos_engine::{Effect, End};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// The name of the host as a link endpoint. All processes in the switch's namespace, including the load
/// balancer, share the endpoint name [`CONTROL_PLANE`].
pub const HOST: &str = "host";
/// The name of the server that runs in the switch's namespace.
pub const CONTROL_PLANE: &str = "control-plane";

/// One direction of traffic between two machines. An endpoint that is `None` matches all machines.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Link {
    pub from: Option<String>,
    pub to: Option<String>,
}

impl Link {
    fn ends(&self) -> impl Iterator<Item = &String> {
        self.from.iter().chain(&self.to)
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let end = |end: &Option<String>| end.clone().unwrap_or_else(|| "all machines".to_owned());
        write!(f, "from {} to {}", end(&self.from), end(&self.to))
    }
}

/// The bandwidth limit and latency of a slow link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delay {
    /// The bandwidth limit in the notation of tc(8), such as `1mbit`.
    pub rate: Option<String>,
    /// The latency that is added to each packet.
    pub milliseconds: Option<u32>,
}

impl fmt::Display for Delay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let later = self.milliseconds.map(|delay| format!("{delay} ms later"));
        let parts: Vec<String> = self.rate.iter().cloned().chain(later).collect();
        f.write_str(&parts.join(", "))
    }
}

/// All faulty links.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Links {
    pub cut: BTreeSet<Link>,
    pub slow: Vec<(Link, Delay)>,
    /// The lossy links, each with the percentage of packets that it drops.
    #[serde(default)]
    pub lossy: Vec<(Link, u8)>,
}

impl Links {
    /// Adds the effects on links. If a link has two delays or two loss rates, the greater one applies.
    pub fn add(&mut self, inventory: &Inventory, effects: &BTreeSet<Effect>) {
        let ends = |end: End| match end {
            End::Machine(machine) => vec![&*inventory.hosts[machine].name],
            End::Clients => inventory.clients.clone(),
        };
        for &effect in effects {
            let (Effect::Drop(link) | Effect::Delay(link, _) | Effect::Loss(link, _)) = effect else {
                continue;
            };
            for from in ends(link.from) {
                for to in ends(link.to) {
                    let link = Link {
                        from: Some(from.to_owned()),
                        to: Some(to.to_owned()),
                    };
                    match effect {
                        Effect::Delay(_, delay) => {
                            let milliseconds = u32::try_from(delay.as_millis()).ok();
                            self.slow(
                                link,
                                Delay {
                                    rate: None,
                                    milliseconds,
                                },
                            );
                        }
                        Effect::Loss(_, percent) => self.lose(link, percent),
                        _ => self.cut(link),
                    }
                }
            }
        }
    }

    pub fn cut(&mut self, link: Link) {
        self.cut.insert(link);
    }

    /// Slows the link down, replacing its previous delay.
    pub fn slow(&mut self, link: Link, delay: Delay) {
        self.slow.retain(|(known, _)| *known != link);
        self.slow.push((link, delay));
    }

    /// Sets the link's packet loss, replacing the previous percentage.
    pub fn lose(&mut self, link: Link, percent: u8) {
        self.lossy.retain(|(known, _)| *known != link);
        self.lossy.push((link, percent));
    }

    /// Removes the faults of these machines.
    pub fn heal(&mut self, machines: &[String]) {
        self.retain(|link| !link.ends().any(|end| machines.contains(end)));
    }

    /// Removes the faults of machines that no longer exist; `machines` lists those that do.
    pub fn keep_only(&mut self, machines: &[String]) {
        let exists = |end: &String| machines.contains(end) || [HOST, CONTROL_PLANE].contains(&end.as_str());
        self.retain(|link| link.ends().all(exists));
    }

    fn retain(&mut self, keep: impl Fn(&Link) -> bool) {
        self.cut.retain(&keep);
        self.slow.retain(|(link, _)| keep(link));
        self.lossy.retain(|(link, _)| keep(link));
    }

    pub fn describe(&self) -> Vec<String> {
        let cut = self.cut.iter().map(|link| format!("packets {link} are dropped"));
        let slow = self
            .slow
            .iter()
            .map(|(link, delay)| format!("delay {link}: {delay}"));
        let lossy = self
            .lossy
            .iter()
            .map(|(link, percent)| format!("{percent}% of the packets {link} are dropped"));
        cut.chain(slow).chain(lossy).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{Delay, Link, Links};

    fn link(from: &str, to: &str) -> Link {
        let end = |name: &str| (name != "*").then(|| name.to_owned());
        Link {
            from: end(from),
            to: end(to),
        }
    }

    const LATE: Delay = Delay {
        rate: None,
        milliseconds: Some(100),
    };

    #[test]
    fn healing_a_machine_leaves_the_faults_of_others() {
        let mut links = Links::default();
        links.cut(link("blue-1", "blue-2"));
        links.cut(link("blue-1", "blue-2"));
        links.cut(link("control-plane", "*"));
        links.slow(link("blue-2", "*"), LATE);
        links.lose(link("*", "blue-2"), 5);
        assert_eq!(links.describe().len(), 4);
        links.heal(&["blue-2".to_owned()]);
        assert_eq!(
            links.describe(),
            ["packets from control-plane to all machines are dropped"]
        );
    }

    #[test]
    fn a_saved_list_without_lossy_links_is_read() {
        let text = r#"{"cut":[{"from":"a","to":null}],"slow":[[{"from":null,"to":"a"},{"rate":"1mbit","milliseconds":null}]]}"#;
        let links: Links = serde_json::from_str(text).expect("a list");
        assert_eq!(links.describe()[1], "delay from all machines to a: 1mbit");
    }
}
