//! Error codes of HTTP/2, and errors that end a connection.

/// Error code in a RST_STREAM or GOAWAY frame. Source: RFC 9113 section 7.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ErrorCode(pub u32);

impl ErrorCode {
    /// No error.
    pub const NO_ERROR: Self = Self(0);
    /// A frame that the protocol does not allow.
    pub const PROTOCOL_ERROR: Self = Self(1);
    /// An internal error of this endpoint.
    pub const INTERNAL_ERROR: Self = Self(2);
    /// More data than the window allows.
    pub const FLOW_CONTROL_ERROR: Self = Self(3);
    /// A frame for a stream that is closed.
    pub const STREAM_CLOSED: Self = Self(5);
    /// A frame of a wrong length.
    pub const FRAME_SIZE_ERROR: Self = Self(6);
    /// The request was not processed, and can be retried.
    pub const REFUSED_STREAM: Self = Self(7);
    /// The stream is no longer needed.
    pub const CANCEL: Self = Self(8);
    /// A header block that cannot be decoded.
    pub const COMPRESSION_ERROR: Self = Self(9);
    /// The peer causes too much work.
    pub const ENHANCE_YOUR_CALM: Self = Self(11);
}

/// Error that ends a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The first bytes are not the preface of HTTP/2.
    #[error("the connection does not begin with HTTP/2's preface")]
    NotHttp2,
    /// The peer broke the protocol. A GOAWAY frame with the code is in the output.
    #[error("{reason} (code {})", .code.0)]
    Violation {
        /// Error code in the GOAWAY frame.
        code: ErrorCode,
        /// Description of the violation.
        reason: &'static str,
    },
}

impl Error {
    pub(crate) fn protocol(reason: &'static str) -> Self {
        Self::Violation {
            code: ErrorCode::PROTOCOL_ERROR,
            reason,
        }
    }

    pub(crate) fn frame_size(reason: &'static str) -> Self {
        Self::Violation {
            code: ErrorCode::FRAME_SIZE_ERROR,
            reason,
        }
    }

    pub(crate) fn flow_control(reason: &'static str) -> Self {
        Self::Violation {
            code: ErrorCode::FLOW_CONTROL_ERROR,
            reason,
        }
    }

    pub(crate) fn compression(reason: &'static str) -> Self {
        Self::Violation {
            code: ErrorCode::COMPRESSION_ERROR,
            reason,
        }
    }

    /// Returns the error for a peer that causes too much work (`ENHANCE_YOUR_CALM`).
    pub(crate) fn flood(reason: &'static str) -> Self {
        Self::Violation {
            code: ErrorCode::ENHANCE_YOUR_CALM,
            reason,
        }
    }
}
