//! Addresses of peers that are newer than the member list.
//!
//! A link authenticates both ends, so the address behind it belongs to its node, whatever the member list says. Peers
//! pass such addresses on to each other. After a restart with new addresses everywhere, a chain of links is therefore
//! enough for all peers to find each other, without a leader. A wrong address does no harm: the next link checks the
//! identity again.

use std::collections::BTreeMap;

use bytes::Bytes;
use hcube_core::codec::{DecodeError, Reader, Writer};
use hcube_core::ids::NodeId;
use hcube_core::limits;
use hcube_metadata::Meta;

/// Reports about the same link differ by the time that they were on the way. Newer contacts differ by more.
const TRANSIT_MS: u64 = 1_000;
/// Limit of known addresses, for nodes that are not in the local metadata yet.
const ADDRESSES_MAX: usize = 2 * limits::PEERS_MAX as usize;

/// The addresses that a peer has learned. Times are in milliseconds of the local monotonic clock.
#[derive(Debug, Default)]
pub struct AddressBook {
    known: BTreeMap<NodeId, KnownAddress>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct KnownAddress {
    address: String,
    /// When the node last had a link to any peer with this address.
    contact_ms: u64,
}

/// An address that a peer passes on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerAddress {
    pub node: NodeId,
    /// `host:port`.
    pub address: String,
    /// Time since the node last had a link to any peer with this address.
    pub age_ms: u64,
}

impl AddressBook {
    /// Notes the address of a node that is linked to this peer now.
    pub fn linked(&mut self, now_ms: u64, node: NodeId, address: &str) {
        if !address.is_empty() {
            self.known.insert(node, KnownAddress { address: address.to_owned(), contact_ms: now_ms });
        }
    }

    /// Notes addresses that another peer has passed on. The most recent contact decides.
    pub fn received(&mut self, now_ms: u64, addresses: Vec<PeerAddress>) {
        for PeerAddress { node, address, age_ms } in addresses {
            let contact_ms = now_ms.saturating_sub(age_ms);
            let known = self.known.get(&node);
            let is_newer = known.is_none_or(|known| known.contact_ms.saturating_add(TRANSIT_MS) < contact_ms);
            let has_room = known.is_some() || self.known.len() < ADDRESSES_MAX;
            if is_newer && has_room {
                self.known.insert(node, KnownAddress { address, contact_ms });
            }
        }
    }

    /// The last known address of a node.
    pub fn address(&self, node: NodeId) -> Option<&str> {
        self.known.get(&node).map(|known| known.address.as_str())
    }

    /// The addresses that the member list lacks, for the peer `to`. Forgets nodes that have left the hypercube.
    pub fn differences(&mut self, now_ms: u64, meta: &Meta, to: NodeId) -> Vec<PeerAddress> {
        self.known.retain(|node, _| meta.members.contains_key(node) || meta.predates(*node));
        let listed = |node: &NodeId| meta.members.get(node).map(|member| member.peer_address.as_str());
        let differs = |(node, known): &(&NodeId, &KnownAddress)| {
            **node != to && listed(node) != Some(known.address.as_str())
        };
        let passed_on = |(node, known): (&NodeId, &KnownAddress)| PeerAddress {
            node: *node,
            address: known.address.clone(),
            age_ms: now_ms.saturating_sub(known.contact_ms),
        };
        self.known.iter().filter(differs).map(passed_on).collect()
    }
}

/// Encodes addresses for a link: a `u32` count, then of each the node `u64`, the age in milliseconds `u64`, and the
/// address after its `u32` length; little-endian.
pub fn encode(addresses: &[PeerAddress]) -> Vec<u8> {
    let mut out = Vec::new();
    out.list(addresses.iter(), |out, PeerAddress { node, address, age_ms }| {
        out.u64(node.0);
        out.u64(*age_ms);
        out.text(address);
    });
    out
}

/// # Errors
/// If the bytes are invalid.
pub fn decode(bytes: Bytes) -> Result<Vec<PeerAddress>, DecodeError> {
    let mut reader = Reader::new(bytes);
    let addresses = reader.list("addresses", |reader| {
        let (node, age_ms) = (NodeId(reader.u64("node")?), reader.u64("age")?);
        let address = reader.text("address")?;
        let is_valid = !address.is_empty() && address.len() <= limits::ADDRESS_BYTES_MAX;
        if is_valid {
            Ok(PeerAddress { node, address, age_ms })
        } else {
            Err(DecodeError::Invalid("address"))
        }
    })?;
    reader.finish()?;
    Ok(addresses)
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::{ClusterId, Incarnation, Vertex};
    use hcube_core::meta::Founder;
    use hcube_metadata::genesis;
    use proptest::prelude::*;

    use super::*;

    const OWN: NodeId = NodeId(1);
    const OTHER: NodeId = NodeId(2);
    const THIRD: NodeId = NodeId(3);

    /// Nodes 1 to 3 with the addresses `old-1:1` to `old-3:1`.
    fn meta() -> Meta {
        let founder = |vertex: u16| Founder {
            incarnation: Incarnation(vertex.into()),
            vertex: Vertex(vertex),
            zone: String::new(),
            peer_address: format!("old-{}:1", vertex + 1),
            client_address: "client:1".to_owned(),
        };
        genesis(ClusterId(1), (0..3).map(founder).collect(), 4, 3).unwrap()
    }

    fn passed_on(node: NodeId, address: &str, age_ms: u64) -> PeerAddress {
        PeerAddress { node, address: address.to_owned(), age_ms }
    }

    #[test]
    fn the_most_recent_contact_decides() {
        let mut book = AddressBook::default();
        book.received(50_000, vec![passed_on(OTHER, "first:1", 20_000)]);
        assert_eq!(book.address(OTHER), Some("first:1"));
        book.received(51_000, vec![passed_on(OTHER, "second:1", 100)]);
        assert_eq!(book.address(OTHER), Some("second:1"));
        // The old address comes back from a peer that has not heard of the new one.
        book.received(52_000, vec![passed_on(OTHER, "first:1", 21_900)]);
        assert_eq!(book.address(OTHER), Some("second:1"));
        book.linked(60_000, OTHER, "third:1");
        book.received(60_001, vec![passed_on(OTHER, "second:1", 0)]);
        assert_eq!(book.address(OTHER), Some("third:1"));
        book.linked(61_000, OTHER, "");
        assert_eq!(book.address(OTHER), Some("third:1"), "a peer may not know its own address");
    }

    #[test]
    fn only_addresses_that_the_member_list_lacks_are_passed_on() {
        let (mut book, mut meta) = (AddressBook::default(), meta());
        book.linked(1_000, OTHER, "new-2:1");
        book.linked(1_000, THIRD, "old-3:1");
        assert_eq!(book.differences(3_000, &meta, OWN), [passed_on(OTHER, "new-2:1", 2_000)]);
        assert_eq!(book.differences(3_000, &meta, OTHER), []);
        meta.members.get_mut(&OTHER).unwrap().peer_address = "new-2:1".to_owned();
        assert_eq!(book.differences(3_000, &meta, OWN), []);
        meta.members.remove(&OTHER);
        assert_eq!(book.differences(3_000, &meta, OWN), []);
        assert_eq!(book.address(OTHER), None, "nodes that have left are forgotten");
    }

    proptest! {
        #[test]
        fn addresses_round_trip(all in prop::collection::vec((any::<u64>(), "[a-z0-9.:]{1,300}", any::<u64>()), 0..5)) {
            let all: Vec<PeerAddress> =
                all.into_iter().map(|(node, address, age_ms)| passed_on(NodeId(node), &address, age_ms)).collect();
            prop_assert_eq!(decode(encode(&all).into()).unwrap(), all);
        }

        #[test]
        fn random_bytes_never_panic(bytes: Vec<u8>) {
            let _ = decode(bytes.into());
        }
    }
}
