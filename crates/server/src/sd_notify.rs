//! Notifies the service manager that the member serves. Units with `Type=notify` wait for this.
//!
//! Source: sd_notify(3) of systemd; etcd v3.7.1 server/etcdmain/etcd.go `notifySystemd`.
use std::env;
use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// Environment variable with the socket of the service manager.
const SOCKET: &str = "NOTIFY_SOCKET";

/// Tells the service manager that the process is ready, if `NOTIFY_SOCKET` is set. An error is only logged, because the
/// member serves all the same.
pub(crate) fn notify_systemd() {
    let Some(socket) = env::var_os(SOCKET).filter(|socket| !socket.is_empty()) else {
        return;
    };
    tracing::info!("notifying init daemon");
    match send(&socket) {
        Ok(()) => tracing::info!("successfully notified init daemon"),
        Err(error) => tracing::error!(%error, "failed to notify systemd for readiness"),
    }
}

/// Sends `READY=1` to the socket at a path, or at an abstract name if it begins with `@`.
fn send(socket: &OsStr) -> io::Result<()> {
    let address = match socket.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(socket)?,
    };
    let sent = UnixDatagram::unbound()?;
    sent.send_to_addr(b"READY=1", &address)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readiness_is_sent_to_path_and_abstract_socket() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify");
        let name = format!("quorate-readiness-{}", std::process::id());
        let abstract_address = SocketAddr::from_abstract_name(&name).unwrap();
        let at_path = (UnixDatagram::bind(&path).unwrap(), path.into_os_string());
        let at_name = (
            UnixDatagram::bind_addr(&abstract_address).unwrap(),
            format!("@{name}").into(),
        );
        for (manager, socket) in [at_path, at_name] {
            send(&socket).unwrap();
            let mut message = [0; 16];
            let len = manager.recv(&mut message).unwrap();
            assert_eq!(&message[..len], b"READY=1");
        }
        assert!(send(OsStr::new("/nobody/listens/here")).is_err());
    }
}
