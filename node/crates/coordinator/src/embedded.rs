//! Subscriptions and assignments of classic consumers, which Kafka's requests carry as bytes. Later versions only append fields.
//!
//! ```text
//! subscription: i16 version, [text topic], bytes user data, from version 1 on [text topic, [i32 partition]] owned
//! assignment:   i16 version, [text topic, [i32 partition]], bytes user data
//! ```

use bytes::{Buf as _, BufMut as _, Bytes};
use hcube_metadata::Meta;

use crate::assignor::{PartitionSet, by_topic};

/// The topics of a subscription, and the partitions that its consumer still reads.
pub fn read_subscription(meta: &Meta, mut bytes: &[u8]) -> Option<(Vec<String>, PartitionSet)> {
    let version = bytes.try_get_i16().ok()?;
    let mut topics: Vec<_> =
        (0..bytes.try_get_i32().ok()?).map(|_| read_text(&mut bytes)).collect::<Option<_>>()?;
    topics.sort();
    let owned =
        skip_user_data(&mut bytes).filter(|_| version > 0).and_then(|_| read_partitions(meta, &mut bytes));
    Some((topics, owned.unwrap_or_default()))
}

/// The partitions of an assignment, and whether it has user data.
pub fn read_assignment(meta: &Meta, mut bytes: &[u8]) -> Option<(PartitionSet, bool)> {
    let _version = bytes.try_get_i16().ok()?;
    let partitions = read_partitions(meta, &mut bytes)?;
    Some((partitions, skip_user_data(&mut bytes).is_some_and(|length| length > 0)))
}

/// Encodes an assignment in version 0.
pub fn write_assignment(meta: &Meta, partitions: &PartitionSet) -> Bytes {
    let mut out = vec![0; 2];
    write_partitions(&mut out, meta, partitions);
    out.put_i32(-1);
    out.into()
}

/// Appends the partitions of topics that exist.
pub fn write_partitions(out: &mut Vec<u8>, meta: &Meta, partitions: &PartitionSet) {
    let topics = by_topic(partitions).into_iter();
    let topics: Vec<_> =
        topics.filter_map(|(id, partitions)| Some((meta.topic_by_id(id)?, partitions))).collect();
    out.put_uint(topics.len() as u64, 4);
    for (topic, partitions) in topics {
        out.put_uint(topic.name.as_str().len() as u64, 2);
        out.put_slice(topic.name.as_str().as_bytes());
        out.put_uint(partitions.len() as u64, 4);
        partitions.into_iter().for_each(|partition| out.put_i32(partition));
    }
}

fn read_text(bytes: &mut &[u8]) -> Option<String> {
    let length = usize::from(bytes.try_get_u16().ok()?);
    String::from_utf8(bytes.split_off(..length)?.to_vec()).ok()
}

/// Returns its length.
fn skip_user_data(bytes: &mut &[u8]) -> Option<usize> {
    let length = usize::try_from(bytes.try_get_i32().ok()?).unwrap_or_default();
    bytes.split_off(..length).map(<[u8]>::len)
}

/// Leaves out the partitions that do not exist.
fn read_partitions(meta: &Meta, bytes: &mut &[u8]) -> Option<PartitionSet> {
    let mut partitions = PartitionSet::new();
    for _ in 0..bytes.try_get_i32().ok()? {
        let topic = read_text(bytes)?.parse().ok().and_then(|name| meta.topic(&name));
        for _ in 0..bytes.try_get_i32().ok()? {
            let partition = topic.zip(u16::try_from(bytes.try_get_i32().ok()?).ok());
            let partition = partition.filter(|(topic, partition)| *partition < topic.partitions);
            partitions.extend(partition.map(|(topic, partition)| (topic.id, partition)));
        }
    }
    Some(partitions)
}
