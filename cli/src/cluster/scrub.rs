//! `hcube cluster scrub` and `hcube topic skip-lost`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use hcube_api::admin::{LostMessages, PeerScrub, ScrubStatus, SlotLoss, StartScrub};
use hcube_cli_common::output::{Output, Table, counted, grouped};
use hcube_cli_common::progress::Progress;
use hcube_cli_common::scrub::{ScrubRun, is_busy};
use hcube_core::topic::{KAFKA_GROUPS, Name};

use super::administration::Administration;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a command waits while nothing changes.
const STALLED_MAX: Duration = Duration::from_secs(600);
/// The same while a peer does not respond.
const UNREACHABLE_MAX: Duration = Duration::from_secs(20);
/// How long it waits after one replica is stuck, to list the others too.
const STUCK_WAIT: Duration = Duration::from_secs(2);
/// A wider range that is not exact stands for an unknown number of messages.
const JUMP_MIN: u64 = 1_000_000;

#[derive(serde::Serialize)]
struct ScrubResult<'s> {
    #[serde(flatten)]
    status: &'s ScrubStatus,
    /// What this command has given up.
    accepted: Vec<SlotLoss>,
    skipped: Vec<LostMessages>,
}

pub async fn run(
    administration: &Administration,
    accepts_loss: bool,
    mut must_jump: bool,
    output: &Output,
) -> anyhow::Result<()> {
    let admins = administration.admins();
    let mut run = ScrubRun::default();
    let mut progress = Progress::new(output);
    let mut status = ScrubStatus::default();
    let mut changed = (String::new(), Instant::now());
    let mut listed = BTreeSet::new();
    let mut accepted = Vec::new();
    let mut skipped = Vec::new();
    let mut stuck_since = None;
    while changed.1.elapsed() < if status.unreachable.is_empty() { STALLED_MAX } else { UNREACHABLE_MAX } {
        status = run.poll(admins, administration.cluster()).await?;
        let is_stuck = sum(&status, |peer| peer.stuck_replicas) > 0;
        let is_done = status.unreachable.is_empty() && !status.peers.iter().any(is_busy);
        if must_jump && is_done {
            must_jump = false;
            let mut request = StartScrub::new(administration.cluster());
            request.restored = true;
            admins.call(async |admin| admin.start_scrub(&request).await).await?;
        } else if accepts_loss && (is_stuck || (is_done && !status.losses.is_empty())) {
            let new: Vec<_> =
                status.losses.iter().filter(|loss| listed.insert(loss.id.clone())).cloned().collect();
            if !new.is_empty() {
                announce(&mut progress, output, &losses_table(&new))?;
            }
            accepted.extend(new);
            let mut request = StartScrub::new(administration.cluster());
            request.accept_data_loss = true;
            admins.call(async |admin| admin.start_scrub(&request).await).await?;
        } else if accepts_loss && is_done && !status.lost.is_empty() {
            let new: Vec<_> = status.lost.iter().filter(|lost| !skipped.contains(*lost)).cloned().collect();
            if !new.is_empty() {
                announce(&mut progress, output, &lost_table(&new))?;
            }
            skipped.extend(new);
            for lost in &status.lost {
                let topic: Name = lost.topic.parse()?;
                admins
                    .call(async |admin| {
                        admin.skip_lost(&topic, administration.cluster(), lost.partition).await
                    })
                    .await?;
            }
        } else if is_done
            || (is_stuck && stuck_since.get_or_insert_with(Instant::now).elapsed() >= STUCK_WAIT)
        {
            break;
        }
        let goal = goal(&status);
        progress.wait_for(&goal);
        if goal != changed.0 {
            changed = (goal, Instant::now());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    progress.end();
    if !accepted.is_empty() {
        output.info("restart the producers of these topics: their sequence numbers may be lost too");
    }
    output.document(&ScrubResult { status: &status, accepted, skipped }, |_| peers_table(&status, &run))?;
    if !status.losses.is_empty() && !output.is_json() {
        output.table(&losses_table(&status.losses))?;
    }
    if !status.lost.is_empty() && !output.is_json() {
        output.table(&lost_table(&status.lost))?;
    }
    check(&status)?;
    ensure!(!must_jump, "the offsets have not jumped; repeat the command");
    Ok(())
}

/// Lists what is about to be given up.
fn announce(progress: &mut Progress, output: &Output, table: &Table) -> anyhow::Result<()> {
    if !output.is_json() {
        progress.end();
        output.info("giving up:");
        output.table(table)?;
    }
    Ok(())
}

fn sum(status: &ScrubStatus, of: fn(&PeerScrub) -> u64) -> u64 {
    status.peers.iter().map(of).sum()
}

fn megabytes(bytes: u64) -> String {
    grouped(bytes.div_ceil(1_000_000))
}

fn goal(status: &ScrubStatus) -> String {
    if status.peers.iter().any(|peer| peer.running) {
        format!(
            "the scrub: {} of {} MB checked",
            megabytes(sum(status, |peer| peer.checked_bytes)),
            megabytes(sum(status, |peer| peer.total_bytes))
        )
    } else if status.peers.iter().any(is_busy) {
        format!(
            "the repair of {} and {}",
            counted(sum(status, |peer| peer.repairing_files), "file"),
            counted(sum(status, |peer| peer.untrusted_replicas.max(peer.differing_replicas)), "replica")
        )
    } else {
        format!("the peers with the labels {}", status.unreachable.join(" "))
    }
}

fn check(status: &ScrubStatus) -> anyhow::Result<()> {
    let stuck = sum(status, |peer| peer.stuck_replicas);
    ensure!(
        stuck == 0,
        "the logs of {} cannot be restored, because too few good copies are left; start all peers; to continue with what is left, add --accept-data-loss",
        counted(stuck, "replica")
    );
    if let Some(LostMessages { topic, partition, .. }) = status.lost.first() {
        bail!(
            "messages are damaged on all replicas; to let readers pass them, run `hcube topic skip-lost {topic} --partition {partition}`"
        );
    }
    ensure!(
        status.losses.is_empty(),
        "the replicas agree, but a recovery may have lost what is listed; to accept that, add --accept-data-loss"
    );
    ensure!(
        status.unreachable.is_empty(),
        "these peers do not respond: {}; start them, and repeat the command",
        status.unreachable.join(" ")
    );
    ensure!(
        !status.peers.iter().any(is_busy),
        "timed out waiting for {}; the peers continue: see `hcube doctor`",
        goal(status)
    );
    Ok(())
}

fn peers_table(status: &ScrubStatus, run: &ScrubRun) -> Table {
    let mut table = Table::new(["peer", "checked", "repaired files", "still damaged"]);
    for peer in &status.peers {
        table.row([
            peer.label.clone(),
            format!("log and {} MB", megabytes(peer.checked_bytes)),
            grouped(run.repaired(peer)),
            grouped(peer.repairing_files),
        ]);
    }
    table
}

fn losses_table(losses: &[SlotLoss]) -> Table {
    let mut table = Table::new(["topic", "partition", "lost offsets", "cause"]);
    let mut ranges: Vec<_> =
        losses.iter().flat_map(|loss| loss.ranges.iter().map(move |range| (range, loss))).collect();
    ranges.sort_by_key(|(range, _)| *range);
    let mut others = BTreeSet::new();
    for (_, loss) in ranges.extract_if(.., |(range, _)| range.topic == KAFKA_GROUPS) {
        others.insert(("none; commits of Kafka's groups".to_owned(), cause(&loss.cause)));
    }
    for (range, loss) in ranges {
        let (first, end) = (range.first_offset, range.end_offset);
        let offsets = match (range.exact, end - first) {
            (true, _) => format!("{first} to {}", end - 1),
            (false, JUMP_MIN..) => format!("{first} and later, if any; continues at {end}"),
            (false, _) => format!("some of {first} to {}", end - 1),
        };
        table.row([range.topic.clone(), range.partition.to_string(), offsets, cause(&loss.cause).to_owned()]);
    }
    for loss in losses {
        let what = match (loss.slot, loss.unlisted_ranges) {
            _ if loss.cause == "other-state" => "none".to_owned(),
            (None, _) => "none; changes of topics, members and access".to_owned(),
            (Some(_), 0) if loss.ranges.is_empty() => "none; progress of groups".to_owned(),
            (Some(_), 0) => continue,
            (Some(slot), more) => format!("{} in slot {slot}", counted(more, "further partition")),
        };
        others.insert((what, cause(&loss.cause)));
    }
    for (what, cause) in others {
        table.row(["-".to_owned(), "-".to_owned(), what, cause.to_owned()]);
    }
    table
}

fn cause(name: &str) -> &str {
    match name {
        "damage" => "damaged on all replicas",
        "old-disks" => "disks went back in time",
        "fork" => "only a replaced replica had them",
        "other-state" => "a wrong replica was replaced",
        other => other,
    }
}

fn lost_table(all: &[LostMessages]) -> Table {
    let mut table = Table::new(["topic", "partition", "lost offsets"]);
    for lost in all {
        table.row([
            lost.topic.clone(),
            lost.partition.to_string(),
            format!("{} to {}", lost.first_offset, lost.end_offset - 1),
        ]);
    }
    table
}

pub async fn skip_lost(
    administration: &Administration,
    topic: &Name,
    partition: Option<u16>,
    is_confirmed: bool,
    output: &Output,
) -> anyhow::Result<()> {
    let admins = administration.admins();
    let status = async || {
        let mut status = admins.call(async |admin| admin.scrub_status().await).await?;
        status
            .lost
            .retain(|lost| lost.topic == topic.as_str() && partition.is_none_or(|one| one == lost.partition));
        anyhow::Ok(status)
    };
    let mut now = status().await?;
    ensure!(
        !now.lost.is_empty(),
        "no lost messages of {topic} are known; `hcube cluster scrub` looks for them"
    );
    output.document(&serde_json::json!({ "lost": now.lost }), |_| lost_table(&now.lost))?;
    ensure!(is_confirmed, "nothing was changed; to give these messages up for good, add --yes");
    let begun = Instant::now();
    let mut progress = Progress::new(output);
    // The holes are durable when the damaged files are gone.
    while !now.lost.is_empty() || sum(&now, |peer| peer.repairing_files) > 0 {
        ensure!(begun.elapsed() < STALLED_MAX, "timed out waiting for the replicas; see `hcube doctor`");
        for lost in &now.lost {
            admins
                .call(async |admin| admin.skip_lost(topic, administration.cluster(), lost.partition).await)
                .await?;
        }
        progress.wait_for("the replicas");
        tokio::time::sleep(POLL_INTERVAL).await;
        now = status().await?;
    }
    progress.end();
    output.info("readers now pass these offsets");
    Ok(())
}
