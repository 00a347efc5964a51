//! Decides about twice a second whether this server holds the address, and whether it announces it.
//!
//! Without a Lease, the link itself decides: a server keeps or takes the address while no other machine
//! responds for it, and gives way as soon as one does. So each part of a split link has one holder, and a
//! server that is only cut off from the store never displaces the holder of the Lease.

/// The address is free after so many probes without an owner. An election takes less time.
const VACANT_PROBES: u32 = 4;

/// What a probe has heard from other machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Neighbours {
    /// One of them has the address.
    Owner,
    /// Some are heard, and none has it.
    Others,
    /// The link is quiet, or this machine receives nothing.
    Silence,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    Wait,
    Hold { announces: bool },
    Release,
}

#[derive(Debug, Clone, Copy)]
pub enum Tenure {
    Standby { vacant_probes: u32 },
    Leader { announces: bool },
    StandIn,
}

impl Default for Tenure {
    fn default() -> Self {
        Self::Standby { vacant_probes: 0 }
    }
}

impl Tenure {
    pub fn is_held(self) -> bool {
        !matches!(self, Self::Standby { .. })
    }

    /// The leader announces at every second step. Packets get lost, and a former holder that wakes from a
    /// pause may announce once more.
    pub fn lead(&mut self) -> Step {
        let announces = !matches!(self, Self::Leader { announces: true });
        *self = Self::Leader { announces };
        Step::Hold { announces }
    }

    pub fn stand_in(&mut self, neighbours: Neighbours) -> Step {
        if neighbours == Neighbours::Owner {
            return self.give_up();
        }
        if let Self::Standby { vacant_probes } = self {
            *vacant_probes += 1;
            if *vacant_probes < VACANT_PROBES {
                return Step::Wait;
            }
        }
        // A machine that can only send must not keep drawing the traffic away from a working one.
        let announces = !self.is_held() || neighbours == Neighbours::Others;
        *self = Self::StandIn;
        Step::Hold { announces }
    }

    pub fn give_up(&mut self) -> Step {
        if std::mem::take(self).is_held() {
            Step::Release
        } else {
            Step::Wait
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Neighbours::{Others, Owner, Silence};
    use super::{Step, Tenure};

    #[test]
    fn a_stand_in_waits_for_a_vacancy_is_quiet_while_deaf_and_gives_way() {
        let mut tenure = Tenure::default();
        for heard in [Silence, Silence, Silence, Owner, Others, Silence, Silence] {
            assert_eq!(tenure.stand_in(heard), Step::Wait);
        }
        for (heard, announces) in [(Silence, true), (Silence, false), (Others, true)] {
            assert_eq!(tenure.stand_in(heard), Step::Hold { announces });
        }
        assert_eq!(tenure.stand_in(Owner), Step::Release);
    }
}
