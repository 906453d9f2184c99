//! The certificates of the ports for clients and for administration.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hcube_core::tree::CollectTree as _;
use hcube_tls::server::{CertificateSource, PeerCertificates};
use hcube_tls::tokio_rustls::TlsAcceptor;
use hcube_tls::users::UserAuthorities;
use tokio::time::sleep;

use crate::Node;
use crate::peer::blocking_task::spawn_blocking;
use crate::service::access::admission::Senders;
use crate::service::cluster::phase::closed;
use crate::service::{AccessConfig, Service};

/// How often the files with certificates are read again. Kubernetes replaces them when a Secret changes.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub(crate) struct PortTls {
    acceptor: TlsAcceptor,
    /// For the port that requires certificates.
    users: Option<(TlsAcceptor, Arc<UserAuthorities>)>,
    certificates: Arc<PeerCertificates>,
}

impl PortTls {
    /// Makes a certificate for all host names of this peer.
    ///
    /// # Errors
    /// If the certificate authority cannot be used.
    pub fn load<'h>(
        authority: &Path,
        node: &Node,
        config: &AccessConfig,
        hosts: impl Iterator<Item = &'h str>,
    ) -> Result<Self, hcube_tls::Error> {
        let certificates = PeerCertificates::load(CertificateSource {
            authority: authority.to_owned(),
            custom: config.certificate_dir.clone(),
            names: names(node, hosts),
        })?;
        let acceptor = TlsAcceptor::from(Arc::new(certificates.http_config()?));
        let mut tls = Self { acceptor, users: None, certificates };
        if let Some((_, file)) = &config.certificates_listener {
            let authorities = UserAuthorities::new(file.clone());
            if let Err(error) = authorities.refresh() {
                tracing::warn!(%error, "certificates of users are refused until their authorities can be read");
            }
            let config = Arc::clone(&authorities).server_config(Arc::clone(&tls.certificates))?;
            tls.users = Some((Arc::new(config).into(), authorities));
        }
        tls.update_metrics(node);
        Ok(tls)
    }

    /// `None` for the port without TLS.
    pub fn acceptor(&self, senders: Senders) -> Option<&TlsAcceptor> {
        match senders {
            Senders::Clients | Senders::Administrators => Some(&self.acceptor),
            Senders::Certified => self.users.as_ref().map(|(acceptor, _)| acceptor),
            Senders::Plaintext => None,
        }
    }

    fn refresh(&self) -> Vec<hcube_tls::Error> {
        let of_users = self.users.as_ref().and_then(|(_, authorities)| authorities.refresh().err());
        self.certificates.refresh().into_iter().chain(of_users).collect()
    }

    /// Keeps the certificates up to date until the server shuts down. Open connections keep theirs.
    pub async fn renew(self, service: Arc<Service>) {
        let mut phases = service.phases.clone();
        loop {
            tokio::select! {
                () = sleep(REFRESH_INTERVAL) => {}
                () = closed(&mut phases) => return,
            }
            let tls = self.clone();
            // Reads files and creates a key.
            let refreshed = spawn_blocking(move || tls.refresh()).await;
            for error in refreshed.unwrap_or_default() {
                tracing::warn!(%error, "cannot read a certificate; the previous one stays in use");
            }
            self.update_metrics(&service.node);
        }
    }

    fn update_metrics(&self, node: &Node) {
        for (name, expires_at) in self.certificates.expiries() {
            node.metrics().http.certificate_expires(name, expires_at);
        }
    }
}

/// The host names that the peer accepts, and its listen addresses.
fn names<'h>(node: &Node, hosts: impl Iterator<Item = &'h str>) -> Vec<String> {
    let listen = [node.config().client_listen.ip(), node.config().admin_listen.ip()];
    let listen = listen.iter().filter(|address| !address.is_unspecified()).map(ToString::to_string);
    let names: BTreeSet<String> = hosts.map(str::to_owned).chain(listen).collect_tree();
    names.into_iter().collect()
}

impl std::fmt::Debug for PortTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PortTls(..)")
    }
}
