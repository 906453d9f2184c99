//! `hcube quota`.

pub mod args;

use hcube_api::quotas::{QuotaPatch, QuotasPatch};
use hcube_cli_common::connection::Connection;
use hcube_cli_common::exit::ExitError;
use hcube_cli_common::output::{Output, Table, grouped};
use hcube_core::access::{Quota, Quotas, check_namespace};

use self::args::QuotaCommand;
use crate::args::checked::Checked;
use crate::cluster::Administration;
use crate::k8s::PortForward;

const LIMITS: [&str; 4] = ["requests per s", "published bytes per s", "topics", "partitions"];
/// No tenant can have this name.
const DEFAULT: &str = "(default)";

/// Runs the command.
pub async fn run(
    command: QuotaCommand,
    connection: &Connection,
    forward: Option<&PortForward>,
    output: &Output,
) -> anyhow::Result<()> {
    let (QuotaCommand::Set { tenant, admin, .. }
    | QuotaCommand::List { tenant, admin }
    | QuotaCommand::Delete { tenant, admin }) = &command;
    let administration = Administration::find(admin, connection, forward).await?;
    let admins = administration.admins();
    let mut quotas = admins.call(async |admin| admin.access_rules().await).await?.policy.quotas;
    let name = tenant.stored();
    if name.as_ref().is_some_and(|name| name.starts_with("User:")) {
        output.info(format_args!(
            "Kafka's quotas of a user apply too; kafka-configs.sh shows and changes them"
        ));
    }
    let limits = match command {
        QuotaCommand::Set { limits: Checked(limits), .. } => limits,
        QuotaCommand::Delete { .. } => {
            if name.as_ref().is_some_and(|name| !quotas.tenants.contains_key(name)) {
                return Err(ExitError::not_found(
                    "this tenant has no limits of its own; see `hcube quota list`",
                )
                .into());
            }
            let mut none = QuotaPatch::default();
            none.topics = Some(None);
            none.partitions = Some(None);
            none.requests_per_second = Some(None);
            none.publish_bytes_per_second = Some(None);
            none
        }
        QuotaCommand::List { .. } => {
            if let Some(name) = name {
                let quota = applied(&quotas, &name);
                return output.document(&quota, |quota| table([(shown(&name), quota)]));
            }
            quotas.tenants.retain(|_, _| tenant.default.is_none());
            return output.document(&quotas, |quotas| table(rows(quotas)));
        }
    };
    let mut patch = QuotasPatch::default();
    match name {
        Some(name) => patch.tenants.extend([(name, limits)]),
        None => patch.default = limits,
    }
    let details =
        admins.call(async |admin| admin.alter_quotas(&patch).await).await.map_err(super::explain)?;
    administration.report_open(output);
    output.document(&details.rules.policy.quotas, |quotas| table(rows(quotas)))
}

/// The limits that apply to a tenant. Only namespaces own topics.
fn applied(quotas: &Quotas, tenant: &str) -> Quota {
    let quota = quotas.of(tenant);
    if tenant.is_empty() || check_namespace(tenant).is_ok() {
        quota
    } else {
        Quota { topics: None, partitions: None, ..quota }
    }
}

/// Each tenant that has a limit, with its limits in words.
pub(super) fn described(quotas: &Quotas) -> impl Iterator<Item = (&str, String)> {
    rows(quotas).filter(|(_, quota)| **quota != Quota::default()).map(|(tenant, quota)| {
        let limits = numbers(quota).into_iter().zip(LIMITS);
        let limits: Vec<_> =
            limits.filter_map(|(number, unit)| Some(format!("{} {unit}", grouped(number?)))).collect();
        (tenant, limits.join(", "))
    })
}

fn rows(quotas: &Quotas) -> impl Iterator<Item = (&str, &Quota)> {
    [(DEFAULT, &quotas.default)]
        .into_iter()
        .chain(quotas.tenants.iter().map(|(name, quota)| (shown(name), quota)))
}

fn shown(tenant: &str) -> &str {
    if tenant.is_empty() { "-" } else { tenant }
}

fn numbers(quota: &Quota) -> [Option<u64>; 4] {
    [
        quota.requests_per_second.map(u64::from),
        quota.publish_bytes_per_second,
        quota.topics.map(u64::from),
        quota.partitions.map(u64::from),
    ]
}

fn table<'q>(rows: impl IntoIterator<Item = (&'q str, &'q Quota)>) -> Table {
    let mut table = Table::new(["tenant", LIMITS[0], LIMITS[1], LIMITS[2], LIMITS[3]]);
    for (tenant, quota) in rows {
        let [requests, bytes, topics, partitions] =
            numbers(quota).map(|number| number.map_or_else(|| "-".to_owned(), grouped));
        table.row([tenant.to_owned(), requests, bytes, topics, partitions]);
    }
    table
}
