//! Finds the way to a bucket and the source of credentials in the settings and the variables of Amazon's tools.
//!
//! Every text is checked first, because `object_store` panics at one that does not fit into a URL or a header.
use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredentialProvider};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientOptions, RetryConfig};
use quorate_archive::StoreError;
use quorate_tls::{ClientTls, TlsOptions};
use url::Url;

use super::{address, response};
use crate::http::{Http, read_document};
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
const NO_CREDENTIALS: &str = "no credentials found; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or use --backup-instance-credentials on a cloud instance";
const DEFAULT_REGION: &str = "us-east-1";

/// Everything that a request to a bucket needs.
pub(super) struct Access {
    pub(super) http: Http,
    pub(super) bucket_url: Url,
    pub(super) region: String,
    /// Empty if the bucket decides on the server's encryption.
    pub(super) kms_key: String,
    pub(super) credentials: AwsCredentialProvider,
}

/// The environment. An empty variable is not set.
struct Variables<'a>(&'a dyn Fn(&str) -> Option<String>);

/// The client with which `object_store` asks for credentials. The last source of its errors is a `Failure`.
#[derive(Clone, Debug)]
struct CredentialClient {
    http: Http,
    silence: Duration,
}

/// Builds the access to a bucket from the settings and the environment. Credentials come from static keys, or else a
/// web identity, or else the instance if the settings allow that. `silence` is the timeout for dialing, and for a
/// source of credentials to respond.
///
/// The outer error is an invalid setting. The inner one means that there are no credentials, and is returned by every later call.
pub(super) fn read(
    settings: &Settings,
    bucket: &str,
    variable: &dyn Fn(&str) -> Option<String>,
    silence: Duration,
    usage: &Arc<Usage>,
) -> Result<Result<Access, StoreError>, SettingsError> {
    let variables = Variables(variable);
    let region = variables.or(&settings.region, &["AWS_REGION", "AWS_DEFAULT_REGION"]);
    let region = region.unwrap_or_else(|| DEFAULT_REGION.to_owned());
    if !is_plain(&region) {
        return Err(error(format!("{region:?} is not a valid region")));
    }
    check_printable("--backup-kms-key", &settings.kms_key)?;
    let endpoint = variables.or(
        &settings.endpoint,
        &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"],
    );
    let endpoint = endpoint_url(endpoint, "--backup-endpoint")?;
    let bucket_url =
        address::bucket_url(endpoint.as_ref(), &region, bucket, settings.virtual_hosted)?;
    let proxy = proxy_url(&settings.proxy)?;
    let mut tls = TlsOptions::default();
    let ca_file = given(&settings.ca_file).map(Into::into);
    tls.trusted_ca_file = ca_file.or_else(|| variables.get("AWS_CA_BUNDLE").map(Into::into));
    let tls = ClientTls::new(&tls, &[]).map_err(|e| error(format!("--backup-ca-file: {e}")))?;
    let http = Http::new(tls.clone(), proxy, silence, Arc::clone(usage));

    let builder = variables.builder()?.with_bucket_name(bucket);
    let are_set = |names: [&str; 2]| names.iter().all(|name| variables.get(name).is_some());
    let (builder, credentials_http) = if are_set(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]) {
        (builder, http.clone())
    } else if are_set(["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"]) {
        let sts = variables.sts_url(endpoint.as_ref(), &region)?;
        (builder.with_config(Key::StsEndpoint, sts), http.clone())
    } else if settings.instance_credentials {
        // Instance credentials come from this machine, whatever its address is, so they bypass the proxy.
        (builder, Http::new(tls, None, silence, Arc::clone(usage)))
    } else {
        return Ok(Err(StoreError::Failed(NO_CREDENTIALS.to_owned())));
    };
    // `object_store` must not retry, because our client retries the whole request that needs the credentials.
    let retry = RetryConfig {
        max_retries: 0,
        ..RetryConfig::default()
    };
    let builder = builder.with_http_connector(CredentialClient {
        http: credentials_http,
        silence,
    });
    // This store is built only for its credential provider.
    let store = builder.with_retry(retry).build();
    let store = store.map_err(|e| error(e.to_string()))?;
    Ok(Ok(Access {
        http,
        bucket_url,
        region,
        kms_key: settings.kms_key.clone(),
        credentials: Arc::clone(store.credentials()),
    }))
}

impl Variables<'_> {
    fn get(&self, name: &str) -> Option<String> {
        // A value from a file often ends with a line break.
        Some(self.0(name)?.trim().to_owned()).filter(|value| !value.is_empty())
    }

    /// Returns `setting` unless it is empty, or else the first of the variables that is set.
    fn or(&self, setting: &str, names: &[&str]) -> Option<String> {
        let given = Some(setting.to_owned()).filter(|value| !value.is_empty());
        given.or_else(|| names.iter().find_map(|name| self.get(name)))
    }

    /// Returns a builder with the values of [`VARIABLES`]. All but file names must be printable.
    fn builder(&self) -> Result<AmazonS3Builder, SettingsError> {
        let mut builder = AmazonS3Builder::new();
        for (name, key) in VARIABLES {
            if let Some(value) = self.get(name) {
                if !name.ends_with("_FILE") {
                    check_printable(name, &value)?;
                }
                builder = builder.with_config(key, value);
            }
        }
        Ok(builder)
    }

    fn sts_url(&self, endpoint: Option<&Url>, region: &str) -> Result<Url, SettingsError> {
        let url = |name| endpoint_url(self.get(name), name);
        match url("AWS_ENDPOINT_URL_STS")? {
            Some(url) => Ok(url),
            None => address::sts_url([url("AWS_ENDPOINT_URL")?.as_ref(), endpoint], region),
        }
    }
}

impl HttpConnector for CredentialClient {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for CredentialClient {
    /// Sends a request for credentials, and reads the whole response. An error status becomes a `Failure`.
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let failed = |failure| HttpError::new(HttpErrorKind::Unknown, failure);
        let response = self
            .http
            .send(request, self.silence)
            .await
            .map_err(failed)?;
        let response = read_document(response, self.silence)
            .await
            .map_err(failed)?;
        if !response.status().is_success() {
            return Err(failed(response::refusal(&response)));
        }
        Ok(response.map(Into::into))
    }
}

pub(super) fn is_printable(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_graphic())
}

fn check_printable(name: &str, value: &str) -> Result<(), SettingsError> {
    let checked = is_printable(value).then_some(());
    checked.ok_or_else(|| error(format!("{name} contains a space or a special character")))
}

/// Parses the URL of an endpoint, if one is given. `what` names its flag or variable in errors.
fn endpoint_url(text: Option<String>, what: &str) -> Result<Option<Url>, SettingsError> {
    let Some(text) = text else {
        return Ok(None);
    };
    if text.contains('@') {
        return Err(error(format!("{what} must not contain credentials")));
    }
    // This call only validates the text.
    server_url(&text, what)?;
    let url = Url::parse(&text).map_err(|e| error(format!("{what}: {e}")))?;
    Ok(Some(url))
}

/// Parses `--backup-proxy`. An empty text means no proxy.
fn proxy_url(text: &str) -> Result<Option<Uri>, SettingsError> {
    if text.is_empty() {
        return Ok(None);
    }
    let url = server_url(text, "--backup-proxy")?;
    if url.scheme_str() != Some("http") {
        return Err(error("--backup-proxy must begin with http://"));
    }
    Ok(Some(url))
}
