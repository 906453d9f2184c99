//! Annotations of topics: their settings as text. [`super::settings`] reads those that have an effect.

use std::collections::BTreeMap;

use hcube_core::codec::{DecodeError, Reader, Writer};
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::TopicId;
use hcube_core::tree::CollectTree as _;

use super::Meta;

/// Values by name.
pub type Annotations = BTreeMap<String, String>;

impl Meta {
    /// The annotations of a topic. Empty for an unknown topic.
    #[must_use]
    pub fn annotations(&self, topic: TopicId) -> &Annotations {
        static NONE: Annotations = Annotations::new();
        self.annotations.get(&topic).unwrap_or(&NONE)
    }

    pub(super) fn annotate(&mut self, topic: TopicId, annotations: Annotations) {
        self.topics_bytes -= encoded_bytes(self.annotations(topic));
        self.topics_bytes += encoded_bytes(&annotations);
        if annotations.is_empty() {
            self.annotations.remove_mut(&topic);
        } else {
            self.annotations.insert_mut(topic, annotations);
        }
    }

    pub(super) fn write_all_annotations(&self, out: &mut Vec<u8>) {
        out.list(self.annotations.iter(), |out, (topic, annotations)| {
            out.u128(topic.0);
            write_annotations(out, annotations);
        });
    }

    pub(super) fn read_all_annotations(&mut self, reader: &mut Reader) -> Result<(), DecodeError> {
        let read = |reader: &mut Reader| Ok((TopicId(reader.u128("topic")?), read_annotations(reader)?));
        for (topic, annotations) in reader.list("annotated topics", read)? {
            if !failpoints::is_enabled(Failpoint::NoAnnotationsFromSnapshots) {
                self.annotate(topic, annotations);
            }
        }
        Ok(())
    }
}

/// Size in a snapshot, with the id of the topic and all lengths.
pub(super) fn encoded_bytes(annotations: &Annotations) -> usize {
    let pairs: usize = annotations.iter().map(|(name, value)| 8 + name.len() + value.len()).sum();
    if pairs == 0 { 0 } else { 20 + pairs }
}

pub(super) fn write_annotations(out: &mut Vec<u8>, annotations: &Annotations) {
    out.list(annotations.iter(), |out, (name, value)| {
        out.text(name);
        out.text(value);
    });
}

pub(super) fn read_annotations(reader: &mut Reader) -> Result<Annotations, DecodeError> {
    let pairs = reader.list("annotations", |reader| Ok((reader.text("name")?, reader.text("value")?)))?;
    Ok(pairs.into_iter().collect_tree())
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::{ClusterId, Incarnation, Vertex};
    use hcube_core::limits;
    use hcube_core::meta::Founder;
    use hcube_core::topic::Retention;

    use super::super::command::CommandError;
    use super::super::{MetaCommand, StoredSettings, Topic, TopicUpdate, genesis};
    use super::*;

    fn put(id: u128, is_new: bool, value: &str) -> MetaCommand {
        let topic = Topic {
            id: TopicId(id),
            name: "t".parse().unwrap(),
            partitions: 1,
            retention: Retention::default(),
            version: 0,
            owner: String::new(),
            groups: Vec::new(),
        };
        MetaCommand::PutTopic { topic, is_new, annotations: [("a".into(), value.into())].into() }
    }

    fn meta() -> Meta {
        let founder = Founder {
            incarnation: Incarnation(1),
            vertex: Vertex(0),
            zone: String::new(),
            peer_address: "peer:1".into(),
            client_address: "client:1".into(),
        };
        genesis(ClusterId(1), vec![founder], 1, 1).unwrap()
    }

    #[test]
    fn an_update_needs_the_current_settings() {
        let mut meta = meta();
        meta.apply(put(1, true, "b")).unwrap();
        let name = "t".parse().unwrap();
        let before = meta.stored_settings(meta.topic(&name).unwrap());
        let after = StoredSettings {
            retention: Retention { age_ms: Some(7), bytes: None },
            ..StoredSettings::default()
        };
        let update =
            TopicUpdate { name: name.clone(), id: TopicId(1), partitions: 2, before, after: after.clone() };
        let command = MetaCommand::UpdateTopic(update);
        // Logs contain these bytes, so they must stay readable.
        let settings = b"\0\0\x01\0\0\0\x01\0\0\0a\x01\0\0\0b\x01\x07\0\0\0\0\0\0\0\0\0\0\0\0";
        let bytes = [b"\x09\x01\0\0\0t", &1u128.to_le_bytes()[..], b"\x02\0", settings].concat();
        assert_eq!(command.encode(), bytes);
        assert_eq!(MetaCommand::decode(bytes.into()).unwrap(), command);
        meta.apply(command.clone()).unwrap();
        let topic = meta.topic(&name).unwrap();
        assert_eq!((topic.partitions, topic.version), (2, meta.topics_version()));
        assert_eq!(meta.stored_settings(topic), after);
        assert_eq!(Meta::decode(meta.encode()).unwrap(), meta);
        assert_eq!(meta.apply(command), Err(CommandError::Conflict));
    }

    #[test]
    fn annotations_begin_and_end_with_their_topic() {
        let mut meta = meta();
        for (command, is_applied, value) in [
            (put(1, true, "created"), true, "created"),
            (put(1, false, "changed"), true, "changed"),
            (put(1, true, "a late retry"), true, "changed"),
            (put(2, true, "another client"), true, "changed"),
            (put(2, false, "another topic"), false, "changed"),
            (put(1, false, &"x".repeat(limits::TOPICS_BYTES_MAX)), false, "changed"),
        ] {
            assert_eq!(meta.apply(command).is_ok(), is_applied);
            assert_eq!(meta.annotations(TopicId(1))["a"], value);
            assert_eq!(Meta::decode(meta.encode()).unwrap(), meta);
        }
        meta.apply(MetaCommand::DeleteTopic { name: "t".parse().unwrap(), id: TopicId(1) }).unwrap();
        assert_eq!((meta.annotations.size(), meta.topics_bytes), (0, 0));
    }

    /// Logs contain these bytes, so they must stay readable.
    #[test]
    fn the_command_is_a_topic_followed_by_its_annotations() {
        let command = put(1, true, "b");
        let MetaCommand::PutTopic { topic, .. } = command.clone() else { unreachable!() };
        let topic = MetaCommand::CreateTopic(topic).encode();
        let bytes = [b"\x08", &topic[1..], b"\x01\x01\0\0\0\x01\0\0\0a\x01\0\0\0b"].concat();
        assert_eq!(command.encode(), bytes);
        assert_eq!(MetaCommand::decode(bytes.into()).unwrap(), command);
    }
}
