//! Refuses requests about Kafka's ACLs like a broker without an authorizer. Mirrors and consoles then continue without them.

use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::{
    AclCreationResult, CreateAclsRequestData, CreateAclsResponseData, DeleteAclsFilterResult,
    DeleteAclsRequestData, DeleteAclsResponseData, DescribeAclsRequestData, DescribeAclsResponseData,
    ErrorCode,
};

use super::request::KafkaContext;

const CODE: ErrorCode = ErrorCode::SecurityDisabled;

fn reason() -> Option<KafkaString> {
    Some(KafkaString::from_static(
        "hcube has no ACLs; give rights with `hcube token create` or a HypercubeGrant",
    ))
}

pub(super) async fn describe(_: KafkaContext, _: DescribeAclsRequestData) -> DescribeAclsResponseData {
    DescribeAclsResponseData::default().with_error_code(CODE.into()).with_error_message(reason())
}

pub(super) async fn create(_: KafkaContext, request: CreateAclsRequestData) -> CreateAclsResponseData {
    let refused = AclCreationResult::default().with_error_code(CODE.into()).with_error_message(reason());
    CreateAclsResponseData::default().with_results(vec![refused; request.creations.len()])
}

pub(super) async fn delete(_: KafkaContext, request: DeleteAclsRequestData) -> DeleteAclsResponseData {
    let refused = DeleteAclsFilterResult::default().with_error_code(CODE.into()).with_error_message(reason());
    DeleteAclsResponseData::default().with_filter_results(vec![refused; request.filters.len()])
}
