//! How machines find each other, although their addresses change when they start: by the member list, by addresses that
//! linked peers pass on, and by one other machine that each can always find, like a host name in `HCUBE_PEERS`.

use hcube_core::feature;

use super::Simulation;

impl Simulation {
    /// Whether one of the machines has found the other since both were started.
    pub(super) fn have_met(&self, one: usize, other: usize) -> bool {
        let knows = |from: usize, to: usize| {
            let process = self.machines[from].process();
            process.is_some_and(|process| process.met.get(&to) == Some(&self.machines[to].boot_id))
        };
        knows(one, other) || knows(other, one)
    }

    /// Searches the other machines, and exchanges addresses with those that are found.
    pub(super) fn meet_others(&mut self, at: usize) {
        let named = self.named_machine(at);
        for other in (0..self.machines.len()).filter(|other| *other != at) {
            if self.machines[other].process().is_none() || !self.network.connects(at, other) {
                continue;
            }
            if !self.have_met(at, other) && (named == Some(other) || self.knows_address(at, other)) {
                let boot_id = self.machines[other].boot_id;
                let Some(process) = self.machines[at].process_mut() else { return };
                process.met.insert(other, boot_id);
            }
            if self.have_met(at, other) && self.admits(at, other) && self.admits(other, at) {
                self.pass_on_addresses(at, other);
            }
        }
    }

    /// Whether the member list of a machine, or its address book, has the current address of another one.
    fn knows_address(&self, at: usize, other: usize) -> bool {
        let (Some(process), Some(node)) = (self.machines[at].process(), self.machines[other].node) else {
            return false;
        };
        let current = self.machines[other].address("peer");
        let listed = process.peer.meta().members.get(&node).map(|member| member.peer_address.as_str());
        listed == Some(current.as_str()) || process.addresses.address(node) == Some(current.as_str())
    }

    /// The machine that this one finds by its name: the next running member. Together they form a ring.
    fn named_machine(&self, at: usize) -> Option<usize> {
        let mut members = self.running_members();
        members.retain(|member| *member != at && !self.machines[*member].lost);
        members.sort_unstable();
        members.iter().copied().find(|member| *member > at).or_else(|| members.first().copied())
    }

    /// Sends the addresses that a machine has learned to a linked one, if both versions support that.
    fn pass_on_addresses(&mut self, from: usize, to: usize) {
        let now_ms = self.time_us / 1000;
        let Some(receiver) = self.machines[to].node else { return };
        let address = self.machines[to].address("peer");
        let both_support = [from, to].iter().all(|at| self.machines[*at].feature_level >= feature::ADDRESSES);
        let Some(process) = self.machines[from].process_mut() else { return };
        process.addresses.linked(now_ms, receiver, &address);
        if !both_support {
            return;
        }
        let meta = process.peer.meta().clone();
        let passed_on = process.addresses.differences(now_ms, &meta, receiver);
        let Some(process) = self.machines[to].process_mut() else { return };
        process.addresses.received(now_ms, passed_on);
    }
}
