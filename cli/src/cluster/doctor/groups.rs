//! Checks whether consumer groups make progress.

use futures_util::StreamExt as _;
use hcube_api::groups::GroupDescription;
use hcube_api::kafka_groups::KafkaGroupDescription;
use hcube_cli_common::output::{counted, message_count, one_line};
use hcube_client::{Client, Error, Name};

use super::Finding;
use crate::topics::owners::with_owner;
use crate::topics::transfer::groups::some_names;

/// Concurrent requests.
const CONCURRENCY: usize = 16;
/// Age of the oldest message above which a group without active consumers stands still. The alerts and the console have the
/// same limit.
const STANDSTILL_SECONDS: u64 = 600;

pub async fn check(client: &Client) -> Vec<Finding> {
    match list(client).await {
        Ok((groups, kafka_groups)) => judge(&groups, &kafka_groups),
        Err(error) => {
            vec![Finding::problem(
                "groups",
                format!("cannot list consumer groups: {error}"),
                "hcube group list",
            )]
        }
    }
}

async fn list(client: &Client) -> Result<(Vec<GroupDescription>, Vec<KafkaGroupDescription>), Error> {
    let kafka_groups = client.kafka_groups(None).await?;
    let topics = futures_util::stream::iter(client.list_topics().await?);
    let groups = topics.map(|topic| async move { client.groups(&topic.name).await }).buffered(CONCURRENCY);
    let groups: Vec<_> = groups.collect().await;
    let groups = groups.into_iter().collect::<Result<Vec<_>, _>>()?.into_iter().flatten();
    Ok((groups.collect(), kafka_groups))
}

fn judge(groups: &[GroupDescription], kafka_groups: &[KafkaGroupDescription]) -> Vec<Finding> {
    let (mut findings, mut idle) = (Vec::new(), Vec::new());
    for group in kafka_groups.iter().filter(|group| group.members == 0 && group.lag > 0) {
        // The command has the alias, which needs no quotes.
        let KafkaGroupDescription { topic, group: alias, lag, lag_seconds, .. } = group;
        let group = one_line(&with_owner(group.label())).to_string();
        if *lag_seconds <= STANDSTILL_SECONDS {
            idle.push(format!("{group} of {topic} ({} behind)", message_count(*lag)));
        } else {
            findings.push(Finding::problem(
                "groups",
                standstill(topic, &group, *lag, *lag_seconds),
                format!(
                    "start its Kafka clients, or delete the group with `hcube group delete {topic} {alias}`"
                ),
            ));
        }
    }
    for GroupDescription { topic, group, lag, .. } in groups {
        let shown = with_owner(group.as_str());
        let is_idle = lag.lag > 0 && lag.in_flight == 0;
        if is_idle && lag.lag_seconds <= STANDSTILL_SECONDS {
            idle.push(format!("{shown} of {topic} ({} behind)", message_count(lag.lag)));
        } else if is_idle {
            findings.push(Finding::problem(
                "groups",
                standstill(topic, &shown, lag.lag, lag.lag_seconds),
                format!(
                    "start a consumer, such as `hcube work {topic} --group {group} -- PROGRAM`, or delete the group with \
                     `hcube group delete {topic} {group}`"
                ),
            ));
        }
        if lag.dead > 0 {
            findings.push(Finding::problem(
                "groups",
                format!("{shown} of {topic} has given up {}", message_count(lag.dead)),
                format!("hcube group dead {topic} {group}"),
            ));
        }
    }
    if findings.is_empty() {
        let text = match (groups.len() + kafka_groups.len(), idle.as_slice()) {
            (0, _) => "there are no consumer groups".to_owned(),
            (1, []) => "the consumer group makes progress".to_owned(),
            (all, []) => format!("all {all} consumer groups make progress"),
            (_, idle) => format!("no consumer runs for {}", some_names(idle)),
        };
        findings.push(Finding::good("groups", text));
    }
    findings
}

fn standstill(topic: &Name, group: &str, lag: u64, lag_seconds: u64) -> String {
    let messages = message_count(lag);
    let age = if lag_seconds < 7200 {
        counted(lag_seconds / 60, "minute")
    } else {
        counted(lag_seconds / 3600, "hour")
    };
    format!("{group} of {topic} stands still: {messages} behind, the oldest from {age} ago")
}

#[cfg(test)]
mod tests {
    use hcube_api::groups::GroupLag;

    use super::*;

    #[test]
    fn only_groups_without_progress_are_problems() {
        let found = |lag: GroupLag| {
            let group = crate::topics::group::tests::group(lag);
            judge(&[group], &[]).into_iter().map(|finding| finding.ok).collect::<Vec<_>>()
        };
        let waiting = GroupLag { lag: 5, lag_seconds: 601, ..GroupLag::default() };
        assert_eq!(found(waiting), [false]);
        assert_eq!(found(GroupLag { in_flight: 1, ..waiting }), [true], "it has a consumer");
        assert_eq!(found(GroupLag { lag_seconds: 600, ..waiting }), [true], "a consumer may come");
        assert_eq!(found(GroupLag { dead: 1, ..waiting }), [false, false]);
    }

    #[test]
    fn kafka_clients_that_are_connected_make_progress() {
        let is_good = |lag, lag_seconds, members| {
            let group = crate::topics::group::kafka::tests::group(lag, lag_seconds, members);
            judge(&[], &[group]).iter().all(|finding| finding.ok)
        };
        assert!(!is_good(5, 5000, 0));
        assert!(is_good(5, 5000, 1) && is_good(5, 600, 0) && is_good(0, 0, 0));
    }

    #[test]
    fn the_limit_is_that_of_the_alerts() {
        let alerts = std::fs::read_to_string("../charts/hcube/files/alerts.yaml").unwrap();
        for metric in ["hcube_group_lag_seconds", "hcube_kafka_group_lag_seconds"] {
            assert!(alerts.contains(&format!("({metric}) > {STANDSTILL_SECONDS}\n")), "{metric}");
        }
    }
}
