//! Routes: parts of the HTTP API that need the whole request.
use std::pin::Pin;
use std::rc::Rc;

use hyper::Response;
use hyper::http::request::Parts;

use crate::call::Call;
use crate::gateway::{ClientConnection, HttpBody, RequestBody};

/// Handler of the HTTP requests for some paths, such as those of the v2 API. See
/// [`Service::http_routes`](crate::Service::http_routes).
#[derive(Clone)]
pub struct HttpRoute(pub(crate) Rc<dyn RouteHandler>);

impl HttpRoute {
    /// Creates a route from its handler.
    pub fn new(handler: impl RouteHandler + 'static) -> Self {
        Self(Rc::new(handler))
    }
}

impl std::fmt::Debug for HttpRoute {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HttpRoute").finish_non_exhaustive()
    }
}

/// Implementation of an [`HttpRoute`]. The API server checks the host, answers `OPTIONS`, and adds the CORS header fields.
pub trait RouteHandler {
    /// Returns true if a request with this path, which is still percent-encoded, is for this route.
    fn serves(&self, path: &str) -> bool;

    /// Returns false if `--cors` does not apply. The route then gets `OPTIONS` too.
    fn allows_cors(&self) -> bool {
        true
    }

    /// Answers a request. The future is dropped if the client goes away first.
    fn respond<'a>(&'a self, request: RouteRequest<'a>) -> RouteFuture<'a>;
}

/// Future of a route's response.
pub type RouteFuture<'a> = Pin<Box<dyn Future<Output = Response<HttpBody>> + 'a>>;

/// Request for a route.
pub struct RouteRequest<'a> {
    /// Method, path and header fields.
    pub head: &'a Parts,
    /// Body, which is not read yet.
    pub body: RequestBody,
    /// Connection, with its budgets for requests and responses.
    pub client: &'a ClientConnection,
    /// Call with the client's certificate. Its metadata is empty, since each route has header fields of its own.
    pub call: Call,
}
