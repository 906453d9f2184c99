//! What the peers need to reach the stores of `spec.archive` and `spec.restore`.

use hcube_crd::HypercubeSpec;
use k8s_openapi::api::core::v1::{
    EnvVar, KeyToPath, PersistentVolumeClaimVolumeSource, ProjectedVolumeSource, SecretProjection, Volume,
    VolumeMount, VolumeProjection,
};

use crate::archive::{ARCHIVE, RESTORE};
use crate::secrets::CA_CERTIFICATE_KEY;

#[derive(Default)]
pub(super) struct StoreVolumes {
    pub volumes: Vec<Volume>,
    pub mounts: Vec<VolumeMount>,
    pub variables: Vec<EnvVar>,
}

impl StoreVolumes {
    pub fn of(spec: &HypercubeSpec) -> Self {
        let archive =
            spec.archive.iter().map(|archive| (ARCHIVE, "HCUBE_ARCHIVE_CREDENTIALS", &archive.access));
        let source = spec.restore.iter().filter(|restore| restore.url.is_some());
        let mut all = Self::default();
        for (field, variable, access) in
            archive.chain(source.map(|it| (RESTORE, "HCUBE_RESTORE_CREDENTIALS", &it.access)))
        {
            let name = format!("{field}-credentials");
            all.variables.push(EnvVar {
                name: variable.into(),
                value: Some(format!("/{name}")),
                ..EnvVar::default()
            });
            let credentials = access.secret_name.iter().map(|name| secret(name, None));
            let authorities = access.ca_secret_name.iter().map(|name| secret(name, Some(CA_CERTIFICATE_KEY)));
            let sources: Vec<_> = credentials.chain(authorities).collect();
            if !sources.is_empty() {
                let projected =
                    Some(ProjectedVolumeSource { default_mode: Some(0o400), sources: Some(sources) });
                all.mount(Volume { name, projected, ..Volume::default() }, true);
            }
            if let Some(claim_name) = access.claim_name.clone() {
                let persistent_volume_claim =
                    Some(PersistentVolumeClaimVolumeSource { claim_name, read_only: None });
                all.mount(
                    Volume { name: field.into(), persistent_volume_claim, ..Volume::default() },
                    field == RESTORE,
                );
            }
        }
        all
    }

    fn mount(&mut self, volume: Volume, is_read_only: bool) {
        self.mounts.push(VolumeMount {
            name: volume.name.clone(),
            mount_path: format!("/{}", volume.name),
            read_only: is_read_only.then_some(true),
            ..VolumeMount::default()
        });
        self.volumes.push(volume);
    }
}

/// It is optional, because a missing Secret must not keep a peer from starting.
fn secret(name: &str, only: Option<&str>) -> VolumeProjection {
    let items = only.map(|key| vec![KeyToPath { key: key.into(), path: key.into(), mode: None }]);
    let secret = SecretProjection { name: name.into(), items, optional: Some(true) };
    VolumeProjection { secret: Some(secret), ..VolumeProjection::default() }
}
