//! Client-side TLS.

use crate::error::Error;
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use weir_env::{BoxStream, Env};
use weir_tls::{Dialer, Files, Material, Trust};

/// Where Linux distributions and macOS keep their CA certificates.
const SYSTEM_CA_FILES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// TLS configuration for [`Options::tls`](crate::Options::tls).
///
/// Files must be in PEM format. Changed files are reloaded when the next connection is opened.
///
/// # Examples
///
/// ```
/// use weir_client::{Options, Tls};
/// let tls = Tls::trusting("ca.crt").certificate("app.crt", "app.key");
/// let options = Options::default().tls(tls).user("app", "secret");
/// ```
#[derive(Debug, Clone)]
pub struct Tls {
    files: Files,
    server_name: Option<String>,
    trust: Trust,
}

impl Tls {
    /// Verifies servers against the certificate authorities in `ca_file`.
    ///
    /// A server's certificate must also match the host that the client connects to.
    pub fn trusting(ca_file: impl Into<PathBuf>) -> Tls {
        let files = Files { ca: ca_file.into(), ..Files::default() };
        Tls { files, server_name: None, trust: Trust::Checked }
    }

    /// Accepts any server certificate.
    ///
    /// **Use this only for testing.** An attacker between the client and the server can read and modify
    /// all traffic.
    pub fn insecure() -> Tls {
        Tls { files: Files::default(), server_name: None, trust: Trust::Anything }
    }

    /// Sets the client certificate for servers that request one (`tls-auth-clients`).
    pub fn certificate(mut self, cert_file: impl Into<PathBuf>, key_file: impl Into<PathBuf>) -> Tls {
        (self.files.cert, self.files.key) = (cert_file.into(), key_file.into());
        self
    }

    /// Verifies every server's certificate against `name` instead of the host in its address.
    pub fn server_name(mut self, name: impl Into<String>) -> Tls {
        self.server_name = Some(name.into());
        self
    }

    /// Trusts the file that `SSL_CERT_FILE` names, or else the system's CA certificates.
    pub(crate) fn system(env: &Env) -> Result<Tls, Error> {
        let named = std::env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty()).map(PathBuf::from);
        let installed = || SYSTEM_CA_FILES.iter().map(PathBuf::from).find(|path| env.disk.read(path).is_ok());
        let missing =
            "rediss:// needs CA certificates, and this system has none; set SSL_CERT_FILE or `Options::tls`";
        named.or_else(installed).map(Tls::trusting).ok_or_else(|| Error::Invalid(missing.to_owned()))
    }

    /// Loads the certificates and key.
    pub(crate) fn open(&self, env: &Env) -> Result<Secure, Error> {
        let wrong = |error| Error::Tls { addr: None, error };
        let material = self.files.read(&*env.disk).map_err(wrong)?;
        let dialer = Dialer::new(env.clock.clone(), &material, self.trust).map_err(wrong)?;
        Ok(Secure(Arc::new(Inner {
            tls: self.clone(),
            env: env.clone(),
            material: Mutex::new(material),
            dialer,
        })))
    }
}

/// A TLS connector built from a [`Tls`] configuration.
#[derive(Clone)]
pub(crate) struct Secure(Arc<Inner>);

struct Inner {
    tls: Tls,
    env: Env,
    material: Mutex<Material>,
    dialer: Dialer,
}

impl Secure {
    /// Performs the TLS handshake with `addr` (`host:port`).
    pub(crate) async fn connect(&self, stream: BoxStream, addr: &str) -> Result<BoxStream, weir_tls::Error> {
        self.renew();
        let dialed = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
        let host = self.0.tls.server_name.as_deref().unwrap_or(dialed);
        self.0.dialer.connect(stream, host).await
    }

    /// Reloads changed files. If they are invalid or partly written, the next connection tries again.
    fn renew(&self) {
        let (disk, files) = (&*self.0.env.disk, &self.0.tls.files);
        let mut material = self.0.material.lock();
        if files.changed(disk, &material)
            && let Ok(now) = files.read(disk)
            && self.0.dialer.renew(&now).is_ok()
        {
            *material = now;
        }
    }
}
