//! Where a destination is.

use crate::Error;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use std::fmt;
use std::path::PathBuf;

const URL_BYTES_MAX: usize = 1024;
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b'?').add(b'#').add(b'@');

/// A folder or a place in an S3 bucket. It never holds credentials, and displays as a URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// An absolute path.
    Folder(PathBuf),
    /// A bucket, and a prefix without slashes at its ends.
    S3 {
        /// The bucket's name.
        bucket: String,
        /// May be empty.
        prefix: String,
    },
}

impl Location {
    /// Parses a URL, or a path relative to the working directory.
    ///
    /// # Errors
    /// As [`Location::from_url`].
    pub fn parse(text: &str) -> Result<Location, Error> {
        if text.contains("://") || text.starts_with("s3:") {
            return Location::from_url(text);
        }
        let path = std::path::absolute(text).map_err(|error| refused(&format!("invalid folder: {error}")))?;
        Ok(Location::Folder(path.components().collect()))
    }

    /// Parses `file:///path` or `s3://bucket/prefix`.
    ///
    /// # Errors
    /// The URL is malformed or may contain a secret. The message does not repeat it.
    pub fn from_url(url: &str) -> Result<Location, Error> {
        if url.len() > URL_BYTES_MAX {
            return Err(refused(&format!("the URL is longer than {URL_BYTES_MAX} bytes")));
        }
        let decode = |text| {
            let text =
                percent_decode_str(text).decode_utf8().ok().filter(|text| !text.contains(char::is_control));
            text.map(String::from)
                .ok_or_else(|| refused("the URL contains control characters or invalid UTF-8"))
        };
        match url.split_once("://") {
            Some(("s3", rest)) if rest.contains(['@', '?', '#']) => Err(refused(
                "an s3:// URL cannot carry credentials or options: set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, \
                 AWS_REGION and AWS_ENDPOINT_URL in the environment",
            )),
            Some(("s3", rest)) => {
                let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
                let prefix = decode(prefix.trim_matches('/'))?;
                let legal = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
                if !bucket.starts_with(|c: char| c.is_ascii_alphanumeric())
                    || !bucket.chars().all(legal)
                    || object_store::path::Path::parse(&prefix).is_err()
                {
                    return Err(refused("invalid bucket or prefix: use s3://BUCKET/PREFIX"));
                }
                Ok(Location::S3 { bucket: bucket.to_owned(), prefix })
            }
            Some(("file", rest)) => match rest.strip_prefix("localhost").unwrap_or(rest) {
                path if path.starts_with('/') && !path.contains(['?', '#']) => {
                    Ok(Location::Folder(PathBuf::from(decode(path)?).components().collect()))
                }
                _ => Err(refused(
                    "a file:// URL needs an absolute path and nothing else, as in file:///mnt/backup",
                )),
            },
            _ => Err(refused("unsupported destination: use file:///PATH or s3://BUCKET/PREFIX")),
        }
    }
}

fn refused(why: &str) -> Error {
    Error::Refused(why.to_owned())
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Folder(path) => {
                write!(f, "file://{}", utf8_percent_encode(&path.to_string_lossy(), ESCAPED))
            }
            Location::S3 { bucket, prefix } if prefix.is_empty() => write!(f, "s3://{bucket}"),
            Location::S3 { bucket, prefix } => {
                write!(f, "s3://{bucket}/{}", utf8_percent_encode(prefix, ESCAPED))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_location_survives_its_url() {
        for (text, url) in [
            ("/a b/ü#1/", "file:///a%20b/%C3%BC%231"),
            ("file://localhost/mnt//x/", "file:///mnt/x"),
            ("s3://bucket/", "s3://bucket"),
            ("s3://bucket/a%40b/c/", "s3://bucket/a%40b/c"),
        ] {
            let location = Location::parse(text).unwrap();
            assert_eq!(location.to_string(), url);
            assert_eq!(Location::from_url(url), Ok(location));
        }
    }

    #[test]
    fn a_bad_url_is_refused_without_repeating_it() {
        for url in [
            "s3://key:hunter2@bucket/x",
            "s3://key:hunter2/more@bucket",
            "s3://key:hunter2",
            "s3://bucket?secret=hunter2",
            "s3://bucket/../hunter2",
            "s3:/hunter2",
            "https://hunter2",
            "file://hunter2/x",
            "file:///hunter2%0a",
            "",
        ] {
            assert!(!Location::parse(url).unwrap_err().to_string().contains("hunter2"), "{url}");
        }
    }
}
