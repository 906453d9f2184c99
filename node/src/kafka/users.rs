//! Lists and changes the passwords of users.

use std::collections::BTreeMap;

use hcube_core::access::{ScramCredential, ScramMechanism, UserName};
use hcube_metadata::access::{AccessAction, AccountChange, PasswordChange};
use hcube_tls::scram;
use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::{
    AlterUserScramCredentialsRequestData, AlterUserScramCredentialsResponseData,
    AlterUserScramCredentialsResult, CredentialInfo, DescribeUserScramCredentialsRequestData,
    DescribeUserScramCredentialsResponseData, DescribeUserScramCredentialsResult, ErrorCode,
    ScramCredentialDeletion, ScramCredentialUpsertion,
};

use super::acls::check_right;
use super::error::{KafkaError, accounts_code};
use super::request::KafkaContext;
use crate::service::access::accounts::ACL_BYTES;

const SALT_BYTES_MAX: usize = 1024;

pub(super) async fn describe_credentials(
    context: KafkaContext,
    request: DescribeUserScramCredentialsRequestData,
) -> DescribeUserScramCredentialsResponseData {
    let response = DescribeUserScramCredentialsResponseData::default();
    let meta = context.broker.handle.meta();
    let allowed = check_right(&context, AccessAction::Inspect)
        .and_then(|()| Ok(context.broker.memory.add(ACL_BYTES * meta.accounts.users.len())?));
    let users = match allowed {
        Ok(()) => &*meta.accounts.users,
        Err(KafkaError::Protocol(ErrorCode::SecurityDisabled, _)) => &BTreeMap::new(),
        Err(error) => {
            return response.with_error_code(error.code(accounts_code)).with_error_message(error.message());
        }
    };
    let mut counts: BTreeMap<&str, u32> = BTreeMap::new();
    for user in request.users.iter().flatten() {
        *counts.entry(user.name.as_str()).or_default() += 1;
    }
    if counts.is_empty() {
        counts.extend(users.keys().map(|user| (user.name(), 1)));
    }
    let results = counts.into_iter().map(|(name, count)| {
        let result = DescribeUserScramCredentialsResult::default().with_user(name.to_owned().into());
        match UserName::new(name).ok().and_then(|name| users.get(&name)) {
            _ if count > 1 => result.with_error_code(ErrorCode::DuplicateResource.into()),
            None => result.with_error_code(ErrorCode::ResourceNotFound.into()),
            Some(user) => {
                let infos = user.credentials.iter().map(|(mechanism, credential)| {
                    CredentialInfo::default()
                        .with_mechanism(*mechanism as i8)
                        .with_iterations(credential.iterations.cast_signed())
                });
                result.with_credential_infos(infos.collect())
            }
        }
    });
    response.with_results(results.collect())
}

/// All changes of one user succeed or fail together.
pub(super) async fn alter_credentials(
    context: KafkaContext,
    request: AlterUserScramCredentialsRequestData,
) -> AlterUserScramCredentialsResponseData {
    let mut allowed = check_right(&context, AccessAction::Alter);
    if allowed.is_ok() && !request.deletions.is_empty() {
        allowed = context.broker.catch_up_accounts().await.map_err(Into::into);
    }
    let mut users: BTreeMap<&str, Result<Vec<PasswordChange>, KafkaError>> = BTreeMap::new();
    let mut add = |name, parse: &dyn Fn() -> Result<PasswordChange, KafkaError>| {
        let user = users.entry(name).or_insert_with(|| allowed.clone().map(|()| Vec::new()));
        let Ok(changes) = user else { return };
        match parse() {
            Ok(change) if changes.iter().all(|other| other.1 != change.1) => changes.push(change),
            Ok(_) => {
                *user = Err(KafkaError::exactly(
                    ErrorCode::DuplicateResource,
                    "the request changes a credential twice",
                ))
            }
            Err(error) => *user = Err(error),
        }
    };
    request.deletions.iter().for_each(|one| add(one.name.as_str(), &|| deletion(&context, one)));
    request.upsertions.iter().for_each(|one| add(one.name.as_str(), &|| upsertion(one)));
    let changes: Vec<_> = users.values().flatten().flatten().cloned().collect();
    let stored = if changes.is_empty() {
        Ok(true)
    } else {
        context.broker.change_accounts(AccountChange::SetPasswords(changes)).await
    };
    let results = users.into_iter().map(|(name, parsed)| {
        let result = AlterUserScramCredentialsResult::default().with_user(name.to_owned().into());
        let changed = parsed.and_then(|_| Ok(stored.clone().map(drop)?));
        context.audit("AlterUserScramCredentials", &result.user, changed.as_ref().copied());
        match changed {
            Ok(()) => result,
            Err(error) => {
                result.with_error_code(error.code(accounts_code)).with_error_message(error.message())
            }
        }
    });
    AlterUserScramCredentialsResponseData::default().with_results(results.collect())
}

fn parse(name: &KafkaString, mechanism: i8) -> Result<(UserName, ScramMechanism), KafkaError> {
    let name = UserName::new(name.as_str())
        .map_err(|error| KafkaError::exactly(ErrorCode::UnacceptableCredential, error.to_string()))?;
    let unknown =
        || KafkaError::exactly(ErrorCode::UnsupportedSaslMechanism, "use SCRAM-SHA-256 or SCRAM-SHA-512");
    Ok((name, ScramMechanism::from_code(mechanism).ok_or_else(unknown)?))
}

fn deletion(
    context: &KafkaContext,
    deletion: &ScramCredentialDeletion,
) -> Result<PasswordChange, KafkaError> {
    let (name, mechanism) = parse(&deletion.name, deletion.mechanism)?;
    if !context
        .broker
        .handle
        .meta()
        .accounts
        .users
        .get(&name)
        .is_some_and(|user| user.credentials.contains_key(&mechanism))
    {
        return Err(KafkaError::exactly(
            ErrorCode::ResourceNotFound,
            format!("{name} has no password for {mechanism}"),
        ));
    }
    Ok((name, mechanism, None))
}

fn upsertion(upsertion: &ScramCredentialUpsertion) -> Result<PasswordChange, KafkaError> {
    let (name, mechanism) = parse(&upsertion.name, upsertion.mechanism)?;
    let ScramCredentialUpsertion { salt, salted_password, .. } = upsertion;
    let iterations = upsertion.iterations.cast_unsigned();
    if !ScramCredential::ITERATIONS.contains(&iterations)
        || !(1..=SALT_BYTES_MAX).contains(&salt.len())
        || salted_password.is_empty()
    {
        let detail =
            "a credential has 4,096 to 16,384 iterations, a salt of 1 to 1,024 bytes, and a salted password";
        return Err(KafkaError::exactly(ErrorCode::UnacceptableCredential, detail));
    }
    Ok((name, mechanism, Some(scram::credential(mechanism, salted_password, salt, iterations))))
}
