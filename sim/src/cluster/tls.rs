//! The certificate of nodes that have a TLS port. No client uses that port, because a handshake needs real random numbers.

use std::{io, path::Path};

use weir_env::Disk;

/// The settings of such a node.
pub(crate) const SETTINGS: [(&str, &str); 4] = [
    ("tls-port", "7443"),
    ("tls-cert-file", CERTIFICATE_PATH),
    ("tls-key-file", KEY_PATH),
    ("tls-auth-clients", "no"),
];

const CERTIFICATE_PATH: &str = "/tls/certificate.pem";
const KEY_PATH: &str = "/tls/key.pem";

/// Self-signed with the Ed25519 key that consists of zeros, and valid until 2099.
const CERTIFICATE: &str = "\
-----BEGIN CERTIFICATE-----
MIHWMIGJoAMCAQICAQEwBQYDK2VwMBQxEjAQBgNVBAMMCXNpbXVsYXRlZDAgFw0w
MDAxMDEwMDAwMDBaGA8yMDk5MDEwMTAwMDAwMFowFDESMBAGA1UEAwwJc2ltdWxh
dGVkMCowBQYDK2VwAyEAO2onvM62pC1io6jQKm8Nc2UyFXcd4kOmOsBIoYtZ2ikw
BQYDK2VwA0EApNVOXuRWtPE2Qenk/LXXN45j9je4w+HxG0kvcabSSr6g1SdPCXab
XYO8N4qihSM1LDrDl9CPUpOxJpcVK2l7AA==
-----END CERTIFICATE-----
";

pub(super) fn install(disk: &dyn Disk) -> io::Result<()> {
    // The PKCS #8 header of an Ed25519 key, and 32 zero bytes.
    let key = format!("MC4CAQAwBQYDK2VwBCIEI{}", "A".repeat(43));
    let key = format!("-----BEGIN {0}-----\n{key}\n-----END {0}-----\n", "PRIVATE KEY");
    disk.create_dir_durable(Path::new("/tls"))?;
    disk.write_atomic(Path::new(CERTIFICATE_PATH), CERTIFICATE.as_bytes())?;
    disk.write_atomic(Path::new(KEY_PATH), key.as_bytes())
}
