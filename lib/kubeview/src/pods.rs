//! Hand-written helper methods for pods, in addition to the generated field accessors.

use crate::core_v1::{Container, PodSpec};
use crate::{Field, View};

impl<'a> PodSpec<'a> {
    /// The fields that [`Self::all_containers`] reads.
    pub const CONTAINER_LISTS: [Field<Self>; 3] = [
        Self::INIT_CONTAINERS,
        Self::CONTAINERS,
        Self::EPHEMERAL_CONTAINERS,
    ];

    /// Returns the init, regular and ephemeral containers, in this order.
    pub fn all_containers(self) -> impl Iterator<Item = Container<'a>> {
        let ephemeral = self.ephemeral_containers().iter().map(View::cast);
        self.init_containers()
            .iter()
            .chain(self.containers())
            .chain(ephemeral)
    }
}

impl Container<'_> {
    /// Whether this init container keeps running beside the regular containers.
    pub fn is_sidecar(self) -> bool {
        self.restart_policy() == Some("Always")
    }
}
