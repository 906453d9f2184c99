//! Checks whether transactions hold readers back.

use hcube_api::transactions::{TransactionList, TransactionPhase, TransactionSummary};
use hcube_cli_common::output::{counted, one_line};
use hcube_client::Client;

use super::Finding;
use crate::rough_time::about;
use crate::topics::transaction::{self, phase_text, silence_text, topics_text};

const CHECK: &str = "transactions";
/// Age above which a transaction is a problem. It is the default timeout of Kafka's producers.
const AGE_MS_MAX: u64 = 60_000;

pub async fn check(client: &Client) -> Vec<Finding> {
    match transaction::list(client).await {
        Ok(list) => judge(&list),
        Err(error) => {
            vec![Finding::problem(
                CHECK,
                format!("cannot list transactions: {error}"),
                "hcube transaction list",
            )]
        }
    }
}

fn judge(list: &TransactionList) -> Vec<Finding> {
    let writing: Vec<_> = list.transactions.iter().filter(|it| !it.topics.is_empty()).collect();
    let mut findings: Vec<_> =
        writing.iter().filter(|it| it.age_ms > AGE_MS_MAX).map(|it| problem(it)).collect();
    if !list.silent_slots.is_empty() {
        findings.push(Finding::problem(CHECK, silence_text(list), "hcube cluster status"));
    }
    if findings.is_empty() && !writing.is_empty() {
        let open = counted(writing.len() as u64, "open transaction");
        findings.push(Finding::good(CHECK, format!("{open}, none older than a minute")));
    }
    findings
}

fn problem(transaction: &TransactionSummary) -> Finding {
    let left_ms = u64::from(transaction.timeout_ms).saturating_sub(transaction.age_ms);
    let (end, next_step) = match transaction.phase {
        TransactionPhase::Open if left_ms > 0 => (
            format!("it times out in {}", about(left_ms.div_ceil(1000))),
            "check the producer with this transactional.id; to end the transaction now, use `hcube transaction abort ID`",
        ),
        TransactionPhase::Open => ("it has timed out".to_owned(), "hcube cluster status"),
        phase => (format!("it is {}, and waits for a partition", phase_text(phase)), "hcube cluster status"),
    };
    let detail = format!(
        "transaction \"{}\" has held readers of {} back for {}; {end}",
        one_line(&transaction.id),
        topics_text(transaction),
        about(transaction.age_ms / 1000)
    );
    Finding::problem(CHECK, detail, next_step)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn found(phase: &str, age_ms: u64, topics: &[&str], silent_slots: &[u16]) -> Vec<Finding> {
        let topics: Vec<Value> =
            topics.iter().map(|topic| json!({"topic": topic, "partitions": [0]})).collect();
        let one = json!({"id": "pay\n1", "phase": phase, "age_ms": age_ms, "timeout_ms": 900_000, "topics": topics});
        judge(&serde_json::from_value(json!({"transactions": [one], "silent_slots": silent_slots})).unwrap())
    }

    #[test]
    fn old_transactions_and_silent_slots_are_problems() {
        let results = |findings: Vec<Finding>| findings.iter().map(|finding| finding.ok).collect::<Vec<_>>();
        assert!(judge(&TransactionList::default()).is_empty());
        assert_eq!(results(found("open", 60_000, &["a"], &[])), [true]);
        assert_eq!(results(found("open", 60_001, &["a"], &[])), [false]);
        assert_eq!(results(found("open", 1, &["a"], &[3])), [false]);
        assert!(found("open", 60_001, &[], &[]).is_empty(), "no reader waits");
    }

    #[test]
    fn a_problem_has_the_id_the_topics_and_both_times() {
        let open = found("open", 180_000, &["orders", "stock"], &[]).remove(0);
        for part in ["pay", "orders", "stock", "3m", "12m"] {
            assert!(open.detail.contains(part), "{part}: {open:?}");
        }
        assert!(!open.detail.contains('\n'));
        for (phase, age_ms) in [("committing", 180_000), ("open", 900_001)] {
            assert_eq!(
                found(phase, age_ms, &["a"], &[])[0].next_step.as_deref(),
                Some("hcube cluster status")
            );
        }
    }
}
