//! Registration of publishers. Each registration of a name gets the next epoch, which fences the previous one.

use hcube_core::ids::ProducerId;
use hcube_core::topic::Name;

use super::producers::is_later_epoch;
use super::{Applied, PublisherRegistration, SlotStateMachine};
use crate::command::PreviousRegistration;

impl SlotStateMachine {
    pub(super) fn register_publisher(
        &mut self,
        name: &Name,
        id: ProducerId,
        previous: PreviousRegistration,
    ) -> Applied {
        let Some(publisher) = self.publishers.get_mut(name) else {
            let publisher = PublisherRegistration { id, epoch: 0 };
            self.publishers.insert(name.clone(), publisher);
            return Applied::Publisher(publisher);
        };
        if previous.epoch.is_some_and(|epoch| epoch != publisher.epoch) {
            return Applied::Fenced { epoch: publisher.epoch };
        }
        let fenced_by = previous.fenced_by.filter(|epoch| is_later_epoch(*epoch, publisher.epoch));
        publisher.epoch = fenced_by.unwrap_or(publisher.epoch).wrapping_add(1);
        Applied::Publisher(*publisher)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn register(slot: &mut SlotStateMachine, epoch: Option<u32>, fenced_by: Option<u32>) -> Result<u32, u32> {
        let name = "ada".parse().unwrap();
        match slot.register_publisher(&name, ProducerId(1), PreviousRegistration { epoch, fenced_by }) {
            Applied::Publisher(PublisherRegistration { id: ProducerId(1), epoch }) => Ok(epoch),
            Applied::Fenced { epoch } => Err(epoch),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_new_epoch_is_later_than_a_fencing_epoch_that_was_never_registered() {
        let mut slot = SlotStateMachine::default();
        assert_eq!(register(&mut slot, None, None), Ok(0));
        assert_eq!(register(&mut slot, Some(0), Some(4_000)), Ok(4_001));
        assert_eq!(register(&mut slot, None, Some(7)), Ok(4_002));
        assert_eq!(register(&mut slot, None, Some(4_002 + (1 << 31) - 1)), Ok(4_002 + (1 << 31)));
    }

    #[test]
    fn an_older_instance_stays_fenced() {
        let mut slot = SlotStateMachine::default();
        assert_eq!(register(&mut slot, None, None), Ok(0));
        assert_eq!(register(&mut slot, None, None), Ok(1));
        assert_eq!(register(&mut slot, Some(0), Some(1)), Err(1));
        assert_eq!(register(&mut slot, Some(0), Some(9)), Err(1));
        assert_eq!(register(&mut slot, Some(1), None), Ok(2));
    }
}
