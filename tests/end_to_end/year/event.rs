//! The events of a year, and whose fault each is.

/// A party that can be at fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Party {
    Store,
    Server,
    Clock,
    Cluster,
}

/// Something that happens to a team. `docs/internals/YEAR.md` describes each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    LeaderRestart,
    Reboot,
    LostDisk,
    FullDisks,
    CutOffLeader,
    ClockAhead,
    StoreHangs,
    NewStoreKey,
    LostSegment,
    TruncatedSegment,
    Switchover,
    Failover,
    LossyFailover,
    FailoverWithoutSlots,
    TwoFailovers,
    EarlierTime,
    Upgrade,
    NewDatabase,
    EmptiedDatabase,
    Full,
    Deploy,
    WeeksOfDeploys,
    Reconnection,
}

/// Every event, with its name and the party at fault. Routine work is nobody's fault.
pub(super) const EVENTS: [(Event, &str, Option<Party>); 23] = [
    (Event::LeaderRestart, "leader-restart", Some(Party::Cluster)),
    (Event::Reboot, "reboot", Some(Party::Cluster)),
    (Event::LostDisk, "lost-disk", Some(Party::Cluster)),
    (Event::FullDisks, "full-disks", Some(Party::Cluster)),
    (Event::CutOffLeader, "cut-off-leader", Some(Party::Cluster)),
    (Event::ClockAhead, "clock-ahead", Some(Party::Clock)),
    (Event::StoreHangs, "store-hangs", Some(Party::Store)),
    (Event::NewStoreKey, "new-store-key", Some(Party::Store)),
    (Event::LostSegment, "lost-segment", Some(Party::Store)),
    (Event::TruncatedSegment, "cut-segment", Some(Party::Store)),
    (Event::Switchover, "switchover", Some(Party::Server)),
    (Event::Failover, "failover", Some(Party::Server)),
    (Event::LossyFailover, "lossy-failover", Some(Party::Server)),
    (Event::FailoverWithoutSlots, "no-slots", Some(Party::Server)),
    (Event::TwoFailovers, "two-failovers", Some(Party::Server)),
    (Event::EarlierTime, "earlier-time", Some(Party::Server)),
    (Event::Upgrade, "upgrade", Some(Party::Server)),
    (Event::NewDatabase, "new-database", Some(Party::Server)),
    (Event::EmptiedDatabase, "emptied", Some(Party::Server)),
    (Event::Full, "full", None),
    (Event::Deploy, "deploy", None),
    (Event::WeeksOfDeploys, "weeks-of-deploys", None),
    (Event::Reconnection, "reconnection", None),
];

impl Event {
    pub(super) fn parse(name: &str) -> Self {
        let row = EVENTS.into_iter().find(|(_, own, _)| *own == name);
        let (event, ..) = row.unwrap_or_else(|| panic!("no event is called {name}"));
        event
    }

    pub(super) fn name(self) -> &'static str {
        let (_, name, _) = self.find_row();
        name
    }

    pub(super) fn party(self) -> Option<Party> {
        let (.., party) = self.find_row();
        party
    }

    fn find_row(self) -> (Self, &'static str, Option<Party>) {
        let row = EVENTS.into_iter().find(|(event, ..)| *event == self);
        row.expect("every event has a row")
    }

    /// Returns whether the replica must have Holdfast's slots before the event.
    pub(super) fn needs_synchronised_slots(self) -> bool {
        matches!(
            self,
            Self::Switchover | Self::Failover | Self::LossyFailover
        )
    }

    /// Returns whether `later` can begin before protection has returned from this event.
    pub(super) fn can_overlap(self, later: Self) -> bool {
        let runs_alone = |event| {
            matches!(
                event,
                Self::Upgrade | Self::FullDisks | Self::NewDatabase | Self::EmptiedDatabase
            )
        };
        // These wait for a cluster that works.
        let needs_cluster = matches!(later, Self::ClockAhead | Self::Full | Self::NewStoreKey);
        let is_blocked = later == Self::TwoFailovers || (self == Self::Reboot && needs_cluster);
        // Routine work comes second, because it must also be seen to raise nothing by itself.
        let is_another_party = self.party().is_some() && self.party() != later.party();
        is_another_party && !is_blocked && !runs_alone(self) && !runs_alone(later)
    }
}
