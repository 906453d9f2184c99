//! Converts between the types of the HTTP API and those of the metadata.

use hcube_api::archive::{ArchiveFailure, ArchiveReason, CloudIdentity, StoreAddress};
use hcube_metadata::archive::{ArchiveCause, ArchiveLocation, ArchiveProblem};

/// The metadata stores these names.
const IDENTITIES: [(CloudIdentity, &str); 3] = [
    (CloudIdentity::WebIdentity, "web-identity"),
    (CloudIdentity::PodIdentity, "pod-identity"),
    (CloudIdentity::InstanceMetadata, "instance-metadata"),
];

pub fn location_of(address: &StoreAddress) -> ArchiveLocation {
    let identity = IDENTITIES.iter().find(|(identity, _)| address.identity == Some(*identity));
    ArchiveLocation {
        url: address.url.clone(),
        endpoint: address.endpoint.clone().unwrap_or_default(),
        region: address.region.clone().unwrap_or_default(),
        identity: identity.map_or("", |(_, name)| name).to_owned(),
    }
}

pub fn address_of(location: &ArchiveLocation) -> StoreAddress {
    let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let mut address = StoreAddress::new(&location.url);
    address.endpoint = given(&location.endpoint);
    address.region = given(&location.region);
    address.identity =
        IDENTITIES.iter().find(|(_, name)| *name == location.identity).map(|(identity, _)| *identity);
    address
}

pub fn failure_of(problem: ArchiveProblem) -> ArchiveFailure {
    let reason = match problem.cause {
        ArchiveCause::Unavailable => ArchiveReason::StoreUnavailable,
        ArchiveCause::Refused => ArchiveReason::StoreRefused,
        ArchiveCause::Fenced => ArchiveReason::Fenced,
        ArchiveCause::Damaged => ArchiveReason::Damaged,
        ArchiveCause::Incomplete | ArchiveCause::Behind => ArchiveReason::Incomplete,
        ArchiveCause::Used | ArchiveCause::StillWritten => ArchiveReason::InUse,
        ArchiveCause::NoRestorePoint => ArchiveReason::NoRestorePoint,
        ArchiveCause::Invalid | ArchiveCause::Disabled | ArchiveCause::Disk => ArchiveReason::Other,
    };
    ArchiveFailure::new(reason, problem.detail)
}
