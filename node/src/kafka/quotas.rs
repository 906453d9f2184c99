//! Describes and changes Kafka's client quotas. Only users have them.

pub(super) mod limits;

use hcube_api::Problem;
use hcube_core::access::UserName;
use hcube_core::feature;
use hcube_metadata::access::{AccessAction, AccountChange, ClientQuotaChange, Resource};
use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::{
    AlterClientQuotasRequestData, AlterClientQuotasResponseData, DescribeClientQuotasRequestData,
    DescribeClientQuotasResponseData, alter_client_quotas_request as wanted,
    alter_client_quotas_response as altered, describe_client_quotas_response as described,
};

use super::error::{self, accounts_code};
use super::request::KafkaContext;
use crate::service::access::accounts::ACL_BYTES;
use crate::service::access::user_quotas;
use crate::service::error::needs_level;

/// The types of entities.
const USER: &str = "user";
const TYPES: [&str; 3] = [USER, "client-id", "ip"];

/// How a filter compares the name of an entity.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY: i8 = 2;

pub(super) async fn describe(
    context: KafkaContext,
    request: DescribeClientQuotasRequestData,
) -> DescribeClientQuotasResponseData {
    let response = DescribeClientQuotasResponseData::default();
    match find(&context, &request) {
        Ok(entries) => response.with_entries(Some(entries)),
        Err(problem) => {
            response.with_error_code(accounts_code(&problem)).with_error_message(error::message(&problem))
        }
    }
}

fn find(
    context: &KafkaContext,
    filter: &DescribeClientQuotasRequestData,
) -> Result<Vec<described::EntryData>, Problem> {
    let broker = &context.broker;
    broker.authorize(AccessAction::DescribeConfigs, Resource::Cluster)?;
    let is_valid = filter.components.len() <= TYPES.len()
        && filter.components.iter().all(|part| {
            TYPES.contains(&part.entity_type.as_str())
                && matches!((part.match_type, &part.r#match), (EXACT, Some(_)) | (DEFAULT | ANY, None))
        });
    if !is_valid {
        return Err(Problem::invalid(
            "a filter has user, client-id or ip, each with a name, the default or any",
        ));
    }
    // Holders of other tokens must not learn the names of users. A strict filter only finds the types that it has.
    if !(broker.caller.is_user() || broker.caller.is_administrator())
        || filter.strict && filter.components.is_empty()
    {
        return Ok(Vec::new());
    }
    let is_wanted = |name: Option<&str>| {
        filter.components.iter().all(|part| {
            part.entity_type.as_str() == USER
                && (part.match_type == ANY || part.r#match.as_ref().map(KafkaString::as_str) == name)
        })
    };
    let meta = broker.handle.meta();
    let found = meta.accounts.quotas.iter().filter(|(user, _)| is_wanted(user.map(UserName::name)));
    let entries = found.map(|(user, values)| {
        broker.memory.add(2 * ACL_BYTES)?;
        let entity = described::EntityData::default()
            .with_entity_type(KafkaString::from_static(USER))
            .with_entity_name(user.map(|user| user.name().to_owned().into()));
        let values = values.map(|(key, value)| {
            described::ValueData::default().with_key(KafkaString::from_static(key.as_str())).with_value(value)
        });
        Ok(described::EntryData::default().with_entity(vec![entity]).with_values(values.collect()))
    });
    entries.collect()
}

/// All changes of one entity succeed or fail together.
pub(super) async fn alter(
    context: KafkaContext,
    request: AlterClientQuotasRequestData,
) -> AlterClientQuotasResponseData {
    let allowed = context.broker.authorize(AccessAction::AlterConfigs, Resource::Cluster);
    let parsed: Vec<_> =
        request.entries.iter().map(|entry| allowed.clone().and_then(|()| parse(&context, entry))).collect();
    let changes: Vec<_> = parsed.iter().flatten().flatten().cloned().collect();
    let mut stored = Ok(());
    if !changes.is_empty() && !request.validate_only {
        stored =
            context.broker.change_accounts(AccountChange::SetClientQuotas(changes.clone())).await.map(drop);
        for ClientQuotaChange { user, key, bits } in changes {
            let user = user.as_ref().map_or("default", UserName::principal);
            let value = bits.map(|bits| f64::from_bits(bits).to_string()).unwrap_or_default();
            context.audit(
                "AlterClientQuotas",
                &format!("{user} {key}={value}").into(),
                stored.as_ref().copied(),
            );
        }
    }
    let entries = request.entries.into_iter().zip(parsed).map(|(entry, parsed)| {
        let problem = parsed.and(stored.clone()).err();
        let entity = entry.entity.into_iter().map(|part| {
            altered::EntityData::default()
                .with_entity_type(part.entity_type)
                .with_entity_name(part.entity_name)
        });
        altered::EntryData::default()
            .with_entity(entity.collect())
            .with_error_code(problem.as_ref().map_or(error::NONE, accounts_code))
            .with_error_message(problem.as_ref().and_then(error::message))
    });
    AlterClientQuotasResponseData::default().with_entries(entries.collect())
}

fn parse(context: &KafkaContext, entry: &wanted::EntryData) -> Result<Vec<ClientQuotaChange>, Problem> {
    let user = match user_of(context, &entry.entity) {
        // Such an entity has no quota. Tools remove all quotas when they delete a user.
        Err(_) if entry.ops.iter().all(|change| change.remove) => return Ok(Vec::new()),
        user => user?,
    };
    let values =
        entry.ops.iter().map(|change| (change.key.as_str(), (!change.remove).then_some(change.value)));
    user_quotas::changes(user.as_ref(), values)
}

/// `None` stands for the default of all users.
fn user_of(context: &KafkaContext, entity: &[wanted::EntityData]) -> Result<Option<UserName>, Problem> {
    if context.service.access_control.is_none() {
        return Err(Problem::invalid("a peer without TLS has no users and quotas; start it with --tls-dir"));
    }
    if context.broker.handle.meta().feature_level < feature::CLIENT_QUOTAS {
        return Err(needs_level("a client quota", feature::CLIENT_QUOTAS));
    }
    match entity {
        [only] if only.entity_type.as_str() == USER => {
            let name = only.entity_name.as_ref().map(|name| UserName::new(name.as_str()));
            name.transpose().map_err(|error| Problem::invalid(error.to_string()))
        }
        _ => Err(Problem::invalid(
            "clients choose their IDs, and load balancers hide their addresses; set the quota for a user alone",
        )),
    }
}
