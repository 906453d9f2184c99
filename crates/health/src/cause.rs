//! The causes of findings, each with its consequence and its remedy.

use hcube_api::health::{FindingLevel, HealthFinding};
use hcube_api::label::Label;

/// What all findings with one cause share. See [`HealthFinding`].
#[derive(Debug, Clone, Copy)]
pub struct FindingCause {
    pub name: &'static str,
    check: &'static str,
    level: FindingLevel,
    runbook: &'static str,
    effect: &'static str,
    next_step: &'static str,
}

impl FindingCause {
    pub fn explains(&self, finding: &HealthFinding) -> bool {
        finding.cause == self.name
    }

    pub fn found(&self, peers: &[&Label], detail: String) -> HealthFinding {
        let mut finding = HealthFinding::default();
        finding.cause = self.name.into();
        finding.check = self.check.into();
        finding.level = self.level;
        finding.peers = peers.iter().copied().cloned().collect();
        finding.detail = detail;
        finding.effect = self.effect.into();
        finding.next_step = self.next_step.into();
        finding.runbook = self.runbook.into();
        finding
    }
}

pub const PEER_DOWN: FindingCause = FindingCause {
    name: "peer-down",
    check: "peers",
    level: FindingLevel::Warning,
    runbook: "hypercubepeerdown",
    effect: "The other peers lead all slots that still have a majority, and nothing is lost. Another failure may stop more slots.",
    next_step: "start the peer; if it runs, see its log and its network",
};

pub const PEER_CUT_OFF: FindingCause = FindingCause {
    name: "peer-cut-off",
    check: "peers",
    level: FindingLevel::Warning,
    runbook: "hypercubepeercutoff",
    effect: "It cannot serve its clients. The other peers lead all slots that still have a majority.",
    next_step: "check firewall, routes and MTU between the peers, and search its log for `link`",
};

pub const PEER_SILENT: FindingCause = FindingCause {
    name: "peer-silent",
    check: "peers",
    level: FindingLevel::Warning,
    runbook: "hypercubepeersilent",
    effect: "Its disk and its slots are unknown. Requests to it may be late.",
    next_step: "check the processors, the memory and the network of its machine",
};

pub const LINK_DOWN: FindingCause = FindingCause {
    name: "link-down",
    check: "links",
    level: FindingLevel::Warning,
    runbook: "hypercubelinkdown",
    effect: "Requests take a detour. Slots with replicas on both peers tolerate fewer failures.",
    next_step: "check firewall and routes between the two peers",
};

pub const PACKET_LOSS: FindingCause = FindingCause {
    name: "packet-loss",
    check: "links",
    level: FindingLevel::Warning,
    runbook: "hypercubepacketloss",
    effect: "Messages that take this way are late. A peer with several such links leaves its slots to others.",
    next_step: "check cables, interfaces and switches, for example with `ip -s link`",
};

pub const DISK_STALLED: FindingCause = FindingCause {
    name: "disk-stalled",
    check: "disks",
    level: FindingLevel::Warning,
    runbook: "hypercubediskstalled",
    effect: "The peer stores nothing. Its slots continue if most of their other replicas work.",
    next_step: "check the volume and the kernel's log of its machine",
};

pub const DISK_SLOW: FindingCause = FindingCause {
    name: "disk-slow",
    check: "disks",
    level: FindingLevel::Warning,
    runbook: "hypercubediskslow",
    effect: "Other peers lead its slots. If one of them fails, publishes become slow.",
    next_step: "check the volume, and the other programs that use it",
};

pub const DISK_ALMOST_FULL: FindingCause = FindingCause {
    name: "disk-almost-full",
    check: "disks",
    level: FindingLevel::Warning,
    runbook: "hypercubediskalmostfull",
    effect: "When it is full, publishes to its slots fail.",
    next_step: "enlarge the disk, or shorten the retention with `hcube topic alter TOPIC --retention-age 3d`",
};

pub const DISK_FULL: FindingCause = FindingCause {
    name: "disk-full",
    check: "disks",
    level: FindingLevel::Critical,
    runbook: "hypercubediskfull",
    effect: "Publishes to its slots fail with disk-full, and their consumer groups get no messages. Reads, retention and deletions still work.",
    next_step: "enlarge the disk, or shorten the retention with `hcube topic alter TOPIC --retention-age 3d`",
};

pub const DAMAGE: FindingCause = FindingCause {
    name: "damage",
    check: "data",
    level: FindingLevel::Warning,
    runbook: "hypercuberepairbehind",
    effect: "Readers of the damaged messages may wait. The repair needs another replica, and free space.",
    next_step: "hcube cluster scrub",
};

pub const DAMAGE_REPAIRED: FindingCause = FindingCause {
    name: "damage-repaired",
    check: "data",
    level: FindingLevel::Advice,
    runbook: "hypercubedamagefound",
    effect: "The disk may be failing.",
    next_step: "check the disk, and replace the peer if it happens again",
};

pub const MESSAGES_LOST: FindingCause = FindingCause {
    name: "messages-lost",
    check: "data",
    level: FindingLevel::Critical,
    runbook: "hypercubemessageslost",
    effect: "No replica has a good copy. Readers get an error there until an administrator skips them.",
    next_step: "run `hcube doctor` with the administration token",
};

pub const LOG_BEHIND: FindingCause = FindingCause {
    name: "log-behind",
    check: "data",
    level: FindingLevel::Warning,
    runbook: "hypercubelogbehind",
    effect: "These replicas serve no client until they have caught up. A slot without a leader waits for all its voters.",
    next_step: "start all peers",
};

pub const DISK_WENT_BACK: FindingCause = FindingCause {
    name: "disk-went-back",
    check: "data",
    level: FindingLevel::Advice,
    runbook: "hypercubelogbehind",
    effect: "Nothing is lost, unless most other disks returned from one instant too. Then offsets are assigned again.",
    next_step: "if you have restored other volumes too, reset the positions that clients keep",
};

pub const REPLICAS_DIFFER: FindingCause = FindingCause {
    name: "replicas-differ",
    check: "data",
    level: FindingLevel::Critical,
    runbook: "hypercubereplicasdiffer",
    effect: "These replicas serve no client. Those that differ from the majority are replaced.",
    next_step: "start all peers, and run `hcube cluster scrub`",
};

pub const REPLICA_REPLACED: FindingCause = FindingCause {
    name: "replica-replaced",
    check: "data",
    level: FindingLevel::Warning,
    runbook: "hypercubereplicasdiffer",
    effect: "Nothing is lost, but its readers may have got wrong answers. The cause is bad memory, or a bug.",
    next_step: "see the logs of the peers; then run `hcube cluster scrub --accept-data-loss`",
};

pub const DATA_LOST: FindingCause = FindingCause {
    name: "data-lost",
    check: "data",
    level: FindingLevel::Warning,
    runbook: "hypercubedatalost",
    effect: "All slots work, and their replicas agree. Acknowledged messages may be missing.",
    next_step: "`hcube cluster scrub` lists the offsets; with --accept-data-loss, it ends this report",
};

pub const LOG_LOST: FindingCause = FindingCause {
    name: "log-lost",
    check: "data",
    level: FindingLevel::Critical,
    runbook: "hypercubeloglost",
    effect: "These slots accept no messages until an administrator continues with what is left.",
    next_step: "if all peers run, `hcube cluster scrub` lists what is lost; --accept-data-loss gives it up",
};

pub const SCRUB_OVERDUE: FindingCause = FindingCause {
    name: "scrub-overdue",
    check: "data",
    level: FindingLevel::Advice,
    runbook: "hypercubescruboverdue",
    effect: "Damage in messages that no client reads stays unnoticed.",
    next_step: "hcube cluster scrub",
};

pub const CLOCK_OFF: FindingCause = FindingCause {
    name: "clock-off",
    check: "clocks",
    level: FindingLevel::Warning,
    runbook: "hypercubeclockoff",
    effect: "One wrong clock does no harm, because hcube uses the time of the majority.",
    next_step: "check the NTP service of its machine, for example with `timedatectl`",
};

pub const TIME_AHEAD: FindingCause = FindingCause {
    name: "time-ahead",
    check: "clocks",
    level: FindingLevel::Warning,
    runbook: "hypercubeclockoff",
    effect: "The clocks were ahead, or are behind now. With right clocks, new messages get the right time.",
    next_step: "check the NTP service of all peers",
};

pub const MAJORITY_LOST: FindingCause = FindingCause {
    name: "majority-lost",
    check: "slots",
    level: FindingLevel::Critical,
    runbook: "lost-disks",
    effect: "They accept no messages until one of these disks is back, or an administrator continues with the remaining replicas.",
    next_step: "hcube cluster unsafe-recover --help",
};

pub const MAJORITY_DOWN: FindingCause = FindingCause {
    name: "majority-down",
    check: "slots",
    level: FindingLevel::Critical,
    runbook: "hypercubegroupswithoutleader",
    effect: "As soon as these peers run again, the slots continue, and no message is lost.",
    next_step: "start the peers that are down",
};

pub const NO_LEADER: FindingCause = FindingCause {
    name: "no-leader",
    check: "slots",
    level: FindingLevel::Warning,
    runbook: "hypercubegroupswithoutleader",
    effect: "Changes wait for an election, which usually takes less than a second.",
    next_step: "hcube cluster status --watch",
};

pub const UNDER_REPLICATED: FindingCause = FindingCause {
    name: "under-replicated",
    check: "slots",
    level: FindingLevel::Advice,
    runbook: "hypercubeslotsunderreplicated",
    effect: "They tolerate fewer failures until their peers are back, or their replicas are copied.",
    next_step: "hcube cluster status",
};

pub const MOVES_PAUSED: FindingCause = FindingCause {
    name: "moves-paused",
    check: "slots",
    level: FindingLevel::Warning,
    runbook: "hypercubeslotsunderreplicated",
    effect: "New peers receive no replicas, and peers cannot leave.",
    next_step: "hcube cluster rebalance --resume",
};

pub const OLD_FEATURE_LEVEL: FindingCause = FindingCause {
    name: "old-feature-level",
    check: "peers",
    level: FindingLevel::Advice,
    runbook: "health",
    effect: "Peers do not report them to each other yet.",
    next_step: "update all peers, and do not hold the feature level",
};

pub const ARCHIVE_BEHIND: FindingCause = FindingCause {
    name: "archive-behind",
    check: "archive",
    level: FindingLevel::Warning,
    runbook: "hypercubearchivebehind",
    effect: "A total loss would cost all later messages.",
    next_step: "hcube archive status",
};

pub const ARCHIVE_FAILING: FindingCause = FindingCause {
    name: "archive-failing",
    check: "archive",
    level: FindingLevel::Warning,
    runbook: "hypercubearchivefailing",
    effect: "Clients are not affected, but restore points are not written, or old ones not deleted.",
    next_step: "hcube archive status",
};

pub const ARCHIVE_FENCED: FindingCause = FindingCause {
    name: "archive-fenced",
    check: "archive",
    level: FindingLevel::Warning,
    runbook: "hypercubearchivefailing",
    effect: "This hypercube serves its clients, but has no backup any more.",
    next_step: "`hcube archive list URL` shows which hypercube writes there. If no other does, run `hcube archive resume`",
};

pub const ARCHIVE_DAMAGED: FindingCause = FindingCause {
    name: "archive-damaged",
    check: "archive",
    level: FindingLevel::Warning,
    runbook: "hypercubearchivefailing",
    effect: "Some restore points are unusable. Messages that the peers still have are uploaded again.",
    next_step: "remove lifecycle rules from the bucket, then run `hcube archive verify URL` and `hcube archive resume`",
};

pub const ARCHIVE_EMPTY: FindingCause = FindingCause {
    name: "archive-empty",
    check: "archive",
    level: FindingLevel::Advice,
    runbook: "hypercubearchivewaiting",
    effect: "A total loss would cost all messages.",
    next_step: "hcube archive status",
};

pub const ARCHIVE_PAUSED: FindingCause = FindingCause {
    name: "archive-paused",
    check: "archive",
    level: FindingLevel::Advice,
    runbook: "hypercubearchivewaiting",
    effect: "More and more space is used.",
    next_step: "hcube archive resume",
};
