//! The kinds of events in the audit log, and the wording of their lines.

/// The noun of lines about partitions.
pub(super) const PARTITION: &str = "partition";

/// The wording of a line. The noun for the changed objects goes between `before` and `after`.
pub(super) struct EventWording {
    /// Name of the event in JSON. `docs/logging.md` lists these names.
    pub(super) name: &'static str,
    pub(super) before: &'static str,
    pub(super) noun: &'static str,
    pub(super) after: &'static str,
}

/// Defines [`Event`]. Each line is `Variant: name, before, noun, after;`.
macro_rules! events {
    ($($event:ident: $name:literal, $before:literal, $noun:expr, $after:literal;)*) => {
        /// A kind of change. The lines of one decision are logged in the order of these variants.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(super) enum Event {
            $($event,)*
        }

        impl Event {
            pub(super) fn wording(self) -> EventWording {
                match self {
                    $(Self::$event => EventWording { name: $name, before: $before, noun: $noun, after: $after },)*
                }
            }
        }
    };
}

events! {
    ControllerRegistered: "controller_registered", "Registered", "controller", "";
    ControllerStopping: "controller_stopping", "Recorded the shutdown of", "controller", "";
    ControllerUnregistered: "controller_unregistered", "Unregistered", "controller", "";
    Registered: "broker_registered", "Registered", "broker", "";
    Unregistered: "broker_unregistered", "Unregistered", "broker", "";
    ShuttingDown: "broker_shutting_down", "Began the controlled shutdown of", "broker", "";
    Fenced: "broker_fenced", "Fenced", "broker", "";
    Unfenced: "broker_unfenced", "Unfenced", "broker", "";
    DirFailed: "log_dir_failed", "Marked", "log dir", " as offline";
    Cordoned: "log_dir_cordoned", "Cordoned", "log dir", "";
    Uncordoned: "log_dir_uncordoned", "Uncordoned", "log dir", "";
    Feature: "feature_changed", "Changed", "feature", "";
    TopicCreated: "topic_created", "Created", "topic", "";
    TopicGrown: "topic_grown", "Added partitions to", "topic", "";
    TopicDeleted: "topic_deleted", "Deleted", "topic", "";
    Config: "config_changed", "Changed", "config", "";
    // Changes of the lists of throttled replicas. They are separate from `Config` so that they can be
    // abbreviated, because one reassignment plan can change them for thousands of topics.
    Throttle: "config_changed", "Changed", "config", "";
    MoveStarted: "reassignment_started", "Started the reassignment of", PARTITION, "";
    MoveCancelled: "reassignment_cancelled", "Cancelled the reassignment of", PARTITION, "";
    MoveCompleted: "reassignment_completed", "Completed the reassignment of", PARTITION, "";
    DirChanged: "log_dir_changed", "Changed the log dir of", PARTITION, "";
    Election: "leader_elected", "Elected a new leader for", PARTITION, "";
    UncleanElection: "unclean_leader_elected", "Elected an unclean leader for", PARTITION,
        ", which may lose records";
    // Kafka counts this election as unclean too, but it needs no consent (docs/adr/0081).
    RecoveryElection: "unclean_leader_elected", "Elected the most complete replica of", PARTITION,
        ", which keeps all committed records that the former in-sync replicas still had";
    Offline: "partition_offline", "Marked", PARTITION, " as offline";
    Online: "partition_online", "Brought", PARTITION, " back online";
    IsrShrunk: "isr_shrunk", "Shrank the in-sync replicas of", PARTITION, "";
    IsrExpanded: "isr_expanded", "Expanded the in-sync replicas of", PARTITION, "";
    IsrReplaced: "isr_replaced", "Replaced in-sync replicas of", PARTITION, "";
    AclCreated: "acl_created", "Created", "ACL", "";
    AclDeleted: "acl_deleted", "Deleted", "ACL", "";
    CredentialSet: "credential_set", "Set", "credential", "";
    CredentialDeleted: "credential_deleted", "Deleted", "credential", "";
    TokenCreated: "token_created", "Created", "delegation token", "";
    TokenChanged: "token_changed", "Changed the expiry of", "delegation token", "";
    TokenDeleted: "token_deleted", "Deleted", "delegation token", "";
    Quota: "quota_changed", "Changed", "quota", "";
}

impl Event {
    /// True if the log must name every changed object, because a client could otherwise hide one change among
    /// many others.
    pub(super) fn lists_every_object(self) -> bool {
        matches!(
            self,
            Self::TopicDeleted
                | Self::Config
                | Self::AclCreated
                | Self::AclDeleted
                | Self::CredentialSet
                | Self::CredentialDeleted
                | Self::TokenCreated
                | Self::TokenChanged
                | Self::TokenDeleted
        )
    }
}
