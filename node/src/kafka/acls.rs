//! Lists, creates and deletes ACLs. Each request is one change of the metadata.

use std::collections::{BTreeMap, BTreeSet};

use hcube_api::Problem;
use hcube_core::access::{Acl, AclOperation, AclPattern, AclPermission, AclResource, CLUSTER_NAME};
use hcube_core::feature;
use hcube_metadata::access::{AccessAction, AccountChange, Resource};
use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::{
    AclCreation, AclCreationResult, AclDescription, CreateAclsRequestData, CreateAclsResponseData,
    DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequestData,
    DeleteAclsResponseData, DescribeAclsRequestData, DescribeAclsResource, DescribeAclsResponseData,
    ErrorCode,
};

use super::error::{KafkaError, accounts_code};
use super::request::KafkaContext;
use crate::service::access::accounts::ACL_BYTES;

/// In a filter, this code stands for all values.
const ANY: i8 = 1;
/// The pattern type of a filter for all ACLs that apply to a resource.
const MATCH: i8 = 2;
const ALL_HOSTS: &str = "*";
/// Older versions of the responses cannot have longer texts.
const TEXT_BYTES_MAX: usize = i16::MAX as usize;

/// Checks the right to see or to change users and ACLs. Holders of other tokens than that for administration find a broker
/// without an authorizer, so their mirrors and consoles continue without ACLs.
pub(super) fn check_right(context: &KafkaContext, action: AccessAction) -> Result<(), KafkaError> {
    let caller = &context.broker.caller;
    let detail = if context.service.access_control.is_none() {
        "a peer without TLS has no users and ACLs; start it with --tls-dir"
    } else if !caller.is_user() && !caller.is_administrator() {
        "ACLs do not apply to tokens; manage users and ACLs as a user, or with the administration token"
    } else if context.broker.handle.meta().feature_level < feature::ACCOUNTS {
        "users and ACLs need feature level 4; finish the upgrade first"
    } else {
        return Ok(context.broker.authorize(action, Resource::Cluster)?);
    };
    Err(KafkaError::exactly(ErrorCode::SecurityDisabled, detail))
}

pub(super) async fn describe(
    context: KafkaContext,
    request: DescribeAclsRequestData,
) -> DescribeAclsResponseData {
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(request.resource_type_filter)
        .with_resource_name_filter(request.resource_name_filter)
        .with_pattern_type_filter(request.pattern_type_filter)
        .with_principal_filter(request.principal_filter)
        .with_host_filter(request.host_filter)
        .with_operation(request.operation)
        .with_permission_type(request.permission_type);
    let response = DescribeAclsResponseData::default();
    let found = match check_right(&context, AccessAction::Inspect).and_then(|()| find(&context, &filter)) {
        Ok(found) => found,
        Err(error) => {
            return response.with_error_code(error.code(accounts_code)).with_error_message(error.message());
        }
    };
    let mut resources: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for acl in found {
        let described = AclDescription::default()
            .with_principal(acl.principal.into())
            .with_host(KafkaString::from_static(ALL_HOSTS))
            .with_operation(acl.operation as i8)
            .with_permission_type(acl.permission as i8);
        resources.entry((acl.resource as i8, acl.name, acl.pattern as i8)).or_default().push(described);
    }
    let resources = resources.into_iter().map(|((kind, name, pattern), acls)| {
        DescribeAclsResource::default()
            .with_resource_type(kind)
            .with_resource_name(name.into())
            .with_pattern_type(pattern)
            .with_acls(acls)
    });
    response.with_error_message(None).with_resources(resources.collect())
}

pub(super) async fn create(context: KafkaContext, request: CreateAclsRequestData) -> CreateAclsResponseData {
    let allowed = check_right(&context, AccessAction::Alter);
    let parsed: Vec<_> = request
        .creations
        .iter()
        .map(|creation| allowed.clone().and_then(|()| Ok(parse(creation)?)))
        .collect();
    let stored =
        change(&context, "CreateAcls", AccountChange::AddAcls, parsed.iter().flatten().collect()).await;
    let results = parsed.into_iter().map(|acl| match acl.and(stored.clone()) {
        Ok(()) => AclCreationResult::default().with_error_message(None),
        Err(error) => AclCreationResult::default()
            .with_error_code(error.code(accounts_code))
            .with_error_message(error.message()),
    });
    CreateAclsResponseData::default().with_results(results.collect())
}

pub(super) async fn delete(context: KafkaContext, request: DeleteAclsRequestData) -> DeleteAclsResponseData {
    let mut allowed = check_right(&context, AccessAction::Alter);
    if allowed.is_ok() {
        allowed = context.broker.catch_up_accounts().await.map_err(Into::into);
    }
    let mut found = Vec::with_capacity(request.filters.len());
    for filter in &request.filters {
        found.push(allowed.clone().and_then(|()| find(&context, filter)));
        tokio::task::consume_budget().await;
    }
    let removed =
        change(&context, "DeleteAcls", AccountChange::RemoveAcls, found.iter().flatten().flatten().collect())
            .await;
    let matching = |acl: Acl| {
        DeleteAclsMatchingAcl::default()
            .with_error_message(None)
            .with_resource_type(acl.resource as i8)
            .with_resource_name(acl.name.into())
            .with_pattern_type(acl.pattern as i8)
            .with_principal(acl.principal.into())
            .with_host(KafkaString::from_static(ALL_HOSTS))
            .with_operation(acl.operation as i8)
            .with_permission_type(acl.permission as i8)
    };
    let results = found.into_iter().map(|acls| match removed.clone().and(acls) {
        Ok(acls) => DeleteAclsFilterResult::default()
            .with_error_message(None)
            .with_matching_acls(acls.into_iter().map(matching).collect()),
        Err(error) => DeleteAclsFilterResult::default()
            .with_error_code(error.code(accounts_code))
            .with_error_message(error.message()),
    });
    DeleteAclsResponseData::default().with_filter_results(results.collect())
}

async fn change(
    context: &KafkaContext,
    method: &str,
    kind: fn(Vec<Acl>) -> AccountChange,
    acls: BTreeSet<&Acl>,
) -> Result<(), KafkaError> {
    if !acls.is_empty() {
        context.broker.change_accounts(kind(acls.iter().copied().cloned().collect())).await?;
    }
    acls.iter().for_each(|acl| context.audit::<()>(method, &acl.to_string().into(), Ok(())));
    Ok(())
}

fn parse(creation: &AclCreation) -> Result<Acl, Problem> {
    let unknown = |what, code| Problem::invalid(format!("an ACL cannot have the {what} {code}"));
    let &AclCreation { resource_type, resource_pattern_type, operation, permission_type, .. } = creation;
    let acl = Acl {
        principal: creation.principal.to_string(),
        resource: AclResource::from_code(resource_type)
            .ok_or_else(|| unknown("resource type", resource_type))?,
        pattern: AclPattern::from_code(resource_pattern_type)
            .ok_or_else(|| unknown("pattern type", resource_pattern_type))?,
        name: creation.resource_name.to_string(),
        permission: AclPermission::from_code(permission_type)
            .ok_or_else(|| unknown("permission", permission_type))?,
        operation: AclOperation::from_code(operation).ok_or_else(|| unknown("operation", operation))?,
    };
    let detail = if creation.host.as_str() != ALL_HOSTS {
        "load balancers hide the addresses of clients; use the host *, and a firewall or a NetworkPolicy"
    } else if !acl.is_for_users() {
        "ACLs apply only to User:NAME, with a name of 1 to 255 bytes, and to User:*; a token has its own rights, and `hcube block` stops it"
    } else if acl.name.is_empty() || acl.name.len() > TEXT_BYTES_MAX {
        "the name of the resource has 1 to 32,767 bytes"
    } else if acl.resource == AclResource::Cluster && acl.name != CLUSTER_NAME {
        "the name of the cluster is kafka-cluster"
    } else {
        return Ok(acl);
    };
    Err(Problem::invalid(detail))
}

fn find(context: &KafkaContext, filter: &DeleteAclsFilter) -> Result<Vec<Acl>, KafkaError> {
    let is_known = (filter.resource_type_filter == ANY
        || AclResource::from_code(filter.resource_type_filter).is_some())
        && (matches!(filter.pattern_type_filter, ANY | MATCH)
            || AclPattern::from_code(filter.pattern_type_filter).is_some())
        && (filter.operation == ANY || AclOperation::from_code(filter.operation).is_some())
        && (filter.permission_type == ANY || AclPermission::from_code(filter.permission_type).is_some());
    if !is_known {
        return Err(Problem::invalid("the filter has an unknown type, operation or permission").into());
    }
    let meta = context.broker.handle.meta();
    let found: Vec<_> = meta.accounts.acls.iter().filter(|acl| matches(filter, acl)).collect();
    context
        .broker
        .memory
        .add(found.iter().map(|acl| ACL_BYTES + acl.name.len() + acl.principal.len()).sum())?;
    Ok(found.into_iter().cloned().collect())
}

fn matches(filter: &DeleteAclsFilter, acl: &Acl) -> bool {
    let has_code = |wanted, code| wanted == ANY || wanted == code;
    let has_text = |wanted: &Option<KafkaString>, text: &str| {
        wanted.as_ref().is_none_or(|wanted| wanted.as_str() == text)
    };
    has_code(filter.resource_type_filter, acl.resource as i8)
        && has_code(filter.operation, acl.operation as i8)
        && has_code(filter.permission_type, acl.permission as i8)
        && has_text(&filter.principal_filter, &acl.principal)
        && has_text(&filter.host_filter, ALL_HOSTS)
        && match filter.pattern_type_filter {
            MATCH => filter.resource_name_filter.as_ref().is_none_or(|name| acl.covers(name.as_str())),
            pattern => {
                has_code(pattern, acl.pattern as i8) && has_text(&filter.resource_name_filter, &acl.name)
            }
        }
}
