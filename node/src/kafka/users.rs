//! Lists Kafka's SCRAM users and client quotas. hcube has tokens with quotas of their own instead, so both lists are empty.

use kacrab_protocol::generated::{
    DescribeClientQuotasRequestData, DescribeClientQuotasResponseData,
    DescribeUserScramCredentialsRequestData, DescribeUserScramCredentialsResponseData,
    DescribeUserScramCredentialsResult, ErrorCode,
};

use super::request::KafkaContext;

pub(super) async fn describe_quotas(
    _: KafkaContext,
    _: DescribeClientQuotasRequestData,
) -> DescribeClientQuotasResponseData {
    DescribeClientQuotasResponseData::default().with_entries(Some(Vec::new()))
}

pub(super) async fn describe_credentials(
    _: KafkaContext,
    request: DescribeUserScramCredentialsRequestData,
) -> DescribeUserScramCredentialsResponseData {
    let mut users = request.users.unwrap_or_default();
    users.sort_unstable_by(|a, b| a.name.as_str().cmp(b.name.as_str()));
    users.dedup_by(|a, b| a.name == b.name);
    let unknown =
        DescribeUserScramCredentialsResult::default().with_error_code(ErrorCode::ResourceNotFound.into());
    let results = users.into_iter().map(|user| unknown.clone().with_user(user.name));
    DescribeUserScramCredentialsResponseData::default().with_results(results.collect())
}
