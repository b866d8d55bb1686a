//! Session tickets that end with the certificates of their session.
use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::crypto::aws_lc_rs::Ticketer;
use rustls::server::ProducesTickets;

use crate::validity::since_epoch;

tokio::task_local! {
    /// Second of the Unix time in which the first certificate of this handshake's client expires.
    static EXPIRY_S: Cell<u64>;
}

/// Runs a server's handshake with the task-local expiry that is needed to issue session tickets.
///
/// # Cancel safety
///
/// As `handshake`.
pub(crate) async fn with_tickets<T>(handshake: impl Future<Output = T>) -> T {
    EXPIRY_S.scope(Cell::new(u64::MAX), handshake).await
}

/// Sets the expiry, since the Unix epoch, of the session tickets that the current handshake issues.
pub(crate) fn end_tickets_at(expiry: Duration) {
    // This fails on the client side of a handshake, which issues no tickets.
    let _ = EXPIRY_S.try_with(|known| known.set(expiry.as_secs()));
}

/// Tickets that carry the expiry of the client's certificates. No certificate is verified for a resumed session, and it gets a new
/// ticket. After the expiry the ticket is declined, so that the client shows its present certificate in a full handshake.
///
/// **Shape** before encryption: the expiry in seconds (8 bytes, big endian), then the session of `rustls`.
#[derive(Debug)]
pub(crate) struct ExpiringTickets(Arc<dyn ProducesTickets>);

impl ExpiringTickets {
    /// Creates new keys for tickets.
    pub(crate) fn new() -> Result<Self, rustls::Error> {
        Ticketer::new().map(Self)
    }
}

impl ProducesTickets for ExpiringTickets {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        self.0.lifetime()
    }

    fn encrypt(&self, session: &[u8]) -> Option<Vec<u8>> {
        let expiry_s = EXPIRY_S.try_with(Cell::get).ok()?;
        self.0.encrypt(&[&expiry_s.to_be_bytes(), session].concat())
    }

    /// Returns the session in a ticket, unless it has expired. The next ticket of the resumed session keeps the expiry.
    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        let plain = self.0.decrypt(ticket)?;
        let (expiry_s, session) = plain.split_first_chunk()?;
        let expiry = Duration::from_secs(u64::from_be_bytes(*expiry_s));
        if since_epoch(SystemTime::now()) >= expiry {
            return None;
        }
        end_tickets_at(expiry);
        Some(session.to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn ticket_passes_its_expiry_on_and_is_declined_after_it() {
        let tickets = ExpiringTickets::new().unwrap();
        let now = since_epoch(SystemTime::now());
        let issue = async |expiry| {
            end_tickets_at(expiry);
            tickets.encrypt(b"session").unwrap()
        };
        let expiry = now + Duration::from_hours(1);
        let valid = with_tickets(issue(expiry)).await;
        let expired = with_tickets(issue(now - Duration::from_secs(1))).await;
        let resume = async {
            assert_eq!(tickets.decrypt(&expired), None);
            assert_eq!(tickets.decrypt(&valid).as_deref(), Some(&b"session"[..]));
            assert_eq!(EXPIRY_S.with(Cell::get), expiry.as_secs());
        };
        with_tickets(resume).await;
    }
}
