//! Builds the client of a bucket from the settings and the variables of Amazon's tools.
//!
//! Every text is checked first, because `object_store` panics at one that does not fit into a URL or a header.
use std::sync::Arc;
use std::time::Duration;

use object_store::RetryConfig;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key};
use quorate_archive::StoreError;
use quorate_tls::{ClientTls, TlsOptions};

use crate::http::Http;
use crate::settings::{error, given, is_plain, server_url};
use crate::{Settings, SettingsError, Usage};

/// Variables that are passed on.
#[rustfmt::skip]
const VARIABLES: [(&str, Key); 9] = [
    ("AWS_ACCESS_KEY_ID", Key::AccessKeyId),
    ("AWS_SECRET_ACCESS_KEY", Key::SecretAccessKey),
    ("AWS_SESSION_TOKEN", Key::Token),
    ("AWS_WEB_IDENTITY_TOKEN_FILE", Key::WebIdentityTokenFile),
    ("AWS_ROLE_ARN", Key::RoleArn),
    ("AWS_ROLE_SESSION_NAME", Key::RoleSessionName),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", Key::ContainerCredentialsRelativeUri),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", Key::ContainerCredentialsFullUri),
    ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", Key::ContainerAuthorizationTokenFile),
];
const NO_CREDENTIALS: &str = "there are no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or \
    --backup-instance-credentials to ask the metadata address of the cloud";
/// Largest number of repetitions of a request, and the time after which none begins. The writer has retries of its own.
const RETRIES_MAX: usize = 3;
const RETRY_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the client, or the error of all its calls if there are no credentials.
pub(super) fn build(
    settings: &Settings,
    bucket: &str,
    variable: &dyn Fn(&str) -> Option<String>,
    usage: Arc<Usage>,
) -> Result<Result<AmazonS3, StoreError>, SettingsError> {
    // A value from a file often ends with a line break.
    let variable = |name: &str| Some(variable(name)?.trim().to_owned()).filter(|v| !v.is_empty());
    let setting = |value: &str, names: &[&str]| {
        let given = Some(value.to_owned()).filter(|value| !value.is_empty());
        given.or_else(|| names.iter().find_map(|name| variable(name)))
    };
    let mut builder = AmazonS3Builder::new().with_bucket_name(bucket);
    for (name, key) in VARIABLES {
        if let Some(value) = variable(name) {
            if !name.ends_with("_FILE") && !value.chars().all(|c| c.is_ascii_graphic()) {
                return Err(error(format!("{name} has a space or a special character")));
            }
            builder = builder.with_config(key, value);
        }
    }
    if let Some(region) = setting(&settings.region, &["AWS_REGION", "AWS_DEFAULT_REGION"]) {
        if !is_plain(&region) {
            return Err(error(format!("{region:?} is no region")));
        }
        builder = builder.with_region(region);
    }
    let endpoint = setting(
        &settings.endpoint,
        &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"],
    );
    if let Some(endpoint) = endpoint {
        if endpoint.contains('@') {
            return Err(error("--backup-endpoint must not have credentials"));
        }
        builder = builder.with_endpoint(server_url(&endpoint, "--backup-endpoint")?.to_string());
    }
    let proxy = setting(&settings.proxy, &[]).map(|proxy| server_url(&proxy, "--backup-proxy"));
    let proxy = proxy.transpose()?;
    if proxy
        .as_ref()
        .is_some_and(|url| url.scheme_str() != Some("http"))
    {
        return Err(error("--backup-proxy must begin with http://"));
    }
    let mut tls = TlsOptions::default();
    let ca_file = given(&settings.ca_file).map(Into::into);
    tls.trusted_ca_file = ca_file.or_else(|| variable("AWS_CA_BUNDLE").map(Into::into));
    let tls = ClientTls::new(&tls, &[]).map_err(|e| error(format!("--backup-ca-file: {e}")))?;
    let has = |names: [&str; 2]| names.iter().all(|name| variable(name).is_some());
    if !has(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"])
        && !has(["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"])
        && !settings.instance_credentials
    {
        return Ok(Err(StoreError::Failed(NO_CREDENTIALS.to_owned())));
    }
    let retry = RetryConfig {
        max_retries: RETRIES_MAX,
        retry_timeout: RETRY_TIMEOUT,
        ..RetryConfig::default()
    };
    let builder = builder.with_http_connector(Http::new(tls, proxy, usage));
    let client = builder.with_retry(retry).build();
    client.map(Ok).map_err(|e| error(e.to_string()))
}
