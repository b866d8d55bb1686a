//! All that a service knows about a call, apart from its method and its messages.
use std::cell::{Cell, OnceCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use crate::connection_info::{CallOrigin, ConnectionInfo, InputBacklog};
use crate::memory_budget::ConnectionUsage;
use crate::metadata::Metadata;
use crate::method::InsightMethod;
use crate::send_buffer::{ByteBudget, ExpectedResponse, Room};
use crate::trace_headers::TraceHeaders;

/// Most bytes of a `user-agent` that are kept.
const LIBRARY_BYTES_MAX: usize = 96;

/// Context of a call: what its client has sent and proved, and the connection towards which its work and its memory count.
///
/// The default is a call of the server itself, without a user or a connection.
#[derive(Clone, Debug, Default)]
pub struct Call {
    /// Metadata of the request.
    pub metadata: Metadata,
    /// Trace context of the client. The service that traces the call takes it.
    pub trace: Option<Box<TraceHeaders>>,
    /// Verified certificate of the client. Calls through the JSON gateway have none.
    pub certificate: Option<ClientCertificate>,
    /// User that needs no further proof. Only a service sets it, after it has checked a proof.
    pub verified_user: Option<Box<str>>,
    /// Method of Quorate's own service, if the call is for that. Its [`Method`](crate::Method) is then `MaintenanceStatus`.
    pub insight: Option<InsightMethod>,
    /// Name under which its writes are audited.
    pub method_name: &'static str,
    /// True if it is a part of a request that has reserved the memory for it. It must not wait for more of the same budget.
    pub has_reserved_memory: bool,
    connection: Option<Rc<CallConnection>>,
    deadline: Option<Instant>,
    /// True if the response is sent without regard to earlier ones, as that of a unary gRPC call is.
    responds_at_once: bool,
}

/// Verified certificate on the connection of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientCertificate {
    /// Common name of the subject; empty if it has none.
    pub common_name: Arc<str>,
    /// True if a JSON gateway has forwarded the call. The certificate is then the gateway's, and not the caller's.
    pub is_of_gateway: bool,
}

/// State of a connection that all of its calls share.
#[derive(Debug)]
pub(crate) struct CallConnection {
    pub(crate) info: Rc<ConnectionInfo>,
    /// Response bytes that the client has not read.
    pub(crate) unsent: Rc<ByteBudget>,
    /// Backlog that was found at the start of the connection's turn to read; `InputBacklog::None` outside a turn.
    pub(crate) backlog: Cell<InputBacklog>,
    /// True if a call has asked that its client be sent to another server.
    pub(crate) is_dismissed: Cell<bool>,
    /// The `user-agent` of its first call.
    library: OnceCell<Box<str>>,
}

impl CallConnection {
    pub(crate) fn new(info: Rc<ConnectionInfo>, unsent: Rc<ByteBudget>) -> Rc<Self> {
        Rc::new(Self {
            info,
            unsent,
            backlog: Cell::new(InputBacklog::None),
            is_dismissed: Cell::new(false),
            library: OnceCell::new(),
        })
    }
}

impl Call {
    /// Creates a call on a connection, without a certificate, a trace context or a deadline.
    pub(crate) fn new(connection: &Rc<CallConnection>, metadata: Metadata) -> Self {
        Self {
            metadata,
            connection: Some(connection.clone()),
            ..Self::default()
        }
    }

    /// Sets the deadline of a gRPC call, and whether it is unary.
    pub(crate) fn set_grpc(&mut self, deadline: Option<Instant>, is_unary: bool) {
        self.deadline = deadline;
        self.responds_at_once = is_unary;
    }

    /// Records the client's `user-agent`, truncated to [`LIBRARY_BYTES_MAX`], unless an earlier call of the connection has.
    pub(crate) fn note_library<'a>(&self, user_agent: impl FnOnce() -> Option<&'a [u8]>) {
        let Some(connection) = &self.connection else {
            return;
        };
        connection.library.get_or_init(|| {
            let text = user_agent().unwrap_or_default();
            let kept_len = text.len().min(LIBRARY_BYTES_MAX);
            String::from_utf8_lossy(&text[..kept_len]).into()
        });
    }

    /// Returns the `user-agent` of the client; empty if it is unknown.
    pub fn library(&self) -> &str {
        let library = self
            .connection
            .as_ref()
            .and_then(|connection| connection.library.get());
        library.map_or("", |library| library)
    }

    /// Makes a gRPC client connect anew, to another server if it knows one. Its running calls continue.
    pub fn dismiss_client(&self) {
        if let Some(connection) = &self.connection {
            connection.is_dismissed.set(true);
        }
    }

    /// Returns the common name of the connection's verified certificate, whether it stands for a user or not.
    pub fn common_name(&self) -> Option<&str> {
        self.connection.as_ref()?.info.common_name.as_deref()
    }

    /// Returns a call with the same connection and deadline, but without metadata, proofs or trace context.
    #[must_use]
    pub fn anonymous(&self) -> Self {
        Self {
            connection: self.connection.clone(),
            deadline: self.deadline,
            responds_at_once: self.responds_at_once,
            method_name: self.method_name,
            ..Self::default()
        }
    }

    /// Returns the connection and the deadline of the call, and the input backlog at this moment.
    pub fn origin(&self) -> CallOrigin {
        let Some(connection) = &self.connection else {
            return CallOrigin::UNKNOWN;
        };
        CallOrigin {
            connection: Rc::as_ptr(&connection.info).addr() as u64,
            remote: connection.info.remote,
            deadline: self.deadline,
            backlog: connection.backlog.get(),
        }
    }

    /// Returns the memory usage of the connection's large responses, or `None` for a call that does not count there.
    pub fn usage(&self) -> Option<&Arc<ConnectionUsage>> {
        if self.has_reserved_memory {
            return None;
        }
        let connection = self.connection.as_ref()?;
        Some(connection.unsent.connection_usage())
    }

    /// Sets room aside for a response of `bytes`. Returns `None` if the budget for unread responses has none.
    pub fn expect_response(&self, bytes: usize) -> Option<ExpectedResponse> {
        match &self.connection {
            Some(connection) => connection.unsent.expect_response(bytes),
            None => Some(ExpectedResponse::default()),
        }
    }

    /// Returns a function that tells how much room the connection has at that time.
    pub fn room_check(&self) -> impl Fn() -> Room + use<> {
        let connection = self.connection.clone();
        move || {
            connection
                .as_ref()
                .map_or(Room::Enough, |connection| connection.unsent.room())
        }
    }

    /// Returns true if so many responses are unread that only small ones may be made without reserved memory.
    pub fn is_memory_short(&self) -> bool {
        let connection = self.connection.as_ref();
        connection.is_some_and(|connection| connection.unsent.is_halfway_to_hard_limit())
    }

    /// Lets a unary gRPC call wait while its connection holds calls back. Reads that have waited for the same read index would
    /// otherwise all respond at once, and exceed its limit by far.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn wait_for_reader(&self) {
        if self.responds_at_once
            && let Some(connection) = &self.connection
        {
            let mut waiter = None;
            poll_fn(|cx| connection.unsent.poll_calls_resumed(cx, &mut waiter)).await;
        }
    }
}
