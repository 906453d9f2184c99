//! Volumes of the peers, except for the data.

use k8s_openapi::api::core::v1::{
    ConfigMapProjection, DownwardAPIProjection, DownwardAPIVolumeFile, KeyToPath, ObjectFieldSelector,
    ProjectedVolumeSource, SecretVolumeSource, ServiceAccountTokenProjection, Volume, VolumeMount,
    VolumeProjection,
};

use super::BuildInput;
use super::archive::StoreVolumes;
use crate::secrets;

pub(super) const SECRETS_PATH: &str = "/secrets";
pub(super) const CERTIFICATE_PATH: &str = "/certificate";
pub(super) const USERS_CA_PATH: &str = "/users-ca";
/// Where clients of the Kubernetes API expect token, certificate authority and namespace.
const API_ACCESS_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// Lifetime of the token for the Kubernetes API.
const API_TOKEN_SECONDS: i64 = 3600;

pub(super) fn volumes(input: BuildInput<'_>) -> Vec<Volume> {
    let mut volumes = vec![secrets(input), api_access()];
    volumes.extend(input.spec.tls.secret_name.as_ref().map(|name| Volume {
        name: "certificate".into(),
        secret: Some(SecretVolumeSource {
            secret_name: Some(name.clone()),
            default_mode: Some(0o400),
            // Without the Secret, the peers use their own certificates until it exists.
            optional: Some(true),
            ..SecretVolumeSource::default()
        }),
        ..Volume::default()
    }));
    volumes.extend(input.spec.access.users_ca_secret().map(|name| Volume {
        name: "users-ca".into(),
        secret: Some(SecretVolumeSource {
            secret_name: Some(name.to_owned()),
            default_mode: Some(0o400),
            // The Secret may also have the key of the authority.
            items: Some(vec![item(secrets::CA_CERTIFICATE_KEY, secrets::CA_CERTIFICATE_KEY)]),
            // Without it, only the users with certificates are refused.
            optional: Some(true),
        }),
        ..Volume::default()
    }));
    volumes.extend(StoreVolumes::of(input.spec).volumes);
    volumes
}

pub(super) fn mounts(input: BuildInput<'_>) -> Vec<VolumeMount> {
    let mount = |name: &str, path: &str| VolumeMount {
        name: name.to_owned(),
        mount_path: path.to_owned(),
        ..VolumeMount::default()
    };
    let read_only = |name, path| VolumeMount { read_only: Some(true), ..mount(name, path) };
    let mut mounts = vec![
        mount("data", "/data"),
        read_only("secrets", SECRETS_PATH),
        read_only("api-access", API_ACCESS_PATH),
    ];
    if input.spec.tls.secret_name.is_some() {
        mounts.push(read_only("certificate", CERTIFICATE_PATH));
    }
    mounts.extend(input.spec.access.users_ca_secret().map(|_| read_only("users-ca", USERS_CA_PATH)));
    mounts.extend(StoreVolumes::of(input.spec).mounts);
    mounts
}

fn item(key: &str, path: &str) -> KeyToPath {
    KeyToPath { key: key.to_owned(), path: path.to_owned(), ..KeyToPath::default() }
}

fn secrets(input: BuildInput<'_>) -> Volume {
    let keys = [
        secrets::ADMIN_TOKEN_KEY,
        secrets::PEER_SECRET_KEY,
        secrets::CA_CERTIFICATE_KEY,
        secrets::CA_KEY_KEY,
        secrets::CA_CHAIN_KEY,
    ];
    Volume {
        name: "secrets".into(),
        secret: Some(SecretVolumeSource {
            secret_name: Some(input.names.secret()),
            default_mode: Some(0o400),
            items: Some(keys.map(|key| item(key, key)).into()),
            ..SecretVolumeSource::default()
        }),
        ..Volume::default()
    }
}

/// Access to the Kubernetes API. The ServiceAccount has no role: peers only read the public keys that sign the tokens
/// of ServiceAccounts.
fn api_access() -> Volume {
    let token = ServiceAccountTokenProjection {
        path: "token".into(),
        expiration_seconds: Some(API_TOKEN_SECONDS),
        ..ServiceAccountTokenProjection::default()
    };
    let namespace = DownwardAPIVolumeFile {
        path: "namespace".into(),
        field_ref: Some(ObjectFieldSelector {
            field_path: "metadata.namespace".into(),
            api_version: Some("v1".into()),
        }),
        ..DownwardAPIVolumeFile::default()
    };
    let ca = ConfigMapProjection {
        name: "kube-root-ca.crt".into(),
        items: Some(vec![item("ca.crt", "ca.crt")]),
        ..ConfigMapProjection::default()
    };
    let sources = vec![
        VolumeProjection { service_account_token: Some(token), ..VolumeProjection::default() },
        VolumeProjection { config_map: Some(ca), ..VolumeProjection::default() },
        VolumeProjection {
            downward_api: Some(DownwardAPIProjection { items: Some(vec![namespace]) }),
            ..VolumeProjection::default()
        },
    ];
    Volume {
        name: "api-access".into(),
        projected: Some(ProjectedVolumeSource { default_mode: Some(0o444), sources: Some(sources) }),
        ..Volume::default()
    }
}
