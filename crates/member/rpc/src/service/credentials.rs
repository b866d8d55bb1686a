//! Credentials of a call, and the user that they name.
use quorate_auth::{AuthReader, Error, Identity, token_fingerprint};
use quorate_frontend::Call;
use quorate_frontend::call::ClientCertificate;

use super::context::Context;

/// Returns a call from the same connection whose credentials never expire, for a user whose proof was checked before. Each
/// request with them is checked against the permissions that the user has at that time.
pub(super) fn as_verified_user(call: &Call, name: &str) -> Call {
    let mut call = call.anonymous();
    call.verified_user = Some(name.into());
    call
}

/// Returns the name under which a call is logged: the user of its token, or an empty name if the token is invalid.
/// Without a token or with auth disabled, it is the common name of the call's certificate, if any.
pub(super) fn name_of_caller(auth: &AuthReader, now_ms: u64, call: &Call) -> String {
    match &call.metadata.token {
        Some(token) if auth.is_enabled() => {
            let identity = auth.identity_of_token(Some(token), now_ms);
            identity
                .map(|identity| identity.username)
                .unwrap_or_default()
        }
        _ => call.common_name().unwrap_or_default().to_owned(),
    }
}

/// Returns the user that a call has proved to be, or an empty name. Unlike [`identify`], it logs nothing.
///
/// The certificate of a JSON gateway proves nothing, because the gateway forwards the calls of others.
pub(super) fn verified_user(context: &Context, call: &Call) -> String {
    let is_user = |certificate: &ClientCertificate| !certificate.is_of_gateway;
    let has_proof = call.metadata.token.is_some() || context.certificate(call).is_some_and(is_user);
    if has_proof && context.auth().is_enabled() {
        name_of_caller(context.auth(), context.now_ms(), call)
    } else {
        String::new()
    }
}

/// Returns the identity of the caller. A user that was set by `as_verified_user` comes first. Otherwise a token takes
/// precedence over the certificate, even an invalid token. `certificate` is that of the call, or `None` without
/// `client-cert-auth`.
///
/// Source: etcd v3.7.1 server/etcdserver/v3_server.go `AuthInfoFromCtx`.
pub(super) fn identify(
    auth: &AuthReader,
    now_ms: u64,
    call: &Call,
    certificate: Option<&ClientCertificate>,
) -> Result<Identity, Error> {
    if let Some(name) = &call.verified_user {
        return Ok(auth.identity_of_common_name(name));
    }
    match (&call.metadata.token, certificate) {
        (Some(token), _) => auth
            .identity_of_token(Some(token), now_ms)
            .inspect_err(|error| log_invalid_token(token, error)),
        (None, Some(certificate)) => Ok(identity_of_certificate(auth, certificate)),
        (None, None) => Ok(Identity::NONE),
    }
}

/// Returns the user with the common name of a certificate, or no user if a JSON gateway has forwarded the call.
///
/// Source: etcd v3.7.1 server/auth/store.go `AuthInfoFromTLS`, also for the texts of the log.
fn identity_of_certificate(auth: &AuthReader, certificate: &ClientCertificate) -> Identity {
    let name = &*certificate.common_name;
    let identity = auth.identity_of_common_name(name);
    let revision = identity.revision;
    if certificate.is_of_gateway {
        tracing::warn!(
            "common-name" = name,
            "user-name" = name,
            revision,
            "ignoring common name in gRPC-gateway proxy request"
        );
        return Identity::NONE;
    }
    tracing::debug!(
        "common-name" = name,
        "user-name" = name,
        revision,
        "found command name"
    );
    identity
}

/// Logs a rejected token by its fingerprint, after the reason if it is a JWT token.
fn log_invalid_token(token: &str, error: &Error) {
    match error {
        Error::InvalidJwt { message, reason } if reason.is_empty() => tracing::warn!("{message}"),
        Error::InvalidJwt { message, reason } => tracing::warn!(error = %reason, "{message}"),
        _ => {}
    }
    tracing::warn!(
        "token-fingerprint" = %token_fingerprint(token),
        "invalid auth token"
    );
}
