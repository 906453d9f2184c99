//! Parses the address of a store. Errors do not quote it, because a wrong one may contain a password.

use std::net::IpAddr;
use std::path::PathBuf;

use hcube_api::archive::StoreAddress;
use object_store::path::Path;
use reqwest::Url;

use crate::error::Error;

const TEXT_BYTES_MAX: usize = 512;
/// An endpoint that begins with this gets virtual-hosted requests.
pub(crate) const BUCKET_IN_HOST: &str = "://{bucket}.";
const FORMS: &str =
    "the URL must be s3://BUCKET/PATH, gs://BUCKET/PATH, az://CONTAINER/PATH or file:///DIRECTORY";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CloudProvider {
    S3,
    Google,
    Azure,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StorePlace {
    Directory(PathBuf),
    Cloud { provider: CloudProvider, bucket: String, prefix: Path },
}

pub(crate) fn parse(address: &StoreAddress) -> Result<StorePlace, Error> {
    let url = plain_url(&address.url, FORMS)?;
    let provider = match url.scheme() {
        "s3" => CloudProvider::S3,
        "gs" => CloudProvider::Google,
        "az" => CloudProvider::Azure,
        "file" if *address != StoreAddress::new(&address.url) => {
            return Err(Error::refused("a directory has no endpoint, region or identity; remove them"));
        }
        "file" if address.url.starts_with("file:///") && url.path() != "/" => {
            return url.to_file_path().map(StorePlace::Directory).map_err(|()| Error::refused(FORMS));
        }
        _ => return Err(Error::refused(FORMS)),
    };

    if address.region.as_deref().is_some_and(|region| provider != CloudProvider::S3 || !is_name(region)) {
        return Err(Error::refused("only S3 has a region, such as eu-central-1"));
    }
    let bucket = url.host_str().filter(|bucket| is_name(bucket) && url.port().is_none());
    let both = bucket.zip(Path::from_url_path(url.path()).ok());
    let (bucket, prefix) =
        both.ok_or_else(|| Error::Refused(format!("{FORMS}; the endpoint is a setting of its own")))?;
    let endpoint =
        if provider == CloudProvider::S3 { endpoint_for(address, bucket) } else { address.endpoint.clone() };
    endpoint.as_deref().map_or(Ok(()), check_endpoint)?;
    Ok(StorePlace::Cloud { provider, bucket: bucket.to_owned(), prefix })
}

pub(crate) fn endpoint_for(address: &StoreAddress, bucket: &str) -> Option<String> {
    Some(address.endpoint.as_ref()?.trim_end_matches('/').replacen(
        BUCKET_IN_HOST,
        &format!("://{bucket}."),
        1,
    ))
}

fn plain_url(text: &str, expected: &str) -> Result<Url, Error> {
    let url = Url::parse(text)
        .ok()
        .filter(|_| text.len() <= TEXT_BYTES_MAX)
        .ok_or_else(|| Error::refused(expected))?;
    if !url.username().is_empty()
        || url.password().is_some()
        || url.query().is_some()
        || url.fragment().is_some()
    {
        return Err(Error::refused(
            "URL and endpoint cannot have a user, a password or a query; credentials belong in files",
        ));
    }
    Ok(url)
}

fn check_endpoint(text: &str) -> Result<(), Error> {
    let expected = "the endpoint must be https://HOST[:PORT] or http://HOST[:PORT]";
    let has_scheme = text.starts_with("https://") || text.starts_with("http://");
    if text.contains(['{', '}']) {
        return Err(Error::refused(
            "only an endpoint of S3 can have {bucket}, and only as in https://{bucket}.HOST",
        ));
    }
    if !has_scheme || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(Error::refused(expected));
    }
    if ip_of(&plain_url(text, expected)?).is_some_and(is_link_local) {
        return Err(Error::refused("the endpoint cannot be a link-local address"));
    }
    Ok(())
}

/// Whether a text can be part of a host name.
pub(crate) fn is_name(text: &str) -> bool {
    (1..=255).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

pub(crate) fn ip_of(url: &Url) -> Option<IpAddr> {
    url.host_str()?.trim_matches(['[', ']']).parse().ok()
}

/// Cloud providers serve the credentials of a machine at such addresses.
fn is_link_local(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}
