//! The secrets of a Hypercube and their rotation: administration token, peer secret and certificate authority (CA).
//!
//! Each file holds one secret per line, and the CA certificates as PEM blocks. A peer uses the first one and accepts
//! all of them. A rotation changes the files in three steps: `old new`, `new old`, `new`. All pods restart after each
//! step, so any two peers always share a secret, and clients trust a new CA before peers use it.
//!
//! Many clients read the CA once, at their start. The old CA therefore certifies the new one, and peers send that
//! certificate. They do not need the old key for that, so it is deleted.

mod authority;
pub(crate) mod store;

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use hcube_core::text;
use hcube_crd::hypercube::PreviousCa;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use crate::names::ObjectNames;
use crate::update_time;
use authority::AuthorityBundle;

pub use hcube_crd::names::{ADMIN_TOKEN_KEY, CA_CERTIFICATE_KEY};

/// Key of the peer secret in the Secret, and name of its file.
pub const PEER_SECRET_KEY: &str = "peer-secret";
/// Key of the CA's private key in the Secret, and name of its file.
pub const CA_KEY_KEY: &str = "ca.key";
/// Key of the private key of the second CA during a rotation. Peers do not get it.
const OTHER_CA_KEY_KEY: &str = "other-ca.key";
/// Key of the certificates that connect the CA to previous ones, and name of their file.
pub const CA_CHAIN_KEY: &str = "ca-chain.crt";
/// Annotation of the Secret: the number of the current rotation.
const ROTATION_ANNOTATION: &str = "hcube.dev/rotation";
/// Annotation of the Secret: the step of the current rotation.
const STEP_ANNOTATION: &str = "hcube.dev/rotation-step";

/// The CA is renewed this long before it expires.
const RENEWAL: Duration = Duration::from_secs(2 * 365 * 24 * 60 * 60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RotationStep {
    /// There is one secret of each kind.
    Settled,
    /// Peers and clients accept the new secrets. Peers still use the old ones.
    Introduced,
    /// Peers use the new secrets, and still accept the old ones.
    Switched,
}

impl RotationStep {
    /// The text in annotations and in the status.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Settled => "Settled",
            Self::Introduced => "Introduced",
            Self::Switched => "Switched",
        }
    }

    fn parse(text: &str) -> Option<Self> {
        [Self::Settled, Self::Introduced, Self::Switched].into_iter().find(|step| step.as_str() == text)
    }
}

#[derive(Clone, PartialEq, Eq)]
pub struct HypercubeSecrets {
    pub rotation: u32,
    pub step: RotationStep,
    /// Administration tokens. Clients send the first one.
    pub tokens: Vec<String>,
    /// Peer secrets. Peers send the first one.
    peer_secrets: Vec<String>,
    authorities: AuthorityBundle,
    /// When the current step began.
    step_started: Option<SystemTime>,
    /// The version of the object that was read. A write fails if the object has another one.
    resource_version: Option<String>,
}

impl std::fmt::Debug for HypercubeSecrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HypercubeSecrets")
            .field("rotation", &self.rotation)
            .field("step", &self.step)
            .finish_non_exhaustive()
    }
}

impl HypercubeSecrets {
    /// Creates the first secrets of a Hypercube.
    ///
    /// # Errors
    /// No CA can be created.
    pub fn new(rotation: u32) -> Result<Self, hcube_tls::Error> {
        Ok(Self {
            rotation,
            step: RotationStep::Settled,
            tokens: vec![generate()],
            peer_secrets: vec![generate()],
            authorities: AuthorityBundle::new()?,
            step_started: None,
            resource_version: None,
        })
    }

    /// Reads the secrets from an object. Returns `None` if its content is invalid.
    pub fn from_object(object: &Secret) -> Option<Self> {
        let data =
            object.data.clone().unwrap_or_default().into_iter().map(|(key, bytes)| (key, bytes.0)).collect();
        let secrets = Self::parse(&data, &object.metadata.annotations.clone().unwrap_or_default())?;
        Some(Self { resource_version: object.metadata.resource_version.clone(), ..secrets })
    }

    fn parse(data: &BTreeMap<String, Vec<u8>>, annotations: &BTreeMap<String, String>) -> Option<Self> {
        let text = |key: &str| String::from_utf8(text::decode(data.get(key)?).into_owned()).ok();
        let lines = |key: &str| {
            let text = text(key)?;
            let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
            let lines: Vec<String> = lines.map(str::to_owned).collect();
            (!lines.is_empty()).then_some(lines)
        };
        // A Secret that a user created has no annotations.
        let rotation = annotations.get(ROTATION_ANNOTATION).map_or(Some(0), |text| text.parse().ok())?;
        let step = annotations
            .get(STEP_ANNOTATION)
            .map_or(Some(RotationStep::Settled), |text| RotationStep::parse(text))?;
        Some(Self {
            rotation,
            step,
            tokens: lines(ADMIN_TOKEN_KEY)?,
            peer_secrets: lines(PEER_SECRET_KEY)?,
            authorities: AuthorityBundle::parse(
                &text(CA_CERTIFICATE_KEY)?,
                &text(CA_KEY_KEY)?,
                text(OTHER_CA_KEY_KEY).as_deref(),
                text(CA_CHAIN_KEY).as_deref(),
            )?,
            step_started: update_time::parse(annotations),
            resource_version: None,
        })
    }

    /// The rotation and its step. Pods carry this text as an annotation, so a change restarts them.
    pub fn version(&self) -> String {
        format!("{}.{}", self.rotation, self.step.as_str())
    }

    /// All CA certificates, as PEM text. Clients and the operator trust them. The text is the same before and after the
    /// peers switch to a new CA.
    pub fn ca_certificates(&self) -> String {
        let mut certificates = self.authorities.certificates.clone();
        certificates.sort();
        certificates.concat()
    }

    /// When clients that only know a previous CA can no longer connect, or `None` if they cannot now.
    pub fn previous_ca_expires_at(&self, now: SystemTime) -> Option<SystemTime> {
        self.authorities.previous_expires_at(now)
    }

    /// Returns the secrets with all that the peers need and the user wants. Neither restarts the peers.
    ///
    /// # Errors
    /// The CA cannot sign.
    pub fn completed(&self, previous: PreviousCa) -> Result<Self, hcube_tls::Error> {
        let mut next = self.clone();
        next.authorities.complete()?;
        if previous == PreviousCa::Refuse {
            next.authorities.forget_previous();
        }
        Ok(next)
    }

    /// Whether all clients must have the current certificates before the next step.
    ///
    /// The first step changes no certificate that a peer uses. The exception is a Secret that was created again: its
    /// first step restarts the peers, which then use its CA for the first time.
    pub fn needs_clients(&self) -> bool {
        self.step != RotationStep::Settled || self.authorities.certificates.len() > 1
    }

    /// Returns the secrets of the next rotation step. Returns `None` if no rotation is due, or if some pods or clients
    /// do not have the secrets of the current step yet (`is_rolled_out`).
    ///
    /// # Errors
    /// No CA can be created.
    pub fn next(
        &self,
        desired_rotation: u32,
        is_rolled_out: bool,
        now: SystemTime,
    ) -> Result<Option<Self>, hcube_tls::Error> {
        let mut next = self.clone();
        match self.step {
            _ if !is_rolled_out => return Ok(None),
            RotationStep::Settled => {
                if desired_rotation <= self.rotation && now + RENEWAL < self.authorities.expires_at() {
                    return Ok(None);
                }
                next.rotation = desired_rotation.max(self.rotation);
                next.step = RotationStep::Introduced;
                next.tokens.push(generate());
                next.peer_secrets.push(generate());
                next.authorities.introduce()?;
            }
            RotationStep::Introduced => {
                next.step = RotationStep::Switched;
                next.tokens.reverse();
                next.peer_secrets.reverse();
                next.authorities.switch()?;
            }
            RotationStep::Switched => {
                next.step = RotationStep::Settled;
                next.tokens.truncate(1);
                next.peer_secrets.truncate(1);
                next.authorities.settle();
            }
        }
        next.step_started = Some(now);
        Ok(Some(next))
    }

    fn annotations(&self) -> BTreeMap<String, String> {
        let step = [
            (ROTATION_ANNOTATION.to_owned(), self.rotation.to_string()),
            (STEP_ANNOTATION.to_owned(), self.step.as_str().to_owned()),
        ];
        step.into_iter().chain(self.step_started.map(update_time::annotation)).collect()
    }

    fn string_data(&self) -> BTreeMap<String, String> {
        let mut data = BTreeMap::from([
            (ADMIN_TOKEN_KEY, self.tokens.join("\n")),
            (PEER_SECRET_KEY, self.peer_secrets.join("\n")),
            (CA_CERTIFICATE_KEY, self.authorities.certificates()),
            (CA_KEY_KEY, self.authorities.key().to_owned()),
            (CA_CHAIN_KEY, self.authorities.chain()),
        ]);
        data.extend(self.authorities.other_key().map(|key| (OTHER_CA_KEY_KEY, key.to_owned())));
        data.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
    }

    pub fn to_object(&self, names: &ObjectNames, owner: OwnerReference) -> Secret {
        Secret {
            metadata: ObjectMeta {
                name: Some(names.secret()),
                namespace: Some(names.namespace.clone()),
                labels: Some(names.labels()),
                annotations: Some(self.annotations()),
                owner_references: Some(vec![owner]),
                ..ObjectMeta::default()
            },
            type_: Some("Opaque".into()),
            string_data: Some(self.string_data()),
            ..Secret::default()
        }
    }
}

/// Generates a secret of 256 random bits, as hexadecimal digits.
pub fn generate() -> String {
    let bits: [u128; 2] = rand::random();
    format!("{:032x}{:032x}", bits[0], bits[1])
}

#[cfg(test)]
mod tests {
    use hcube_tls::Authority;
    use hcube_tls::rustls::RootCertStore;
    use hcube_tls::rustls::client::WebPkiServerVerifier;
    use hcube_tls::rustls::client::danger::ServerCertVerifier as _;
    use hcube_tls::rustls::pki_types::pem::PemObject as _;
    use hcube_tls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};

    use super::*;

    const DAY: Duration = Duration::from_secs(24 * 60 * 60);

    /// Returns the secrets of each step of a rotation.
    fn rotate(desired: u32, now: SystemTime) -> Vec<HypercubeSecrets> {
        rotate_from(HypercubeSecrets::new(0).unwrap(), desired, now)
    }

    fn rotate_from(secrets: HypercubeSecrets, desired: u32, now: SystemTime) -> Vec<HypercubeSecrets> {
        let mut steps = vec![secrets];
        while let Some(next) = steps.last().unwrap().next(desired, true, now).unwrap() {
            steps.push(next);
            assert!(steps.len() < 9, "the rotation does not end");
        }
        steps
    }

    #[test]
    fn consecutive_rotation_steps_share_a_secret() {
        let steps = rotate(1, SystemTime::now());
        let versions: Vec<_> = steps.iter().map(HypercubeSecrets::version).collect();
        assert_eq!(versions, ["0.Settled", "1.Introduced", "1.Switched", "1.Settled"]);
        for pair in steps.windows(2) {
            for (old, new) in [
                (&pair[0].tokens, &pair[1].tokens),
                (&pair[0].peer_secrets, &pair[1].peer_secrets),
                (&pair[0].authorities.certificates, &pair[1].authorities.certificates),
            ] {
                assert!(new.contains(&old[0]), "a restarted peer accepts the secret of an old one");
                assert!(old.contains(&new[0]), "an old peer accepts the secret of a restarted one");
            }
        }
        assert_ne!(steps[3].tokens, steps[0].tokens);
        assert_ne!(steps[3].ca_certificates(), steps[0].ca_certificates());
        assert_eq!(
            steps[1].ca_certificates(),
            steps[2].ca_certificates(),
            "clients need no update for the switch"
        );
        assert_ne!(steps[1].authorities.certificates(), steps[2].authorities.certificates());
    }

    /// Whether a client that trusts these certificates accepts a peer with the secrets.
    fn accepts(certificates: &str, secrets: &HypercubeSecrets) -> bool {
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(certificates.as_bytes()) {
            roots.add(certificate.unwrap()).unwrap();
        }
        let verifier =
            WebPkiServerVerifier::builder_with_provider(roots.into(), hcube_tls::provider()).build().unwrap();
        let files = secrets.string_data();
        let authority = Authority::from_pem(&files[CA_CERTIFICATE_KEY], &files[CA_KEY_KEY]).unwrap();
        let authority = authority.with_chain(&files[CA_CHAIN_KEY]).unwrap();
        let (chain, _) = authority.issue(&["demo".to_owned()]).unwrap();
        let name = ServerName::try_from("demo").unwrap();
        verifier.verify_server_cert(&chain[0], &chain[1..], &name, &[], UnixTime::now()).is_ok()
    }

    #[test]
    fn clients_can_read_the_authority_once() {
        let now = SystemTime::now();
        let mut steps = rotate(1, now);
        steps.extend(rotate_from(steps[3].clone(), 2, now));
        for (index, current) in steps.iter().enumerate() {
            for (read_at, earlier) in steps[..=index].iter().enumerate() {
                assert!(
                    accepts(&earlier.ca_certificates(), current),
                    "read at {read_at}, connects at {index}"
                );
            }
        }
        let (first, last) = (&steps[0], steps.last().unwrap());
        let stranger = HypercubeSecrets::new(0).unwrap();
        assert!(!accepts(&stranger.ca_certificates(), last));
        assert_eq!(last.previous_ca_expires_at(now), Some(first.authorities.expires_at()));
        assert!(last.completed(PreviousCa::Accept).unwrap() == *last);
        let refusing = last.completed(PreviousCa::Refuse).unwrap();
        assert!(!accepts(&first.ca_certificates(), &refusing));
        assert!(accepts(&last.ca_certificates(), &refusing));
        assert_eq!((refusing.previous_ca_expires_at(now), refusing.version()), (None, last.version()));
    }

    #[test]
    fn secrets_of_earlier_versions_are_completed() {
        let secrets = HypercubeSecrets::new(0).unwrap();
        let mut data = secrets.string_data();
        data.remove(CA_CHAIN_KEY);
        let data = data.into_iter().map(|(key, text)| (key, text.into_bytes())).collect();
        let earlier = HypercubeSecrets::parse(&data, &BTreeMap::new()).unwrap();
        assert!(earlier != secrets);
        assert!(earlier.completed(PreviousCa::Accept).unwrap() == secrets);
    }

    #[test]
    fn the_first_step_waits_for_clients_only_after_the_secret_was_lost() {
        let waits = |secrets: &HypercubeSecrets| secrets.needs_clients();
        assert_eq!(
            rotate(1, SystemTime::now()).iter().map(waits).collect::<Vec<_>>(),
            [false, true, true, false]
        );
        let mut created_again = HypercubeSecrets::new(0).unwrap();
        created_again.authorities.trust_previous(&HypercubeSecrets::new(0).unwrap().ca_certificates());
        assert!(created_again.needs_clients());
    }

    #[test]
    fn rotation_step_waits_until_it_is_rolled_out() {
        let now = SystemTime::now();
        for secrets in rotate(1, now) {
            assert_eq!(secrets.next(2, false, now).unwrap(), None, "{}", secrets.version());
            assert!(secrets.next(2, true, now).unwrap().is_some(), "{}", secrets.version());
        }
    }

    #[test]
    fn authority_is_renewed_two_years_before_its_end() {
        let now = SystemTime::now();
        let secrets = HypercubeSecrets::new(3).unwrap();
        assert_eq!(secrets.next(3, true, now + 7 * 365 * DAY).unwrap(), None);
        let renewed = secrets.next(3, true, now + 9 * 365 * DAY).unwrap().unwrap();
        assert_eq!(renewed.version(), "3.Introduced");
    }

    #[test]
    fn secrets_round_trip_through_their_object() {
        let names = ObjectNames { name: "demo".into(), namespace: "n".into(), domain: "d".into() };
        for secrets in rotate(4, SystemTime::now()) {
            let object = secrets.to_object(&names, OwnerReference::default());
            let data = object.string_data.unwrap().into_iter().map(|(key, text)| (key, text.into_bytes()));
            let parsed =
                HypercubeSecrets::parse(&data.collect(), &object.metadata.annotations.unwrap()).unwrap();
            assert_eq!((parsed.version(), &parsed.tokens), (secrets.version(), &secrets.tokens));
            assert!(parsed.authorities == secrets.authorities, "{}", secrets.version());
        }
    }

    #[test]
    fn invalid_secrets_are_rejected() {
        let valid = HypercubeSecrets::new(0).unwrap().string_data();
        let parse = |data: &BTreeMap<String, String>| {
            let data = data.iter().map(|(key, text)| (key.clone(), text.as_bytes().to_vec())).collect();
            HypercubeSecrets::parse(&data, &BTreeMap::new())
        };
        assert!(parse(&valid).is_some());
        let from_windows = valid.iter().map(|(key, text)| (key.clone(), format!("\u{feff}{text}")));
        assert!(parse(&from_windows.collect()) == parse(&valid), "the byte-order marks belong to no secret");
        let other = HypercubeSecrets::new(0).unwrap();
        for (key, value) in [
            (ADMIN_TOKEN_KEY, ""),
            (PEER_SECRET_KEY, "\n"),
            (CA_CERTIFICATE_KEY, "no certificate"),
            (CA_KEY_KEY, other.authorities.key()),
        ] {
            let mut data = valid.clone();
            data.insert(key.to_owned(), value.to_owned());
            assert_eq!(parse(&data), None, "{key}");
            data.remove(key);
            assert_eq!(parse(&data), None, "{key}");
        }
    }

    #[test]
    fn debug_output_hides_secrets() {
        let secrets = HypercubeSecrets::new(0).unwrap();
        assert!(!format!("{secrets:?}").contains(&secrets.tokens[0]));
        assert_eq!(generate().len(), 64);
    }
}
