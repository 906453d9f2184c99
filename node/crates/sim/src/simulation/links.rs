//! Links between machines, which depend on the network and on the metadata of both sides.

use hcube_core::ids::{Incarnation, NodeId};
use hcube_metadata::Meta;
use hcube_protocol::Event;
use hcube_protocol::genesis::Invitation;

use super::{ScheduledEvent, Simulation};
use crate::machine::Link;
use crate::streams::once_in;

impl Simulation {
    /// The machine of a node according to the metadata of machine `at`. Nodes that joined later are found too,
    /// because their address was part of their messages.
    pub(super) fn machine_at_address(&self, at: usize, node: NodeId) -> Option<usize> {
        let meta = self.machines[at].peer()?.meta();
        if meta.predates(node) {
            return self.machines.iter().position(|machine| machine.node == Some(node));
        }
        let disk = disk_of(meta, node)?;
        self.machines.iter().position(|machine| machine.incarnation == disk)
    }

    /// Whether a machine accepts frames from another one, like `node/src/peer/links/admission.rs`. The sender must be a
    /// member with the disk to which its node id is bound, a removed member that may not have been notified yet, or a
    /// node that joined later.
    pub(super) fn admits(&self, at: usize, from: usize) -> bool {
        let (Some(peer), Some(own)) = (self.machines[at].peer(), self.machines[at].node) else {
            return false;
        };
        let (meta, sender) = (peer.meta(), &self.machines[from]);
        let Some(node) = sender.node else { return false };
        let admitted = disk_of(meta, node).map_or(meta.predates(node), |disk| disk == sender.incarnation);
        meta.members.contains_key(&own) && admitted && sender.feature_level >= meta.feature_level
    }

    /// Whether requests may be sent between two machines: always, or only over edges of the hypercube.
    fn may_connect(&self, meta: &Meta, one: usize, other: usize) -> bool {
        if !self.edges_only {
            return true;
        }
        let vertex = |at: usize| {
            let node = self.machines[at].node?;
            Some(meta.members.get(&node)?.vertex)
        };
        let (Some(one), Some(other)) = (vertex(one), vertex(other)) else { return false };
        meta.cube().folded_neighbours(one).contains(&other)
    }

    /// Whether two machines were ever linked.
    pub fn were_linked(&self, one: usize, other: usize) -> bool {
        self.ever_linked.contains(&(one.min(other), one.max(other)))
    }

    /// Updates all links of a machine.
    pub(super) fn update_links(&mut self, at: usize) {
        for other in (0..self.machines.len()).filter(|other| *other != at) {
            self.update_link(at, other);
        }
    }

    fn update_link(&mut self, at: usize, other: usize) {
        let Some(process) = self.machines[at].process() else { return };
        let known = process.links.get(&other).copied();
        let works = self.machines[other].process().is_some()
            && self.network.connects(at, other)
            && self.have_met(at, other)
            && self.admits(at, other)
            && self.admits(other, at)
            // A connection has two ends, also while their metadata differ.
            && [at, other].iter().filter_map(|end| self.machines[*end].peer()).any(|peer| self.may_connect(peer.meta(), at, other));
        let boot_id = self.machines[other].boot_id;
        let Some(node) = self.machines[other].node else { return };
        let (next, event) = match known {
            None if works => {
                self.ever_linked.insert((at.min(other), at.max(other)));
                let feature_level = self.machines[other].feature_level;
                (Some(Link { boot_id, ends_us: None }), Some(Event::LinkUp { node, feature_level }))
            }
            None => (None, None),
            // The other process was restarted, so everything in transit to it is lost.
            Some(link) if link.boot_id != boot_id => (None, Some(Event::LinkDown(node))),
            Some(link) if works => (Some(Link { ends_us: None, ..link }), None),
            Some(Link { ends_us: Some(ends_us), .. }) if ends_us <= self.time_us => {
                (None, Some(Event::LinkDown(node)))
            }
            Some(link @ Link { ends_us: Some(_), .. }) => (Some(link), None),
            Some(link) => {
                let ends_us = Some(self.time_us + self.network.detection_delay_us());
                (Some(Link { ends_us, ..link }), None)
            }
        };
        let Some(process) = self.machines[at].process_mut() else { return };
        match next {
            Some(link) => _ = process.links.insert(other, link),
            None => _ = process.links.remove(&other),
        }
        if let Some(event) = event {
            self.handle_event(at, event);
        }
    }

    /// Sends invitations to unbound machines that have become members.
    pub(super) fn invite_unbound(&mut self, at: usize) {
        for other in 0..self.machines.len() {
            if !self.machines[other].is_unbound() || !once_in(&mut self.streams.machines, 3) {
                continue;
            }
            let incarnation = self.machines[other].incarnation;
            let invitation = self.machines[at].peer().and_then(|peer| peer.invitation(incarnation));
            let Some(invitation) = invitation else { continue };
            if let Some(delay) = self.network.delivery(at, other, self.time_us) {
                let bytes = invitation.encode().to_vec();
                self.schedule(other, delay, ScheduledEvent::Invitation(bytes));
            }
        }
    }

    /// Handles an invitation. The machine may lose power while it writes the data.
    pub(super) fn handle_invitation(&mut self, at: usize, bytes: Vec<u8>) {
        if !self.machines[at].is_unbound() {
            return;
        }
        let invitation = Invitation::decode(bytes.into()).expect("peers send invitations that decode");
        self.counters.invitations += 1;
        if once_in(&mut self.streams.disk, 4) {
            let fuse = self.streams.disk.below(30);
            self.machines[at].disk.set_operation_limit(Some(fuse));
        }
        let accepted = self.machines[at].accept(&invitation, &self.log_config);
        match accepted {
            Ok(()) => {
                self.counters.joined += 1;
                self.machines[at].disk.set_operation_limit(None);
                self.machines[at].end();
            }
            Err(_) => {
                self.counters.interrupted_joins += 1;
                self.crash(at);
            }
        }
        self.start(at);
    }
}

/// The disk of a member, or of a removed one that may not have been notified yet.
fn disk_of(meta: &Meta, node: NodeId) -> Option<Incarnation> {
    let known = meta.members.contains_key(&node) || meta.lost.contains_key(&node);
    let leaves = meta.metadata.leaving.iter().any(|replica| replica.node == node);
    let retired = || {
        let mut retired = meta.retired.iter().filter(|_| !known && leaves);
        retired.find(|(_, retired)| **retired == node).map(|(disk, _)| *disk)
    };
    let member = meta.members.get(&node).filter(|_| !meta.is_lost(node));
    member.map(|member| member.incarnation).or_else(retired)
}
