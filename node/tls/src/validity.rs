//! Checks this side's own certificate as the other side would.

use std::time::Duration;

use rustls::RootCertStore;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;
use weir_env::Clock;

use crate::crypto::provider;
use crate::{Error, Material, Reason};

impl Material {
    /// Checks the validity period of the certificate, and of its issuer if the file includes it. Later
    /// certificates are skipped: bundles often end in an expired cross-signature that nobody needs.
    ///
    /// # Errors
    /// One of them has expired or is not valid yet.
    pub fn check_dates(&self, clock: &dyn Clock) -> Result<(), Error> {
        let chain = self.shown.iter().flat_map(|(chain, _)| chain);
        for (certificate, role) in chain.zip(["the certificate", "the issuer's certificate"]) {
            // webpki checks the dates before it looks for an issuer, so no authority is needed.
            let result = verify(certificate, &[], &RootCertStore::empty(), clock);
            if result.is_err_and(|e| Error::of_tls(&e).reason == Reason::Expired) {
                let text = format!("{role} has expired or is not valid yet; renew it or check the clock");
                return Err(Error::new(Reason::Expired, text));
            }
        }
        Ok(())
    }

    /// Checks that a peer that trusts the same authorities accepts the certificate for `host`.
    ///
    /// # Errors
    /// No trusted authority has signed it, or it is for another name.
    pub fn check_trusted_for(&self, host: &str, clock: &dyn Clock) -> Result<(), Error> {
        let (Some((chain, _)), Some(roots)) = (&self.shown, &self.roots) else { return Ok(()) };
        let Some((certificate, intermediates)) = chain.split_first() else { return Ok(()) };
        let parsed = verify(certificate, intermediates, roots, clock).map_err(|_| {
            let text = "the certificate has no valid chain to an authority in tls-ca-cert-file";
            Error::new(Reason::UntrustedCertificate, text)
        })?;
        verify_server_name(&parsed, &crate::names::name(host)?)
            .map_err(|_| Error::new(Reason::WrongName, format!("the certificate does not name {host}")))
    }
}

fn verify<'a>(
    certificate: &'a CertificateDer<'a>,
    intermediates: &[CertificateDer<'_>],
    roots: &RootCertStore,
    clock: &dyn Clock,
) -> Result<ParsedCertificate<'a>, rustls::Error> {
    let parsed = ParsedCertificate::try_from(certificate)?;
    let now = UnixTime::since_unix_epoch(Duration::from_millis(clock.wall_ms()));
    let algorithms = provider().signature_verification_algorithms.all;
    verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, algorithms)?;
    Ok(parsed)
}
