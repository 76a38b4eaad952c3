//! Builds a client from a store's address. Credentials come only from the configured file, never from the environment
//! or a metadata service.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use object_store::{
    ClientOptions, ObjectStore, RetryConfig,
    aws::{AmazonS3Builder, Checksum},
    prefix::PrefixStore,
};
use serde::{Deserialize, Serialize};
use vt_proto::text::options;

use crate::{
    error::{Result, StoreError},
    key::read_small,
};

/// The request timeout. It allows for one object of 16 MiB on a slow connection.
pub(crate) const REQUEST_TIME_MAX: Duration = Duration::from_secs(120);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreConfig {
    /// `/folder`, `file:///folder` or `s3://bucket/prefix?endpoint=https://host:port&region=name`.
    pub url: String,
    pub credentials_file: Option<PathBuf>,
    /// The file with the encryption key, or `None` if the store is not encrypted.
    pub key_file: Option<PathBuf>,
}

pub(crate) enum Location {
    Folder(PathBuf),
    S3(Bucket),
}

#[derive(Default)]
pub(crate) struct Bucket {
    name: String,
    prefix: String,
    endpoint: Option<String>,
    region: Option<String>,
}

#[derive(PartialEq, Eq)]
pub(crate) struct Credentials {
    id: String,
    secret: String,
    token: Option<String>,
}

/// Validates a store's URL without contacting the store.
pub fn check_url(url: &str) -> Result<()> {
    Location::parse(url).map(drop)
}

/// Whether `name` is valid as one path component of an object's name.
pub(crate) fn is_plain(name: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=200).contains(&name.len()) && !name.starts_with('.') && name.bytes().all(allowed)
}

fn is_endpoint(text: &str) -> bool {
    url::Url::parse(text).is_ok_and(|url| ["http", "https"].contains(&url.scheme()))
        && text.contains("://")
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b":/.-_[]".contains(&byte))
}

impl Location {
    pub fn parse(url: &str) -> Result<Self> {
        // The error does not quote the URL, which may contain a secret.
        let refuse = |advice: &str| {
            StoreError::Config(format!("the store's address is not valid: {advice}"))
        };
        let path = url.strip_prefix("file://").unwrap_or(url);
        if path.starts_with('/') && !path.contains(char::is_control) {
            return Ok(Self::Folder(path.into()));
        }
        let rest = url
            .strip_prefix("s3://")
            .ok_or_else(|| refuse("write an absolute path, or s3://BUCKET/PREFIX"))?;
        let (place, options) = rest.split_once('?').unwrap_or((rest, ""));
        let place = place.trim_end_matches('/');
        if !place.split('/').all(is_plain) {
            return Err(refuse(
                "use letters, digits, '.', '_' and '-' in bucket and prefix, and put credentials in the credentials file",
            ));
        }
        let (name, prefix) = place.split_once('/').unwrap_or((place, ""));
        let mut bucket = Bucket {
            name: name.into(),
            prefix: prefix.into(),
            ..Bucket::default()
        };
        for option in options.split('&').filter(|option| !option.is_empty()) {
            match option.split_once('=') {
                Some(("endpoint", value)) if is_endpoint(value) => {
                    bucket.endpoint = Some(value.into())
                }
                Some(("region", value)) if is_plain(value) => bucket.region = Some(value.into()),
                _ => {
                    return Err(refuse(
                        "the supported options are endpoint=http[s]://HOST[:PORT] and region=NAME",
                    ));
                }
            }
        }
        Ok(Self::S3(bucket))
    }
}

impl Credentials {
    /// Whether `text` contains the secret key or the session token.
    pub fn appear_in(&self, text: &str) -> bool {
        text.contains(&self.secret) || self.token.as_ref().is_some_and(|it| text.contains(it))
    }

    pub fn read(path: Option<&Path>) -> Result<Self> {
        let path = path.ok_or_else(|| StoreError::Config(
            "an S3 store needs a credentials file with aws_access_key_id and aws_secret_access_key".into()))?;
        let refuse = |reason: String| {
            StoreError::Config(format!("the credentials file {}: {reason}", path.display()))
        };
        let text = read_small(path).map_err(|error| refuse(error.to_string()))?;
        let value = |wanted: &str| {
            let named = options(&text).filter(|(_, key, _)| key.eq_ignore_ascii_case(wanted));
            let values: Vec<_> = named.map(|(_, _, value)| value).collect();
            match values[..] {
                [value]
                    if !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_graphic()) =>
                {
                    Ok(value.to_owned())
                }
                _ => Err(refuse(format!("write exactly one line `{wanted} = ...`"))),
            }
        };
        Ok(Self {
            id: value("aws_access_key_id")?,
            secret: value("aws_secret_access_key")?,
            token: value("aws_session_token").ok(),
        })
    }
}

impl Bucket {
    pub fn client(&self, credentials: &Credentials) -> object_store::Result<Arc<dyn ObjectStore>> {
        let plain = self
            .endpoint
            .as_ref()
            .is_some_and(|endpoint| endpoint.starts_with("http://"));
        let options = ClientOptions::new()
            .with_allow_http(plain)
            .with_no_system_certificates(plain)
            .with_timeout(REQUEST_TIME_MAX);
        let retry = RetryConfig {
            max_retries: 4,
            retry_timeout: Duration::from_secs(15),
            ..RetryConfig::default()
        };
        // Without both parts of the key the library would ask the instance's metadata service.
        let mut builder = AmazonS3Builder::new()
            .with_access_key_id(&credentials.id)
            .with_secret_access_key(&credentials.secret)
            .with_bucket_name(&self.name)
            // A bucket with Object Lock refuses a PUT without a checksum. The request's signature needs SHA-256 anyway.
            .with_checksum_algorithm(Checksum::SHA256)
            // Some stores lack DeleteObjects, and objects are deleted singly anyway.
            .with_disable_bulk_delete(true)
            .with_client_options(options)
            .with_retry(retry);
        if let Some(token) = &credentials.token {
            builder = builder.with_token(token);
        }
        if let Some(endpoint) = &self.endpoint {
            builder = builder.with_endpoint(endpoint);
        }
        if let Some(region) = &self.region {
            builder = builder.with_region(region);
        }
        Ok(Arc::new(PrefixStore::new(
            builder.build()?,
            self.prefix.as_str(),
        )))
    }
}
