//! Builds the clients of S3, Google Cloud Storage and Azure.
//!
//! With incomplete credentials, each builder of `object_store` would use the metadata service of the machine. So all values are
//! required before `build`, and `from_env` is never used. Only a named identity reads the variables that its platform sets.

use std::sync::Arc;

use hcube_api::archive::{CloudIdentity, StoreAddress};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::{AzureAccessKey, AzureConfigKey, AzureCredential, MicrosoftAzureBuilder};
use object_store::client::HttpClient;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{ObjectStore, RetryConfig};

use crate::checksum::ChecksumClient;
use crate::credentials::{
    AWS_KEY_ID, AWS_SECRET, AWS_TOKEN, AZURE_ACCOUNT, AZURE_KEY, AZURE_SAS, GOOGLE_KEY, StoreCredentials,
};
use crate::error::Error;
use crate::place::{BUCKET_IN_HOST, CloudProvider, endpoint_for, is_name};
use crate::transport::StoreTransport;

pub(crate) struct CloudSetup<'s> {
    pub address: &'s StoreAddress,
    pub bucket: &'s str,
    pub credentials: &'s StoreCredentials,
    pub environment: &'s dyn Fn(&str) -> Option<String>,
    pub transport: StoreTransport,
}

/// The archive repeats requests itself, so that the simulator sees all attempts.
fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

impl CloudSetup<'_> {
    /// Sends no request.
    pub fn build(&self, provider: CloudProvider) -> Result<Arc<dyn ObjectStore>, Error> {
        // The errors of the builders can quote what they have parsed.
        let malformed = |what: &str| Error::Refused(format!("the credentials are malformed; use {what}"));
        Ok(match provider {
            CloudProvider::S3 => Arc::new(self.s3()?.build().map_err(|_| malformed("an access key"))?),
            CloudProvider::Google => {
                Arc::new(self.google()?.build().map_err(|_| malformed("the JSON key of a service account"))?)
            }
            CloudProvider::Azure => Arc::new(
                self.azure()?.build().map_err(|_| malformed("an account key in base64, or a SAS token"))?,
            ),
        })
    }

    fn s3(&self) -> Result<AmazonS3Builder, Error> {
        use AmazonS3ConfigKey as Key;
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(self.bucket)
            .with_http_connector(self.transport.clone())
            .with_retry(no_retries())
            .with_virtual_hosted_style_request(
                self.address.endpoint.as_ref().is_some_and(|endpoint| endpoint.contains(BUCKET_IN_HOST)),
            )
            .with_checksum_algorithm(Checksum::SHA256)
            // TLS protects the body without a signature.
            .with_unsigned_payload(self.endpoint().is_none_or(|endpoint| endpoint.starts_with("https:")))
            .with_disable_bulk_delete(true);
        let mut settings = vec![(Key::Endpoint, self.endpoint()), (Key::Region, self.address.region.clone())];
        match self.address.identity {
            None => settings.extend([
                (Key::AccessKeyId, Some(self.credentials.require(AWS_KEY_ID)?.to_owned())),
                (Key::SecretAccessKey, Some(self.credentials.require(AWS_SECRET)?.to_owned())),
                (Key::Token, self.credentials.get(AWS_TOKEN).map(str::to_owned)),
            ]),
            Some(CloudIdentity::WebIdentity) => settings.extend([
                (Key::RoleArn, Some(self.variable("AWS_ROLE_ARN")?)),
                (Key::WebIdentityTokenFile, Some(self.variable("AWS_WEB_IDENTITY_TOKEN_FILE")?)),
                (Key::StsEndpoint, self.variable("AWS_ENDPOINT_URL_STS").ok()),
            ]),
            Some(CloudIdentity::PodIdentity) => settings.extend([
                (
                    Key::ContainerCredentialsFullUri,
                    Some(self.variable("AWS_CONTAINER_CREDENTIALS_FULL_URI")?),
                ),
                (
                    Key::ContainerAuthorizationTokenFile,
                    Some(self.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")?),
                ),
            ]),
            Some(CloudIdentity::InstanceMetadata) => {}
            Some(_) => return Err(Error::refused("S3 does not have this identity")),
        }
        for (key, value) in settings.into_iter().filter_map(|(key, value)| Some((key, value?))) {
            builder = builder.with_config(key, value);
        }
        Ok(builder)
    }

    fn google(&self) -> Result<GoogleCloudStorageBuilder, Error> {
        let mut builder = GoogleCloudStorageBuilder::new()
            .with_bucket_name(self.bucket)
            .with_http_connector(self.with_checksums(None))
            .with_retry(no_retries())
            .with_disable_bulk_delete(true);
        if let Some(endpoint) = self.endpoint() {
            builder = builder.with_base_url(&endpoint);
        }
        match self.address.identity {
            None => Ok(builder.with_service_account_key(self.credentials.require(GOOGLE_KEY)?)),
            Some(CloudIdentity::InstanceMetadata) => Ok(builder),
            Some(_) => Err(Error::refused(
                "Google Cloud Storage only has the identity InstanceMetadata, also on GKE",
            )),
        }
    }

    fn azure(&self) -> Result<MicrosoftAzureBuilder, Error> {
        let account = self.credentials.require(AZURE_ACCOUNT)?;
        if !is_name(account) {
            return Err(Error::Refused(format!("{AZURE_ACCOUNT} must be only the name of the account")));
        }
        let uses_key = self.address.identity.is_none() && self.credentials.get(AZURE_SAS).is_none();
        let key = self
            .credentials
            .get(AZURE_KEY)
            .filter(|_| uses_key)
            .and_then(|key| AzureAccessKey::try_new(key).ok());
        let signer = key.map(|key| (account.to_owned(), AzureCredential::AccessKey(key)));
        let mut builder = MicrosoftAzureBuilder::new()
            .with_account(account)
            .with_container_name(self.bucket)
            .with_http_connector(self.with_checksums(signer))
            .with_retry(no_retries());
        if let Some(endpoint) = self.endpoint() {
            builder = builder.with_endpoint(endpoint);
        }
        Ok(match (self.address.identity, self.credentials.get(AZURE_SAS)) {
            (None, Some(token)) => {
                builder.with_credential_type("sas_token").with_config(AzureConfigKey::SasKey, token)
            }
            (None, None) => builder
                .with_credential_type("access_key")
                .with_access_key(self.credentials.require(AZURE_KEY)?),
            (Some(CloudIdentity::WebIdentity), _) => builder
                .with_credential_type("workload_identity")
                .with_client_id(self.variable("AZURE_CLIENT_ID")?)
                .with_tenant_id(self.variable("AZURE_TENANT_ID")?)
                .with_federated_token_file(self.variable("AZURE_FEDERATED_TOKEN_FILE")?)
                .with_authority_host(self.variable("AZURE_AUTHORITY_HOST")?.trim_end_matches('/')),
            (Some(CloudIdentity::InstanceMetadata), _) => {
                if let Ok(client) = self.variable("AZURE_CLIENT_ID") {
                    builder = builder.with_client_id(client);
                }
                builder.with_credential_type("managed_identity")
            }
            (Some(_), _) => {
                return Err(Error::refused("Azure has the identities WebIdentity and InstanceMetadata"));
            }
        })
    }

    fn with_checksums(&self, signer: Option<(String, AzureCredential)>) -> StoreTransport {
        StoreTransport(HttpClient::new(ChecksumClient { inner: self.transport.0.clone(), signer }))
    }

    fn endpoint(&self) -> Option<String> {
        endpoint_for(self.address, self.bucket)
    }

    fn variable(&self, name: &str) -> Result<String, Error> {
        (self.environment)(name).filter(|value| !value.is_empty()).ok_or_else(|| {
            Error::Refused(format!(
                "the identity needs the variable {name}, which its platform sets; connect the ServiceAccount to a role, and restart the peers"
            ))
        })
    }
}
