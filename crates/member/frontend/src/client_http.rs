//! HTTP requests on the client listeners: access rules, and the choice between the gateway and the other endpoints.
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use hyper::header::{HOST, HeaderValue, ORIGIN, USER_AGENT};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Response, StatusCode};
#[cfg(feature = "member")]
use quorate_auth::AuthReader;
use quorate_go_std::browser;
use tokio::sync::watch;

use crate::call::ClientCertificate;
use crate::connection_info::ConnectionInfo;
use crate::gateway::{self, ClientConnection, Gateway, HttpBody, RequestBody};
use crate::http_route::RouteRequest;
use crate::metadata::Metadata;
use crate::redirect::{redirect, redirect_to};
use crate::service_api::{HttpRequest, HttpResponse, Service};
use crate::thread_state::ThreadState;
use crate::{http1, web_pages};

/// Begin of the paths of older clients, which mean the same as those of the gateway.
const BETA_PREFIX: &str = "/v3beta/";

/// Header fields that allow web pages of other origins to call, apart from their origin.
///
/// Source: etcd v3.7.1 server/embed/serve.go `addCORSHeader`.
pub(crate) const CORS: [(&str, &str); 2] = [
    (
        "access-control-allow-methods",
        "POST, GET, OPTIONS, PUT, DELETE",
    ),
    (
        "access-control-allow-headers",
        "accept, content-type, authorization",
    ),
];
pub(crate) const ALLOW_ORIGIN: &str = "access-control-allow-origin";

/// Error for a client of the gateway that has a certificate with a common name, and no token.
const COMMON_NAME_IGNORED: &str = "CommonName of client sending a request against gateway will be ignored and not used as expected";

/// Options for HTTP requests of clients, apart from gRPC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpOptions {
    /// Origins whose web pages may call (`cors`). All may if the list contains `*`.
    pub cors: Vec<String>,
    /// Accepted host names (`host-whitelist`). All are if the list is empty or contains `*`, and over TLS.
    pub host_whitelist: Vec<String>,
    /// Host names of this server under which browsers may use it without TLS, apart from IP addresses and `localhost`.
    pub own_hosts: Vec<String>,
    /// True if the JSON gateway is served (`enable-grpc-gateway`).
    pub has_gateway: bool,
    #[cfg(feature = "member")]
    client_cert_auth: Option<AuthReader>,
}

impl HttpOptions {
    /// Makes the JSON gateway reject requests without a token or password if the client's certificate has a common name, while
    /// authentication is on. Such a client expects to act as that user (`client-cert-auth`), but the gateway only takes tokens.
    ///
    /// Differs from etcd, which also rejects them with a token or password.
    #[cfg(feature = "member")]
    pub fn reject_common_names(&mut self, auth: AuthReader) {
        self.client_cert_auth = Some(auth);
    }

    /// Returns true if `cors` lets the pages of this origin call. The flag needs a port, and a browser leaves out the scheme's own.
    pub(crate) fn lists_origin(&self, origin: &str) -> bool {
        let own_port = if origin.starts_with("https:") {
            443
        } else {
            80
        };
        let with_port = format!("{origin}:{own_port}");
        !self.cors.is_empty() && (allows(&self.cors, origin) || allows(&self.cors, &with_port))
    }

    /// Returns true if both `client-cert-auth` and authentication are on.
    fn has_users_by_certificate(&self) -> bool {
        #[cfg(feature = "member")]
        if let Some(auth) = &self.client_cert_auth {
            return auth.is_enabled();
        }
        false
    }
}

impl Default for HttpOptions {
    fn default() -> Self {
        Self {
            cors: Vec::new(),
            host_whitelist: Vec::new(),
            own_hosts: Vec::new(),
            has_gateway: true,
            #[cfg(feature = "member")]
            client_cert_auth: None,
        }
    }
}

/// Returns true if an allow list is empty, or contains `*` or `value`.
fn allows(list: &[String], value: &str) -> bool {
    list.is_empty()
        || list
            .iter()
            .any(|allowed| allowed == "*" || allowed == value)
}

/// Handler of the HTTP requests that one connection thread receives.
pub(crate) struct ClientHttp<S> {
    service: Rc<S>,
    gateway: Gateway<S>,
    options: Arc<HttpOptions>,
}

impl<S: Service> ClientHttp<S> {
    pub(crate) fn new(
        service: Rc<S>,
        thread: Rc<ThreadState>,
        options: Arc<HttpOptions>,
        stop: watch::Receiver<bool>,
    ) -> Self {
        Self {
            gateway: Gateway::new(service.clone(), thread, stop),
            service,
            options,
        }
    }

    pub(crate) fn gateway(&self) -> &Gateway<S> {
        &self.gateway
    }

    /// Checks the host and the origin of a request, and passes it to one of the service's own routes, to the JSON gateway, or else to
    /// `Service::http`. Answers `OPTIONS` and redirects itself, and adds the CORS header fields.
    ///
    /// Rejects a gateway request without credentials from a client that expects its certificate to identify it, because
    /// the gateway ignores certificates.
    ///
    /// Source: etcd v3.7.1 server/embed/serve.go `accessController.ServeHTTP`.
    pub(crate) async fn respond(
        &self,
        request: hyper::Request<RequestBody>,
        client: &ClientConnection,
    ) -> Response<HttpBody> {
        let (head, body) = request.into_parts();
        let host = host_name(&head.headers);
        if !client.info().is_tls && !allows(&self.options.host_whitelist, host) {
            tracing::warn!(
                host,
                "rejecting HTTP request to prevent DNS rebinding attacks"
            );
            return http1::respond(unknown_host(host), false);
        }
        // The connection keeps the user agent of its first request. This call object serves only to record it there.
        let user_agent = || head.headers.get(USER_AGENT).map(HeaderValue::as_bytes);
        client
            .new_call(Metadata::default())
            .note_library(user_agent);
        let path = head.uri.path();
        let is_preflight = head.method == hyper::Method::OPTIONS;
        let mut routes = self.service.http_routes().iter().map(|route| &route.0);
        let route = routes.find(|route| route.serves(path));
        // A route without CORS has stricter rules of its own.
        if route.is_none_or(|route| route.allows_cors())
            && let Some(refusal) = web_pages::refusal(&self.options, &head, client.info().is_tls)
        {
            return http1::respond(refusal, false);
        }
        if let Some(route) = route {
            // For a route that allows CORS, a preflight request is answered below.
            let is_cors_preflight = is_preflight && route.allows_cors();
            if !is_cors_preflight {
                let mut response = route.respond(route_request(&head, body, client)).await;
                if route.allows_cors() {
                    self.allow_origin(&head.headers, response.headers_mut());
                }
                return response;
            }
        }
        let mut request = http1::to_http_request(&head);
        if let Some(path) = request.path.strip_prefix(BETA_PREFIX) {
            request.path = format!("{}{path}", gateway::PREFIX).into();
        }
        let is_gateway = self.options.has_gateway && request.path.starts_with(gateway::PREFIX);
        // The preflight request of a browser never has the token of the request that follows.
        if is_gateway
            && self.has_unused_common_name(client.info())
            && !is_preflight
            && !gateway::has_credentials(&request.path, &head.headers)
        {
            return http1::respond(plain_error(400, COMMON_NAME_IGNORED), false);
        }
        let mut response = if is_preflight {
            Response::new(HttpBody::full(""))
        } else if let Some(redirection) = self.redirect(&request) {
            http1::respond(redirection, false)
        } else if is_gateway && gateway::is_websocket(&head.headers) {
            gateway::accept_websocket(&request.path, &head)
        } else if is_gateway {
            self.gateway
                .respond(&request.method, &request.path, &head.headers, body, client)
                .await
        } else {
            let may_compress = http1::may_compress(&head);
            http1::respond(self.service.http(request).await, may_compress)
        };
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            self.allow_origin(&head.headers, response.headers_mut());
        }
        response
    }

    /// Returns true if gRPC calls without a token would act as the user of this client's certificate: it has a common name, and
    /// both `client-cert-auth` and authentication are on.
    fn has_unused_common_name(&self, client: &ConnectionInfo) -> bool {
        client
            .common_name
            .as_ref()
            .is_some_and(|name| !name.is_empty())
            && self.options.has_users_by_certificate()
    }

    /// Returns the redirect from `/v3` to `/v3/`, or from a path with redundant segments; `None` for other paths.
    fn redirect(&self, request: &HttpRequest) -> Option<HttpResponse> {
        let is_prefix_without_slash = gateway::PREFIX.strip_suffix('/') == Some(&*request.path);
        if self.options.has_gateway && is_prefix_without_slash {
            return Some(redirect_to(request, gateway::PREFIX));
        }
        redirect(request)
    }

    /// Returns the value of [`ALLOW_ORIGIN`] if `cors` has `*` or the origin of the request. Without `cors`, programs get etcd's `*`.
    pub(crate) fn allowed_origin<'a>(
        &self,
        origin: impl FnOnce() -> Option<&'a [u8]>,
    ) -> Option<Bytes> {
        if allows(&self.options.cors, "*") {
            return Some(Bytes::from_static(b"*"));
        }
        let origin = str::from_utf8(origin()?).ok()?;
        self.options
            .lists_origin(origin)
            .then(|| Bytes::copy_from_slice(origin.as_bytes()))
    }

    /// Adds the CORS header fields to the response if its origin is allowed.
    fn allow_origin(&self, request: &HeaderMap, response: &mut HeaderMap) {
        // A page could read a cached response with these fields, without a request that would be refused.
        if self.options.cors.is_empty() && browser::is_browser(request) {
            return;
        }
        let allowed = self.allowed_origin(|| request.get(ORIGIN).map(HeaderValue::as_bytes));
        let Some(Ok(allowed)) = allowed.map(HeaderValue::from_maybe_shared) else {
            return;
        };
        response.insert(ALLOW_ORIGIN, allowed);
        for (name, value) in CORS {
            response.insert(name, HeaderValue::from_static(value));
        }
    }
}

/// Returns a request in the form in which a route gets it. Unlike a call through the gateway, its call carries the
/// client's certificate.
fn route_request<'a>(
    head: &'a Parts,
    body: RequestBody,
    client: &'a ClientConnection,
) -> RouteRequest<'a> {
    let mut call = client.new_call(Metadata::default());
    call.certificate = client
        .info()
        .common_name
        .clone()
        .map(|common_name| ClientCertificate {
            common_name,
            is_of_gateway: false,
        });
    RouteRequest {
        head,
        body,
        client,
        call,
    }
}

/// Returns the host that a request names, without its port.
fn host_name(headers: &HeaderMap) -> &str {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok());
    let host = host.unwrap_or("");
    if let Some(bracketed) = host.strip_prefix('[')
        && let Some((ipv6_address, _port)) = bracketed.split_once("]:")
    {
        return ipv6_address;
    }
    // A host with several colons is an IPv6 address without a port.
    match host.split_once(':') {
        Some((name, port)) if !port.contains(':') => name,
        _ => host,
    }
}

/// Returns the response for a host that is not in the whitelist. The owner of a web page can let a host name of his own
/// resolve to this server, and the page could then read its data.
fn unknown_host(host: &str) -> HttpResponse {
    let text = format!(
        "The host name {host:?} is not allowed. Add it to --host-whitelist, or use another name of this server."
    );
    plain_error(421, &text)
}

/// Returns a response with this status, whose body is `text` as one line of plain text.
///
/// Source: Go 1.26 net/http/server.go `Error`.
pub fn plain_error(status: u16, text: &str) -> HttpResponse {
    HttpResponse {
        status,
        headers: vec![
            ("content-type", "text/plain; charset=utf-8".into()),
            ("x-content-type-options", "nosniff".into()),
        ],
        body: format!("{text}\n").into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_names_come_without_port() {
        for (host, name) in [
            ("localhost:2379", "localhost"),
            ("localhost", "localhost"),
            ("[::1]:2379", "::1"),
            ("[::1]", "[::1]"),
            ("::1", "::1"),
            ("", ""),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(HOST, HeaderValue::from_static(host));
            assert_eq!(host_name(&headers), name);
        }
        assert_eq!(host_name(&HeaderMap::new()), "");
    }
}
