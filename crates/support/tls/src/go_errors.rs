//! Errors of TLS in the words of Go.
use std::io;

use rustls::{InvalidMessage, PeerIncompatible};

/// Texts of the alerts by their numbers.
///
/// Source: Go 1.26 crypto/tls/alert.go `alertText`.
const ALERTS: [(u8, &str); 22] = [
    (10, "unexpected message"),
    (20, "bad record MAC"),
    (22, "record overflow"),
    (40, "handshake failure"),
    (42, "bad certificate"),
    (43, "unsupported certificate"),
    (44, "revoked certificate"),
    (45, "expired certificate"),
    (46, "unknown certificate"),
    (47, "illegal parameter"),
    (48, "unknown certificate authority"),
    (49, "access denied"),
    (50, "error decoding message"),
    (51, "error decrypting message"),
    (70, "protocol version not supported"),
    (71, "insufficient security level"),
    (80, "internal error"),
    (90, "user canceled"),
    (109, "missing extension"),
    (112, "unrecognized name"),
    (116, "certificate required"),
    (120, "no application protocol"),
];

/// Returns the text of a failed handshake or connection in the words of Go, which operators and tools search for in logs.
#[must_use]
pub fn go_error_text(error: &io::Error) -> String {
    use rustls::Error::{
        AlertReceived, InvalidMessage as Invalid, NoApplicationProtocol, NoCertificatesPresented,
        PeerIncompatible as Incompatible,
    };

    let Some(tls) = error.get_ref().and_then(|inner| inner.downcast_ref()) else {
        return match error.kind() {
            io::ErrorKind::UnexpectedEof => "EOF".to_owned(),
            _ => error.to_string(),
        };
    };
    let text = match tls {
        AlertReceived(alert) => {
            let number = u8::from(*alert);
            return match ALERTS.iter().find(|(known, _)| *known == number) {
                Some((_, text)) => format!("remote error: tls: {text}"),
                None => format!("remote error: tls: alert({number})"),
            };
        }
        NoCertificatesPresented => "client didn't provide a certificate",
        NoApplicationProtocol => "client requested unsupported application protocols",
        Invalid(InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion) => {
            "first record does not look like a TLS handshake"
        }
        Incompatible(PeerIncompatible::NoCipherSuitesInCommon) => {
            "no cipher suite supported by both client and server"
        }
        Incompatible(PeerIncompatible::NoKxGroupsInCommon) => {
            "no key exchanges supported by both client and server"
        }
        Invalid(InvalidMessage::HandshakePayloadTooLarge) => {
            "handshake message exceeds maximum of 65535 bytes; send fewer or smaller certificates"
        }
        Incompatible(
            PeerIncompatible::SupportedVersionsExtensionRequired
            | PeerIncompatible::SignatureAlgorithmsExtensionRequired
            | PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled,
        ) => "client offered only unsupported versions",
        other => return format!("tls: {other}"),
    };
    format!("tls: {text}")
}

/// Returns the error of a handshake that took too long.
pub(crate) fn timed_out() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "TLS handshake timeout")
}
