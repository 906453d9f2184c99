//! Directories, and the cloud stores with a connector that records requests and sends none.

mod slow;

use std::sync::Arc;

use async_trait::async_trait;
use hcube_api::archive::{CloudIdentity, StoreAddress};
use hcube_archive::{StoreAnswer, StoreOperation};
use object_store::client::{HttpClient, HttpError, HttpRequest, HttpResponse, HttpService};
use parking_lot::Mutex;

use crate::bucket::OpenBucket;
use crate::cloud::CloudSetup;
use crate::credentials::{
    AWS_KEY_ID, AWS_SECRET, AZURE_ACCOUNT, AZURE_KEY, AZURE_SAS, GOOGLE_KEY, StoreCredentials,
};
use crate::error::Error;
use crate::place::{self, StorePlace};
use crate::transport::StoreTransport;

type Pairs<'p> = &'p [(&'p str, &'p str)];

const SECRET: &str = "c2VjcmV0c2VjcmV0";
const S3_KEY: Pairs<'_> = &[(AWS_KEY_ID, "id\n"), (AWS_SECRET, SECRET)];

#[derive(Debug, Clone)]
struct Recorder {
    requests: Arc<Mutex<Vec<HttpRequest>>>,
    status: u16,
    code: &'static str,
    endpoint: &'static str,
}

#[async_trait]
impl HttpService for Recorder {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.requests.lock().push(request);
        let mut response =
            HttpResponse::new(format!("<Error><Code>{}</Code><Key>{SECRET}</Key></Error>", self.code).into());
        *response.status_mut() = self.status.try_into().unwrap();
        Ok(response)
    }
}

impl Recorder {
    fn responding(status: u16, code: &'static str) -> Self {
        Self { requests: Arc::default(), status, code, endpoint: "https://store.invalid/" }
    }

    fn open(
        &self,
        scheme: &str,
        identity: Option<CloudIdentity>,
        files: Pairs<'_>,
        variables: Pairs<'_>,
    ) -> Result<OpenBucket, Error> {
        self.open_with(HttpClient::new(self.clone()), scheme, identity, files, variables)
    }

    fn open_with(
        &self,
        client: HttpClient,
        scheme: &str,
        identity: Option<CloudIdentity>,
        files: Pairs<'_>,
        variables: Pairs<'_>,
    ) -> Result<OpenBucket, Error> {
        let dir = tempfile::tempdir().unwrap();
        files.iter().for_each(|(name, value)| std::fs::write(dir.path().join(name), value).unwrap());
        let mut address = StoreAddress::new(format!("{scheme}://bucket/prod"));
        address.endpoint = Some(self.endpoint.into());
        address.identity = identity;
        let StorePlace::Cloud { provider, bucket, prefix } = place::parse(&address)? else {
            panic!("a directory")
        };
        let setup = CloudSetup {
            address: &address,
            bucket: &bucket,
            credentials: &StoreCredentials::read(Some(dir.path()))?,
            environment: &|name| {
                variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned())
            },
            transport: StoreTransport(client),
        };
        Ok(OpenBucket::in_cloud(setup.build(provider)?, prefix))
    }

    fn only_request(&self) -> HttpRequest {
        let mut requests = self.requests.lock();
        assert_eq!(requests.len(), 1, "{requests:?}");
        requests.remove(0)
    }
}

fn create(key: &str) -> StoreOperation {
    StoreOperation::Create { key: key.into(), bytes: "0123456789".into() }
}

fn get(key: &str, range: Option<std::ops::Range<u64>>) -> StoreOperation {
    StoreOperation::Get { key: key.into(), range }
}

fn list(after: Option<&str>) -> StoreOperation {
    StoreOperation::List { prefix: "a/".into(), after: after.map(str::to_owned) }
}

#[test]
fn incomplete_credentials_are_refused_without_a_request() {
    let recorder = Recorder::responding(200, "");
    let web = Some(CloudIdentity::WebIdentity);
    let pod = Some(CloudIdentity::PodIdentity);
    let quoted = format!("\"{SECRET}\"");
    let cases: [(_, _, Pairs<'_>, Pairs<'_>); 13] = [
        ("s3", None, &[], S3_KEY),
        ("s3", None, &[(AWS_KEY_ID, "id"), (AWS_SECRET, "\n")], &[]),
        ("s3", None, &[(AWS_KEY_ID, "two\nlines"), (AWS_SECRET, SECRET)], &[]),
        ("s3", web, &[], &[("AWS_ROLE_ARN", "role")]),
        ("s3", web, &[], &[("AWS_ROLE_ARN", ""), ("AWS_WEB_IDENTITY_TOKEN_FILE", "token")]),
        ("s3", pod, &[], &[("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "token")]),
        ("gs", None, S3_KEY, &[]),
        ("gs", None, &[(GOOGLE_KEY, &quoted)], &[]),
        ("gs", web, &[], &[]),
        ("az", None, &[(AZURE_KEY, SECRET)], &[]),
        ("az", None, &[(AZURE_ACCOUNT, "account")], &[]),
        ("az", web, &[(AZURE_ACCOUNT, "account")], &[("AZURE_CLIENT_ID", "id")]),
        ("az", pod, &[(AZURE_ACCOUNT, "account")], &[]),
    ];
    for (scheme, identity, files, variables) in cases {
        let error = recorder.open(scheme, identity, files, variables).err();
        assert!(
            matches!(&error, Some(Error::Refused(text)) if !text.contains(SECRET)),
            "{scheme} {files:?}: {error:?}"
        );
    }
    assert!(recorder.requests.lock().is_empty());
}

#[tokio::test]
async fn each_provider_creates_conditionally_and_once() {
    let pem = std::fs::read_to_string("../../src/service/auth/tests/test-key-rsa.pem").unwrap();
    let google =
        serde_json::json!({"private_key": pem, "private_key_id": "1", "client_email": "a@b.invalid"})
            .to_string();
    let signature = format!("sv=1&sig={SECRET}");
    let cases: [(_, Pairs<'_>, _); 4] = [
        ("s3", S3_KEY, ("if-none-match", "*")),
        ("gs", &[(GOOGLE_KEY, &google)], ("x-goog-if-generation-match", "0")),
        ("az", &[(AZURE_ACCOUNT, "account"), (AZURE_KEY, SECRET)], ("if-none-match", "*")),
        ("az", &[(AZURE_ACCOUNT, "account"), (AZURE_SAS, &signature)], ("if-none-match", "*")),
    ];
    for (scheme, files, (header, value)) in cases {
        for status in [403, 409, 412, 503] {
            let recorder = Recorder::responding(status, "SomeCode");
            match (status, recorder.open(scheme, None, files, &[]).unwrap().execute(create("a/1")).await) {
                (409 | 412, Err(Error::AlreadyExists)) => {}
                (403, Err(Error::Refused(text))) | (503, Err(Error::Unavailable(text))) => {
                    assert!(text.contains("SomeCode") && !text.contains(SECRET), "{text}");
                }
                other => panic!("{scheme}: {other:?}"),
            }
            let request = recorder.only_request();
            let url = request.uri().to_string().replace("%2F", "/");
            assert!(url.starts_with("https://store.invalid/bucket/prod/a/1"), "{url}");
            assert_eq!(request.headers()[header], value);
            assert_eq!(
                request.headers().get_all("authorization").iter().count(),
                usize::from(!url.contains(SECRET))
            );
            let (name, checksum) = match scheme {
                "s3" => ("x-amz-checksum-sha256", "hNiYd/DUBB77a/kaFvAkjy/Vc+avBcGflr7bn4gveII="),
                _ => ("content-md5", "eB5eJF1ptWaXm4bijSPyxw=="),
            };
            assert_eq!(request.headers()[name], checksum);
        }
    }
}

#[tokio::test]
async fn a_named_identity_only_uses_its_own_service() {
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&token, SECRET).unwrap();
    let files = [
        "AWS_WEB_IDENTITY_TOKEN_FILE",
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
        "AZURE_FEDERATED_TOKEN_FILE",
    ];
    let variables = [
        files.map(|name| (name, token.path().to_str().unwrap())),
        ["AWS_ROLE_ARN", "AZURE_CLIENT_ID", "AZURE_TENANT_ID"].map(|name| (name, "id")),
        ["AWS_ENDPOINT_URL_STS", "AWS_CONTAINER_CREDENTIALS_FULL_URI", "AZURE_AUTHORITY_HOST"]
            .map(|name| (name, "https://identity.invalid/")),
    ];
    for (scheme, identity) in [
        ("s3", CloudIdentity::WebIdentity),
        ("s3", CloudIdentity::PodIdentity),
        ("az", CloudIdentity::WebIdentity),
    ] {
        let recorder = Recorder::responding(403, "AccessDenied");
        let bucket = recorder
            .open(scheme, Some(identity), &[(AZURE_ACCOUNT, "account")], &variables.concat())
            .unwrap();
        assert!(!bucket.execute(create("a/1")).await.unwrap_err().to_string().contains(SECRET));
        assert_eq!(recorder.only_request().uri().host(), Some("identity.invalid"));
    }
}

#[tokio::test]
async fn a_missing_bucket_is_no_missing_object() {
    let open = |code| Recorder::responding(404, code).open("s3", None, S3_KEY, &[]).unwrap();
    assert_eq!(open("NoSuchKey").execute(get("a/1", None)).await.unwrap_err(), Error::NotFound);
    for operation in [get("a/1", None), list(None), create("a/1")] {
        assert!(matches!(open("NoSuchBucket").execute(operation).await, Err(Error::Refused(_))));
    }
    assert!(matches!(open("").execute(get("a/1", None)).await, Err(Error::Unavailable(_))));
}

#[tokio::test]
async fn the_bucket_can_be_in_the_host_name() {
    let recorder = Recorder {
        endpoint: "https://{bucket}.store.invalid",
        ..Recorder::responding(403, "PathStyleDomainForbidden")
    };
    let error = recorder.open("s3", None, S3_KEY, &[]).unwrap().execute(create("a/1")).await.unwrap_err();
    assert!(error.to_string().contains("{bucket}"), "{error}");
    assert_eq!(recorder.only_request().uri(), "https://bucket.store.invalid/prod/a/1");
    assert!(recorder.open("az", None, &[(AZURE_ACCOUNT, "account"), (AZURE_KEY, SECRET)], &[]).is_err());
}

#[test]
fn wrong_addresses_are_refused_without_being_quoted() {
    let urls = [
        "X",
        "s3:///X",
        "s3://id:X@bucket",
        "az://c/p?sig=X",
        "s3://X:9000/b",
        "s3://b/X//y",
        "https://X/b",
        "file://X/y",
        "file:X",
    ];
    let endpoints = ["X:9000", "ftp://X", "https://id:X@store.invalid", "https://store.invalid/X y"];
    for (url, endpoint) in
        urls.map(|url| (url, None)).into_iter().chain(endpoints.map(|it| ("s3://b", Some(it))))
    {
        let mut address = StoreAddress::new(url.replace('X', SECRET));
        address.endpoint = endpoint.map(|endpoint| endpoint.replace('X', SECRET));
        assert!(
            matches!(place::parse(&address), Err(Error::Refused(text)) if !text.contains(SECRET)),
            "{address:?}"
        );
    }
}

#[tokio::test]
async fn a_directory_has_all_four_operations() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("an archive");
    std::fs::create_dir(&root).unwrap();
    let bucket = OpenBucket::in_directory(root.clone()).unwrap();
    assert!(matches!(bucket.execute(list(None)).await, Ok(StoreAnswer::Keys(keys)) if keys.is_empty()));
    for key in ["a/1", "a/2", "ab/3", "../outside"] {
        bucket.execute(create(key)).await.unwrap();
    }
    assert!(!dir.path().join("outside").exists());
    assert_eq!(bucket.execute(create("a/1")).await.unwrap_err(), Error::AlreadyExists);
    assert!(
        matches!(bucket.execute(list(Some("a/1"))).await, Ok(StoreAnswer::Keys(keys)) if keys == ["a/2"])
    );
    for (range, expected) in
        [(None, "0123456789"), (Some(2..4), "23"), (Some(8..20), "89"), (Some(10..20), "")]
    {
        assert!(
            matches!(bucket.execute(get("a/1", range)).await, Ok(StoreAnswer::Bytes(bytes)) if bytes == expected),
            "{expected}"
        );
    }
    for _ in 0..2 {
        bucket.execute(StoreOperation::Delete { key: "a/1".into() }).await.unwrap();
    }
    assert_eq!(bucket.execute(get("a/1", Some(0..1))).await.unwrap_err(), Error::NotFound);
    assert!(matches!(bucket.execute(create("shards/1/1")).await, Err(Error::Unavailable(_))));
    std::fs::remove_dir_all(&root).unwrap();
    for operation in [get("a/2", None), list(None), create("a/1")] {
        assert!(matches!(bucket.execute(operation).await, Err(Error::Refused(_))));
    }
}
