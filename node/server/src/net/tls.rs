//! This node's TLS certificates and keys, and their reloading.
//!
//! The files are checked for changes every two seconds, and on SIGHUP or CONFIG SET. If the new files cannot be used,
//! the error is logged once and the previous certificates stay in use.

use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use weir_cluster::Error;
use weir_config::{Config, TlsAuthClients};
use weir_env::time::sleep;
use weir_env::{Env, Listener};
use weir_tls::{ClientAuth, Dialer, Files, Material, PeerNet, Server, Trust};

/// How often the files are checked for changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The TLS configuration of the client ports and the peer connections.
pub struct Tls {
    env: Env,
    current: Mutex<Current>,
    clients: Option<Server>,
    peers: Option<PeerNet>,
    /// The name that peers expect in the certificate, if they use TLS.
    peer_host: Option<String>,
}

struct Current {
    files: Files,
    material: Material,
    /// The last error in the files, which is kept so that it is logged only once.
    last_error: Option<weir_tls::Error>,
}

impl Tls {
    /// Reads the certificate files. Returns `None` if `config` uses no TLS.
    ///
    /// # Errors
    /// The files are missing or invalid.
    pub fn open(env: &Env, config: &Config) -> Result<Option<Arc<Tls>>, Error> {
        let for_clients = config.tls_port != 0 || config.plain_port_tls;
        if !for_clients && !config.tls_cluster {
            return Ok(None);
        }
        let files = Files {
            cert: config.tls_cert_file.clone(),
            key: config.tls_key_file.clone(),
            ca: config.tls_ca_cert_file.clone(),
        };
        let refused = |e: weir_tls::Error| Error::Refused(format!("TLS: {e}"));
        let material = files.read(&*env.disk).map_err(refused)?;
        let auth = match config.tls_auth_clients {
            TlsAuthClients::No => ClientAuth::No,
            TlsAuthClients::Optional => ClientAuth::Optional,
            TlsAuthClients::Yes => ClientAuth::Yes,
        };
        let clients = match for_clients {
            false => None,
            true => Some(Server::new(env.clock.clone(), &material, auth, Vec::new()).map_err(refused)?),
        };
        // The peer handshake checks the caller's name, because members change.
        let peers = match config.tls_cluster {
            false => None,
            true => {
                Some(PeerNet::for_any_host(env.net.clone(), env.clock.clone(), &material).map_err(refused)?)
            }
        };
        // `cluster` is absent on a node that joined, and may be outdated on one that moved.
        let hosts = config.me().map(|me| me.host.clone()).into_iter().chain([config.advertise.clone()]);
        let peer_host = hosts
            .filter(|host| config.tls_cluster && !host.is_empty())
            .min_by_key(|host| material.check_trusted_for(host, &*env.clock).is_err());
        let current = Mutex::new(Current { files, material, last_error: None });
        let tls = Tls { env: env.clone(), current, clients, peers, peer_host };
        tls.report_defect(&mut tls.current.lock());
        Ok(Some(Arc::new(tls)))
    }

    /// The TLS server for client connections, if a client port uses TLS.
    pub fn clients(&self) -> Option<&Server> {
        self.clients.as_ref()
    }

    /// Dials the TLS client port of another node. `None` if no authority is configured.
    pub fn dialer(&self) -> Option<Dialer> {
        Dialer::new(self.env.clock.clone(), &self.current.lock().material, Trust::Checked).ok()
    }

    /// The environment for connections to other nodes. Its network adds TLS if `tls-cluster` is on.
    pub fn peer_env(&self) -> Env {
        match &self.peers {
            Some(net) => Env { net: Arc::new(net.clone()), ..self.env.clone() },
            None => self.env.clone(),
        }
    }

    /// Adds TLS to the peer listener if `tls-cluster` is on.
    pub(crate) fn peer_listener(&self, listener: Box<dyn Listener>) -> Box<dyn Listener> {
        match &self.peers {
            Some(net) => net.listener(listener),
            None => listener,
        }
    }

    /// Reloads the files if they have changed, and returns whether they had.
    ///
    /// # Errors
    /// The new files cannot be used. The previous certificates stay in use.
    pub fn reload(&self) -> Result<bool, weir_tls::Error> {
        let mut current = self.current.lock();
        if !current.files.changed(&*self.env.disk, &current.material) {
            self.report_defect(&mut current);
            return Ok(false);
        }
        let files = current.files.clone();
        match self.take(&files, &current.material) {
            Ok(material) => {
                *current = Current { files, material, last_error: None };
                tracing::info!("reloaded TLS certificates");
                Ok(true)
            }
            Err(error) => {
                if current.last_error.as_ref() != Some(&error) {
                    tracing::warn!(%error, "cannot reload TLS certificates; keeping the previous ones");
                }
                current.last_error = Some(error.clone());
                Err(error)
            }
        }
    }

    /// Switches to other files, for CONFIG SET.
    ///
    /// # Errors
    /// The new files cannot be used. The previous ones stay in use.
    pub fn set_files(&self, change: impl FnOnce(&mut Files)) -> Result<(), weir_tls::Error> {
        let mut current = self.current.lock();
        let mut files = current.files.clone();
        change(&mut files);
        let material = self.take(&files, &current.material)?;
        *current = Current { files, material, last_error: None };
        tracing::info!("reloaded TLS certificates");
        Ok(())
    }

    /// The files in use.
    pub fn files(&self) -> Files {
        self.current.lock().files.clone()
    }

    /// The certificates in use.
    pub(crate) fn certificates(&self) -> weir_tls::Certificates {
        self.current.lock().material.certificates()
    }

    /// The results of the checks that clients and peers will make.
    fn checks(&self, material: &Material) -> [Result<(), weir_tls::Error>; 2] {
        let clock = &*self.env.clock;
        let trusted = self.peer_host.as_ref().map_or(Ok(()), |host| material.check_trusted_for(host, clock));
        [material.check_dates(clock), trusted]
    }

    /// Warns once when the certificate in use fails a check, for example because it has just expired.
    fn report_defect(&self, current: &mut Current) {
        let defect = self.checks(&current.material).into_iter().find_map(Result::err);
        if let Some(error) = &defect
            && defect != current.last_error
        {
            tracing::warn!(%error, file = ?current.files.cert, "TLS handshakes are likely to fail");
        }
        current.last_error = defect;
    }

    /// Switches to `files`, unless they fail a check that the material in use passes.
    fn take(&self, files: &Files, in_use: &Material) -> Result<Material, weir_tls::Error> {
        let material = files.read(&*self.env.disk)?;
        for (old, new) in self.checks(in_use).into_iter().zip(self.checks(&material)) {
            if old.is_ok() {
                new?;
            }
        }
        if let Some(clients) = &self.clients {
            clients.renew(&material)?;
        }
        if let Some(peers) = &self.peers {
            peers.renew(&material)?;
        }
        Ok(material)
    }

    /// Reloads the files whenever they change, until the future is dropped.
    pub async fn watch(self: Arc<Self>) {
        loop {
            sleep(CHECK_INTERVAL).await;
            let tls = self.clone();
            // `reload` reports its own errors.
            let _ = self.env.spawn.compute("certificates", move || tls.reload()).await;
        }
    }
}
