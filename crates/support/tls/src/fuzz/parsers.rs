//! Entries into the private parsers, for the fuzz targets on bytes.
use std::path::Path;
use std::time::Duration;

use crate::authorities::Authorities;
use crate::certificate::{Certificate, Usage};
use crate::client_hello::find_server_name;
use crate::files::Files;
use crate::host_name::verify_host;
use crate::identity::Identity;
use crate::path_search::{Chain, verify};
use crate::revocations::Revocations;

/// Moment of the verification: 2030-01-01.
const NOW: Duration = Duration::from_secs(1_893_456_000);

/// Fields of a certificate.
#[derive(Debug)]
pub struct Fields {
    /// Serial number, big-endian.
    pub serial_number: Vec<u8>,
    /// Subject in DER.
    pub subject: Vec<u8>,
    /// First and last moment of the validity, since the Unix epoch.
    pub validity: [Duration; 2],
}

/// Reads bytes as a certificate with its key, as authorities, as revocation lists, and as the first message of a client.
pub fn read_as_each_file(bytes: &[u8]) {
    let path = Path::new("file");
    let files = Files::with_contents(path, bytes.to_vec());
    drop(Identity::new(&files, path, path));
    drop(Authorities::new(&files, path));
    drop(Revocations::new(&files, path));
    find_server_name(bytes);
}

/// Parses a certificate, and matches it against a name and an address.
pub fn read_certificate(der: &[u8]) -> Option<Fields> {
    let certificate = Certificate::parse(der).ok()?;
    for host in ["a.b", "127.0.0.1"] {
        drop(verify_host(&certificate, host));
    }
    Some(Fields {
        validity: certificate.validity().into(),
        serial_number: certificate.serial_number,
        subject: certificate.subject,
    })
}

/// Returns true if the last certificate vouches for the first one, with the help of the others.
pub fn verify_chain(ders: &[Vec<u8>]) -> bool {
    let parsed = Vec::from_iter(ders.iter().filter_map(|der| Certificate::parse(der).ok()));
    let [leaf, intermediates @ .., root] = &parsed[..] else {
        return false;
    };
    let chain = Chain {
        leaf,
        intermediates,
        usage: Usage::Client,
        now: NOW,
    };
    let verified = verify(&chain, std::slice::from_ref(root));
    verified.map_err(|error| error.text()).is_ok()
}
