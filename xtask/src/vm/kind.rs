//! The kinds of machine that boot the image.

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Kind {
    /// A virtual machine under QEMU, with Debian's kernel and a clock of its own.
    #[default]
    Virtual,
    /// A system container. It runs at native speed without KVM, but has the host's kernel and clock.
    Container,
}

impl Kind {
    /// Whether a machine of this kind can run the scenario. `faults` sets the clock and drops the page cache,
    /// and `settings` needs the modules and the cgroup v2 of Debian's kernel.
    pub fn can_run(self, scenario: &str) -> bool {
        self == Self::Virtual || !["faults", "settings"].contains(&scenario)
    }
}
