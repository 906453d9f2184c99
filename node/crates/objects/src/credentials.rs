//! The credentials of a store: a directory with one file for each value, as Kubernetes mounts a Secret.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use crate::error::Error;

pub(crate) const AWS_KEY_ID: &str = "AWS_ACCESS_KEY_ID";
pub(crate) const AWS_SECRET: &str = "AWS_SECRET_ACCESS_KEY";
pub(crate) const AWS_TOKEN: &str = "AWS_SESSION_TOKEN";
pub(crate) const GOOGLE_KEY: &str = "GOOGLE_SERVICE_ACCOUNT_KEY";
pub(crate) const AZURE_ACCOUNT: &str = "AZURE_STORAGE_ACCOUNT_NAME";
pub(crate) const AZURE_KEY: &str = "AZURE_STORAGE_ACCOUNT_KEY";
pub(crate) const AZURE_SAS: &str = "AZURE_STORAGE_SAS_TOKEN";
pub(crate) const AUTHORITIES: &str = "ca.crt";

const SECRETS: [&str; 6] = [AWS_KEY_ID, AWS_SECRET, AWS_TOKEN, GOOGLE_KEY, AZURE_KEY, AZURE_SAS];
const FILE_BYTES_MAX: u64 = 1 << 20;
/// Replacing a shorter value would garble messages, and so reveal it.
const HIDDEN_BYTES_MIN: usize = 8;

/// It has no `Debug` on purpose.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct StoreCredentials {
    dir: Option<PathBuf>,
    values: BTreeMap<&'static str, String>,
}

impl StoreCredentials {
    /// Missing and empty files have no value.
    pub fn read(dir: Option<&Path>) -> Result<Self, Error> {
        let Some(dir) = dir else { return Ok(Self::default()) };
        let mut values = BTreeMap::new();
        for name in SECRETS.into_iter().chain([AZURE_ACCOUNT, AUTHORITIES]) {
            let path = dir.join(name);
            let mut bytes = Vec::new();
            match File::open(&path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(Error::Refused(format!("cannot read {}: {error}", path.display())));
                }
                _ => {}
            }
            let value = String::from_utf8_lossy(&hcube_core::text::decode(&bytes)).trim().to_owned();
            if ![GOOGLE_KEY, AUTHORITIES].contains(&name)
                && !value.bytes().all(|byte| byte.is_ascii_graphic())
            {
                return Err(Error::Refused(format!(
                    "{} must contain only its value, in one line",
                    path.display()
                )));
            }
            if !value.is_empty() {
                values.insert(name, value);
            }
        }
        Ok(Self { dir: Some(dir.to_owned()), values })
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    pub fn require(&self, name: &str) -> Result<&str, Error> {
        self.get(name).ok_or_else(|| {
            let other = if name == AZURE_ACCOUNT { "" } else { ", or name an identity" };
            Error::Refused(match &self.dir {
                Some(dir) if !dir.exists() => {
                    format!("there are no credentials; create {} with the file {name}{other}", dir.display())
                }
                Some(dir) => format!("the credentials in {} lack {name}; add it{other}", dir.display()),
                None => format!("there are no credentials; select a directory with the file {name}{other}"),
            })
        })
    }

    /// Removes the secrets from an error, in case a server or a library has quoted one.
    pub fn hide(&self, mut error: Error) -> Error {
        if let Error::Refused(text) | Error::Unavailable(text) = &mut error {
            for secret in
                SECRETS.iter().filter_map(|name| self.get(name)).filter(|it| it.len() >= HIDDEN_BYTES_MIN)
            {
                *text = text.replace(secret, "...");
            }
        }
        error
    }
}
