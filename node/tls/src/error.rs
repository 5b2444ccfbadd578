use std::io;

use rustls::{AlertDescription, CertificateError};

/// Why a connection is not secured, or why files cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Error {
    /// The kind of failure.
    pub reason: Reason,
    text: String,
}

/// The kind of a TLS failure, for callers that must act on it. [`Error`] has the message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// A file is missing, unreadable, or holds something else than it should.
    Files,
    /// The other side does not speak TLS.
    NotTls,
    /// The other side's certificate has expired or is not valid yet.
    Expired,
    /// The other side's certificate is not signed by an authority that is trusted here.
    UntrustedCertificate,
    /// The other side's certificate is for another name.
    WrongName,
    /// The other side presented no certificate, but one is required.
    MissingCertificate,
    /// The other side refuses our certificate, or wants one.
    Refused,
    /// The other side closed, or was silent for too long.
    Broken,
    /// Anything else.
    Other,
}

impl Error {
    pub(crate) fn new(reason: Reason, text: impl Into<String>) -> Error {
        Error { reason, text: text.into() }
    }

    /// The other side speaks TLS and nothing else.
    pub fn wants_tls() -> Error {
        Error::new(Reason::NotTls, "the peer uses TLS, but this connection is plaintext")
    }

    /// What an error of a secured connection says about TLS; `None` if the connection below it broke.
    pub fn of_io(error: &io::Error) -> Option<Error> {
        let inner = error.get_ref()?;
        if let Some(error) = inner.downcast_ref::<Error>() {
            return Some(error.clone());
        }
        inner.downcast_ref::<rustls::Error>().map(Error::of_tls)
    }

    /// Like [`Error::of_io`], but for a handshake, where a broken connection is an error too.
    pub(crate) fn of_handshake(error: &io::Error) -> Error {
        Error::of_io(error).unwrap_or_else(|| match error.kind() {
            io::ErrorKind::UnexpectedEof => {
                Error::new(Reason::Broken, "the peer closed the connection during the TLS handshake")
            }
            _ => Error::new(Reason::Broken, format!("the TLS handshake was interrupted: {error}")),
        })
    }

    pub(crate) fn of_tls(error: &rustls::Error) -> Error {
        use rustls::Error as Tls;
        let (reason, text) = match error {
            Tls::InvalidMessage(_) => (Reason::NotTls, "the peer does not use TLS".to_owned()),
            Tls::InvalidCertificate(why) => return Error::of_certificate(why),
            Tls::NoCertificatesPresented => {
                (Reason::MissingCertificate, "the peer presented no certificate".to_owned())
            }
            Tls::AlertReceived(alert) => {
                (reason_of(*alert), format!("the peer rejected the TLS handshake: {}", told(*alert)))
            }
            Tls::PeerIncompatible(why) => {
                (Reason::Other, format!("the peer's TLS configuration is incompatible: {why:?}"))
            }
            other => (Reason::Other, format!("TLS failed: {other}")),
        };
        Error::new(reason, text)
    }

    fn of_certificate(why: &CertificateError) -> Error {
        use CertificateError as Bad;
        let (reason, text) = match why {
            Bad::Expired | Bad::ExpiredContext { .. } => (Reason::Expired, "has expired".to_owned()),
            Bad::NotValidYet | Bad::NotValidYetContext { .. } => {
                (Reason::Expired, "is not valid yet".to_owned())
            }
            Bad::UnknownIssuer => {
                (Reason::UntrustedCertificate, "is not signed by a trusted authority".to_owned())
            }
            Bad::NotValidForName | Bad::NotValidForNameContext { .. } => {
                (Reason::WrongName, format!("does not match the host name ({why})"))
            }
            other => (Reason::UntrustedCertificate, format!("was rejected: {other}")),
        };
        Error::new(reason, format!("the peer's certificate {text}"))
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

fn reason_of(alert: AlertDescription) -> Reason {
    use AlertDescription as Alert;
    match alert {
        Alert::BadCertificate
        | Alert::UnsupportedCertificate
        | Alert::CertificateRevoked
        | Alert::CertificateExpired
        | Alert::CertificateUnknown
        | Alert::CertificateRequired
        | Alert::NoCertificate
        | Alert::UnknownCA
        | Alert::AccessDenied
        // The other side sends this for an invalid certificate chain.
        | Alert::DecryptError => Reason::Refused,
        Alert::DecodeError | Alert::UnexpectedMessage => Reason::NotTls,
        _ => Reason::Other,
    }
}

fn told(alert: AlertDescription) -> String {
    use AlertDescription as Alert;
    match alert {
        Alert::CertificateRequired | Alert::NoCertificate => "it requires a client certificate".to_owned(),
        Alert::CertificateExpired => "our certificate has expired".to_owned(),
        Alert::UnknownCA => "it does not trust the authority that signed our certificate".to_owned(),
        other => format!("{other:?}"),
    }
}
