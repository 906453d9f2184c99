//! `hcube quota`.

pub mod args;

use std::collections::BTreeMap;

use hcube_api::accounts::AccessDetails;
use hcube_api::quotas::{QuotaPatch, QuotasPatch, UserQuotas};
use hcube_cli_common::connection::Connection;
use hcube_cli_common::exit::ExitError;
use hcube_cli_common::output::{Output, Table, grouped};
use hcube_core::access::{ALL_USERS, Quota, Quotas, check_namespace};
use serde::Serialize;
use serde_json::Number;

use self::args::{Limits, QuotaCommand};
use crate::args::checked::Checked;
use crate::cluster::Administration;
use crate::k8s::PortForward;

const LIMITS: [&str; 4] = ["requests per s", "published bytes per s", "topics", "partitions"];
/// No tenant can have this name.
const DEFAULT: &str = "(default)";

/// All limits that are set.
#[derive(Serialize)]
struct AllLimits {
    #[serde(flatten)]
    own: Quotas,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    users: UserQuotas<Number>,
}

/// The limits of one tenant.
#[derive(Default, Serialize)]
struct TenantLimits {
    #[serde(flatten)]
    own: Quota,
    #[serde(flatten)]
    kafka: BTreeMap<String, Number>,
}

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
    let mut all = AllLimits::of(&admins.call(async |admin| admin.access_details().await).await?);
    let name = tenant.stored();
    let Limits { own, kafka } = match command {
        QuotaCommand::Set { limits: Checked(limits), .. } => limits,
        QuotaCommand::Delete { .. } => all.removal(name.as_deref())?,
        QuotaCommand::List { .. } => {
            if let Some(name) = name {
                return output.document(&all.applied(&name), |limits| table([(shown(&name), limits)]));
            }
            if tenant.default.is_some() {
                all.own.tenants.clear();
                all.users.retain(|user, _| user == ALL_USERS);
            }
            return output.document(&all, AllLimits::table);
        }
    };
    let mut patch = QuotasPatch::default();
    if !kafka.is_empty() {
        patch.users.insert(name.as_deref().unwrap_or(ALL_USERS).to_owned(), kafka);
    }
    match name {
        Some(name) => patch.tenants.extend((own != QuotaPatch::default()).then_some((name, own))),
        None => patch.default = own,
    }
    let details =
        admins.call(async |admin| admin.alter_quotas(&patch).await).await.map_err(super::explain)?;
    administration.report_open(output);
    output.document(&AllLimits::of(&details), AllLimits::table)
}

impl AllLimits {
    fn of(details: &AccessDetails) -> Self {
        Self { own: details.rules.policy.quotas.clone(), users: details.user_quotas.clone() }
    }

    /// The change that removes all limits of a tenant, or the defaults.
    fn removal(&self, tenant: Option<&str>) -> Result<Limits, ExitError> {
        let mut limits = Limits::default();
        let kafka = self.users.get(tenant.unwrap_or(ALL_USERS)).into_iter().flat_map(BTreeMap::keys);
        limits.kafka.extend(kafka.map(|name| (name.clone(), None)));
        let own = tenant.map_or(Some(&self.own.default), |tenant| self.own.tenants.get(tenant));
        if own.is_none() && limits.kafka.is_empty() {
            return Err(ExitError::not_found("this tenant has no limits of its own; see `hcube quota list`"));
        }
        if own.is_some_and(|own| *own != Quota::default()) {
            limits.own.topics = Some(None);
            limits.own.partitions = Some(None);
            limits.own.requests_per_second = Some(None);
            limits.own.publish_bytes_per_second = Some(None);
        }
        Ok(limits)
    }

    /// The limits that apply to a tenant. Only namespaces own topics, and only users have Kafka's quotas.
    fn applied(&self, tenant: &str) -> TenantLimits {
        let mut limits = TenantLimits { own: self.own.of(tenant), kafka: BTreeMap::new() };
        if !tenant.is_empty() && check_namespace(tenant).is_err() {
            limits.own = Quota { topics: None, partitions: None, ..limits.own };
        }
        if tenant.starts_with("User:") {
            let sources = [ALL_USERS, tenant].into_iter().filter_map(|user| self.users.get(user));
            limits.kafka.extend(sources.flat_map(BTreeMap::clone));
        }
        limits
    }

    /// The default first.
    fn rows(&self) -> BTreeMap<(bool, &str), TenantLimits> {
        let mut rows = BTreeMap::<_, TenantLimits>::new();
        rows.entry((false, DEFAULT)).or_default().own = self.own.default;
        for (tenant, quota) in &self.own.tenants {
            rows.entry((true, shown(tenant))).or_default().own = *quota;
        }
        for (user, values) in &self.users {
            let key = if user == ALL_USERS { (false, DEFAULT) } else { (true, user.as_str()) };
            rows.entry(key).or_default().kafka.clone_from(values);
        }
        rows
    }

    fn table(&self) -> Table {
        table(self.rows().iter().map(|((_, tenant), limits)| (*tenant, limits)))
    }
}

impl TenantLimits {
    fn numbers(&self) -> [Option<u64>; 4] {
        let Quota { topics, partitions, requests_per_second, publish_bytes_per_second } = self.own;
        [
            requests_per_second.map(u64::from),
            publish_bytes_per_second,
            topics.map(u64::from),
            partitions.map(u64::from),
        ]
    }

    fn kafka_texts(&self) -> impl Iterator<Item = String> {
        self.kafka.iter().map(|(name, value)| format!("{name}={value}"))
    }
}

/// Each tenant that has a limit, with its limits in words.
pub(super) fn described(details: &AccessDetails) -> Vec<(String, String)> {
    let all = AllLimits::of(details);
    let rows = all.rows().into_iter().map(|((_, tenant), limits)| {
        let own = limits.numbers().into_iter().zip(LIMITS);
        let own = own.filter_map(|(number, unit)| Some(format!("{} {unit}", grouped(number?))));
        (tenant.to_owned(), own.chain(limits.kafka_texts()).collect::<Vec<_>>().join(", "))
    });
    rows.filter(|(_, text)| !text.is_empty()).collect()
}

fn shown(tenant: &str) -> &str {
    if tenant.is_empty() { "-" } else { tenant }
}

fn table<'q>(rows: impl IntoIterator<Item = (&'q str, &'q TenantLimits)>) -> Table {
    let mut table = Table::new(["tenant", LIMITS[0], LIMITS[1], LIMITS[2], LIMITS[3], "Kafka's quotas"]);
    for (tenant, limits) in rows {
        let [requests, bytes, topics, partitions] =
            limits.numbers().map(|number| number.map_or_else(|| "-".to_owned(), grouped));
        let kafka = limits.kafka_texts().reduce(|all, one| format!("{all}, {one}"));
        table.row([
            tenant.to_owned(),
            requests,
            bytes,
            topics,
            partitions,
            kafka.unwrap_or_else(|| "-".to_owned()),
        ]);
    }
    table
}
