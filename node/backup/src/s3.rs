//! Configures the S3 client from environment variables.

pub(crate) mod transient;

use crate::Error;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};
use object_store::{Certificate, ClientOptions, RetryConfig};
use std::collections::BTreeMap;
use weir_env::Env;

/// The AWS SDKs use the instance metadata service unless this is `true`. Weir uses it only if this is `false`.
const METADATA_DISABLED: &str = "AWS_EC2_METADATA_DISABLED";
const CA_BUNDLE: &str = "AWS_CA_BUNDLE";
/// `none` omits the checksum header, for stores that refuse it.
const CHECKSUM: &str = "AWS_CHECKSUM_ALGORITHM";

/// The `AWS_*` variables of this process that are not empty.
pub(crate) fn variables() -> BTreeMap<String, String> {
    let all = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    all.filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty()).collect()
}

/// The variables for uploads without a checksum, unless the user has chosen an algorithm.
pub(crate) fn without_default_checksum(
    variables: &BTreeMap<String, String>,
) -> Option<BTreeMap<String, String>> {
    let mut variables = variables.clone();
    variables.insert(CHECKSUM.to_owned(), "none".to_owned()).is_none().then_some(variables)
}

/// The variables for a client that deletes each object with a request of its own.
pub(crate) fn without_bulk_delete(variables: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut variables = variables.clone();
    variables.insert("AWS_DISABLE_BULK_DELETE".to_owned(), "true".to_owned());
    variables
}

/// The values that must not appear in errors. S3 repeats the key ID and the session token in some replies.
pub(crate) fn secrets(variables: &BTreeMap<String, String>) -> Vec<String> {
    let secret = |name: &str| name.contains("KEY") && !name.ends_with("_ENABLED") || name.ends_with("TOKEN");
    variables.iter().filter(|(name, _)| secret(name)).map(|(_, value)| value.clone()).collect()
}

/// The text of an element of an S3 error document.
pub(crate) fn element<'a>(document: &'a str, tag: &str) -> Option<&'a str> {
    Some(document.split_once(&format!("<{tag}>"))?.1.split_once('<')?.0)
}

/// The certificates to trust in addition to the system's.
fn authorities(env: &Env, variables: &BTreeMap<String, String>) -> Result<Vec<Certificate>, Error> {
    let Some(file) = variables.get(CA_BUNDLE) else { return Ok(Vec::new()) };
    let refused =
        |why: String| Error::Refused(format!("{CA_BUNDLE} must name a file of PEM certificates: {why}"));
    let pem = env
        .disk
        .read(std::path::Path::new(file))
        .map_err(|error| refused(format!("cannot read {file}: {error}")))?;
    let certificates = Certificate::from_pem_bundle(&pem).ok().filter(|found| !found.is_empty());
    certificates.ok_or_else(|| refused(format!("{file} is not one")))
}

/// Builds a client without timeouts and retries, which the store adds. Sends nothing.
pub(crate) fn client(
    env: &Env,
    bucket: &str,
    variables: &BTreeMap<String, String>,
) -> Result<AmazonS3, Error> {
    let options = ClientOptions::new().with_timeout_disabled();
    let options =
        authorities(env, variables)?.into_iter().fold(options, ClientOptions::with_root_certificate);
    let mut builder =
        AmazonS3Builder::new().with_client_options(options).with_http_connector(transient::Connector);
    builder = match variables.get(CHECKSUM) {
        // Buckets with Object Lock refuse uploads without a checksum.
        None => builder.with_checksum_algorithm(Checksum::SHA256),
        Some(algorithm) if algorithm.eq_ignore_ascii_case("none") => builder,
        Some(algorithm) => builder.with_config(Key::Checksum, algorithm),
    };
    for (name, value) in variables.iter().filter(|(name, _)| *name != CHECKSUM) {
        if let Ok(key) = name.to_ascii_lowercase().parse() {
            builder = builder.with_config(key, value);
        }
    }
    let has = |key| builder.get_config_value(&key).is_some();
    let has_credentials = has(Key::AccessKeyId) && has(Key::SecretAccessKey)
        || has(Key::WebIdentityTokenFile) && has(Key::RoleArn)
        || has(Key::ContainerCredentialsRelativeUri)
        || has(Key::ContainerCredentialsFullUri) && has(Key::ContainerAuthorizationTokenFile);
    if !has_credentials
        && !variables.get(METADATA_DISABLED).is_some_and(|value| value.eq_ignore_ascii_case("false"))
    {
        return Err(Error::Refused(format!(
            "no S3 credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or {METADATA_DISABLED}=false to use \
             the role of this EC2 instance"
        )));
    }
    let endpoint =
        builder.get_config_value(&Key::S3Endpoint).or_else(|| builder.get_config_value(&Key::Endpoint));
    if let Some(endpoint) = endpoint {
        let url = reqwest::Url::parse(&endpoint).ok().filter(|_| !endpoint.contains(['@', '?', '#', ' ']));
        match url.as_ref().map(reqwest::Url::scheme) {
            Some("https") => {}
            Some("http") => builder = builder.with_allow_http(true),
            _ => {
                let why =
                    "AWS_ENDPOINT_URL must look like https://HOST or http://HOST:PORT, without credentials";
                return Err(Error::Refused(why.to_owned()));
            }
        }
    }
    // The client panics on a value that cannot be sent in a header or a host name.
    for (key, name) in [
        (Key::AccessKeyId, "AWS_ACCESS_KEY_ID"),
        (Key::Token, "AWS_SESSION_TOKEN"),
        (Key::Region, "AWS_REGION"),
    ] {
        if builder.get_config_value(&key).is_some_and(|value| !value.chars().all(|c| c.is_ascii_graphic())) {
            return Err(Error::Refused(format!(
                "{name} contains a space, a line break or a non-ASCII character"
            )));
        }
    }
    // Fails only if a provider is already installed.
    #[expect(deprecated, reason = "the provider of weir-tls")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let retry = RetryConfig { max_retries: 0, ..RetryConfig::default() };
    let client = builder.with_bucket_name(bucket).with_retry(retry).build();
    client.map_err(|error| {
        Error::Refused(format!("cannot set up the S3 client: {error}; check the AWS_* variables"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(variables: &[(&str, &str)]) -> String {
        let variables = variables.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        client(&Env::system(), "bucket", &variables).map(drop).unwrap_err().to_string()
    }

    #[tokio::test]
    async fn no_client_is_built_from_missing_or_malformed_settings() {
        let (id, secret) = (("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret"));
        for variables in [&[][..], &[id], &[(METADATA_DISABLED, "true")], &[("AWS_ROLE_ARN", "role")]] {
            assert!(refusal(variables).starts_with("no S3 credentials"), "{variables:?}");
        }
        for endpoint in ["localhost:9000", "http://user:password@localhost"] {
            assert!(
                refusal(&[id, secret, ("AWS_ENDPOINT_URL", endpoint)]).starts_with("AWS_ENDPOINT_URL must")
            );
        }
        assert!(refusal(&[("AWS_ACCESS_KEY_ID", "id\n"), secret]).contains("line break"));
        for (file, why) in [("missing.pem", "cannot read missing.pem"), ("Cargo.toml", "is not one")] {
            assert!(refusal(&[id, secret, (CA_BUNDLE, file)]).contains(why), "{file}");
        }
    }
}
