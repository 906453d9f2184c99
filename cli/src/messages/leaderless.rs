//! Names the partitions without a leader, before the peers give up and report the reason themselves.

use std::time::Duration;

use hcube_api::topics::TopicDescription;
use hcube_cli_common::output::lines;

/// How long a command waits without a word.
pub const STALL: Duration = Duration::from_secs(2);

/// Names the partitions without a leader, if there are any.
pub fn reason(topic: &TopicDescription) -> Option<String> {
    let leaderless = topic.partitions.iter().filter(|partition| partition.high_watermark.is_none());
    let leaderless: Vec<u64> = leaderless.map(|partition| partition.partition.into()).collect();
    let name = &topic.name;
    let partitions = match leaderless[..] {
        [] => return None,
        [one] => format!("partition {one} of {name} has"),
        _ => format!("partitions {} of {name} have", lines::ranges(&leaderless)),
    };
    Some(format!("{partitions} no leader; most replicas may be down, see `hcube cluster status`"))
}
