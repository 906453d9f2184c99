//! The issuers whose tokens a peer accepts.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hcube_core::text;
use reqwest::Url;
use serde::Deserialize;

/// File in the data directory with the signing keys.
const KEYS_FILE: &str = "signing-keys.json";
/// Where Kubernetes mounts the credentials for the API server.
const CREDENTIALS_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The configuration of an [`Authenticator`](super::Authenticator).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The trusted issuers.
    pub issuers: Vec<IssuerConfig>,
    /// File that keeps the signing keys, so that a peer can start while issuers are unreachable.
    pub keys_file: PathBuf,
    /// Interval between two fetches of the signing keys.
    pub refresh_interval: Duration,
    /// Minimum interval, which counts if a token has an unknown key.
    pub refresh_interval_min: Duration,
}

/// An issuer of JSON Web Tokens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuerConfig {
    /// The audience that its tokens must have.
    pub audience: String,
    /// Where its signing keys are.
    pub location: KeyLocation,
}

/// Where the signing keys of an issuer are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyLocation {
    /// The Kubernetes API server. Its tokens belong to ServiceAccounts.
    ApiServer {
        /// URL of the API server.
        url: String,
        /// Directory with `token` and `ca.crt`.
        credentials: PathBuf,
    },
    /// Another OpenID Connect issuer with this URL.
    Oidc(String),
}

/// An issuer in the setting `issuers`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct IssuerSetting {
    url: String,
    audience: Option<String>,
}

/// The setting `issuers` is invalid.
#[derive(Debug, thiserror::Error)]
pub enum IssuersError {
    /// The file cannot be read.
    #[error("cannot read the issuers from {}: {source}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    /// The text has another form.
    #[error("invalid issuers: {0}; write [{{\"url\": \"https://...\", \"audience\": \"...\"}}]")]
    Json(#[from] serde_json::Error),
    /// The URL cannot be an issuer.
    #[error(
        "{0:?} is not the URL of an issuer: it must begin with https:// and have no user, query or fragment"
    )]
    Url(String),
    /// The issuer has no audience, and there is no default.
    #[error("the issuer {0} needs an audience")]
    Audience(String),
    /// The URL is there twice.
    #[error("the issuer {0} is listed twice; remove one, because an issuer has one audience")]
    Duplicate(String),
}

impl Config {
    /// The configuration of a peer with this data directory.
    pub fn new(data_dir: &Path, issuers: Vec<IssuerConfig>) -> Self {
        let keys_file = data_dir.join(KEYS_FILE);
        Self {
            issuers,
            keys_file,
            refresh_interval: Duration::from_secs(300),
            refresh_interval_min: Duration::from_secs(10),
        }
    }
}

/// Returns the trusted issuers.
///
/// `audience` is the one of ServiceAccount tokens, and the default of other issuers. ServiceAccount tokens are only
/// accepted in a pod. `issuers` is a JSON list, or the path of a file with one.
///
/// # Errors
/// See [`IssuersError`].
pub fn trusted_issuers(
    audience: Option<&str>,
    issuers: Option<&str>,
) -> Result<Vec<IssuerConfig>, IssuersError> {
    let api_server = audience.and_then(|audience| {
        let location = api_server()?;
        Some(IssuerConfig { audience: audience.to_owned(), location })
    });
    let others = issuers.map(|issuers| parse_issuers(issuers, audience)).transpose()?;
    Ok(api_server.into_iter().chain(others.unwrap_or_default()).collect())
}

impl IssuerConfig {
    /// Name of the issuer in logs, metrics and the file of keys.
    pub(super) fn label(&self) -> &str {
        match &self.location {
            KeyLocation::ApiServer { .. } => "kubernetes",
            KeyLocation::Oidc(url) => url,
        }
    }

    /// Whether this is the API server.
    pub(super) fn is_api_server(&self) -> bool {
        matches!(self.location, KeyLocation::ApiServer { .. })
    }
}

/// The API server, if this process runs in a pod.
fn api_server() -> Option<KeyLocation> {
    let variable = |name| std::env::var(name).ok();
    let (host, port) = (variable("KUBERNETES_SERVICE_HOST")?, variable("KUBERNETES_SERVICE_PORT")?);
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    Some(KeyLocation::ApiServer {
        url: format!("https://{host}:{port}"),
        credentials: CREDENTIALS_DIR.into(),
    })
}

fn parse_issuers(setting: &str, audience: Option<&str>) -> Result<Vec<IssuerConfig>, IssuersError> {
    let issuers: Vec<IssuerSetting> = if setting.trim_start().starts_with('[') {
        serde_json::from_str(setting)?
    } else {
        let path = PathBuf::from(setting);
        let text = std::fs::read(&path).map_err(|source| IssuersError::Read { path, source })?;
        serde_json::from_slice(&text::decode(&text))?
    };
    let issuer = |IssuerSetting { url, audience: own }: IssuerSetting| {
        if !is_issuer(&url) {
            return Err(IssuersError::Url(url));
        }
        let audience = own.as_deref().or(audience).filter(|audience| !audience.is_empty());
        let audience = audience.ok_or_else(|| IssuersError::Audience(url.clone()))?.to_owned();
        Ok(IssuerConfig { audience, location: KeyLocation::Oidc(url) })
    };
    let issuers: Vec<IssuerConfig> = issuers.into_iter().map(issuer).collect::<Result<_, _>>()?;
    let mut urls = BTreeSet::new();
    match issuers.iter().find(|issuer| !urls.insert(issuer.label())) {
        Some(duplicate) => Err(IssuersError::Duplicate(duplicate.label().to_owned())),
        None => Ok(issuers),
    }
}

fn is_issuer(text: &str) -> bool {
    Url::parse(text).is_ok_and(|url| {
        url.scheme() == "https"
            && url.username().is_empty()
            && url.password().is_none()
            && !text.contains(['?', '#'])
            && text.starts_with("https://")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn issuers_are_read_from_text_and_from_a_file() {
        let dir = tempfile::tempdir().unwrap();
        let text = r#"[{"url": "https://dex.example", "audience": "a"}, {"url": "https://b.example/x"}]"#;
        let path = dir.path().join("issuers.json");
        std::fs::write(&path, format!("\u{feff}{text}")).unwrap();
        for setting in [text, path.to_str().unwrap()] {
            let issuers = trusted_issuers(Some("demo.hcube.svc"), Some(setting)).unwrap();
            let issuers: Vec<_> = issuers.iter().map(|one| (one.label(), &*one.audience)).collect();
            assert_eq!(issuers, [("https://dex.example", "a"), ("https://b.example/x", "demo.hcube.svc")]);
        }
    }

    #[test]
    fn invalid_issuers_are_refused() {
        let parse = |issuers: &str| trusted_issuers(None, Some(issuers));
        for url in [
            "http://a.example",
            "file:///etc/passwd",
            "https:a.example",
            "https://user@a.example",
            "https://:password@a.example",
            "https://a.example?x",
            "https://a.example#x",
            "https://",
            "a.example",
            "",
        ] {
            let issuers = serde_json::json!([{"url": url, "audience": "a"}]).to_string();
            assert!(matches!(parse(&issuers), Err(IssuersError::Url(_))), "{url}");
        }
        let error = parse(r#"[{"url": "https://a.example"}]"#);
        assert!(matches!(error, Err(IssuersError::Audience(_))));
        assert!(matches!(parse(r#"[{"uri": "https://a.example"}]"#), Err(IssuersError::Json(_))));
        assert!(matches!(parse("/does/not/exist"), Err(IssuersError::Read { .. })));
        let issuer = r#"{"url": "https://a.example", "audience": "a"}"#;
        assert!(matches!(parse(&format!("[{issuer}, {issuer}]")), Err(IssuersError::Duplicate(_))));
    }
}
