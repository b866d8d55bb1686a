//! Rotation of all certificates and keys of a cluster under load.

use std::cell::Cell;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_integration_tests::{CertificateFiles, Client, ServerSetup, TlsFiles, runtime};
use quorate_proto::etcdserverpb::{AuthenticateRequest, AuthenticateResponse, PutResponse};
use test_kit::certificates::key_pair;
use tonic::metadata::MetadataMap;
use tonic_prost::ProstCodec;

use crate::launch::{members, quorate, start_all};
use crate::machine::lock_machine;
use crate::tls::{Secured, enable_auth, https, logged, put};

/// A directory whose files change together, as those of a Kubernetes secret: by swapping a symbolic link.
struct Secret {
    dir: PathBuf,
    versions: Cell<u32>,
}

impl Secret {
    fn path(&self, name: &str) -> PathBuf {
        self.dir.join("..data").join(name)
    }

    /// Replaces some files, and keeps the others.
    fn update(&self, files: &[(&str, Vec<u8>)]) {
        let version = self.dir.join(format!(
            "..{}",
            self.versions.replace(self.versions.get() + 1)
        ));
        fs::create_dir(&version).unwrap();
        for old in fs::read_dir(self.path("")).into_iter().flatten().flatten() {
            fs::copy(old.path(), version.join(old.file_name())).unwrap();
        }
        for (name, bytes) in files {
            fs::write(version.join(name), bytes).unwrap();
        }
        symlink(version, self.dir.join("..next")).unwrap();
        fs::rename(self.dir.join("..next"), self.dir.join("..data")).unwrap();
    }

    fn tls_files(&self) -> TlsFiles {
        let own = CertificateFiles {
            cert: self.path("cert"),
            key: self.path("key"),
        };
        let authority = self.path("ca");
        TlsFiles { own, authority }
    }

    fn server_args(&self) -> Vec<String> {
        let path = |name| self.path(name).display().to_string();
        let mut args = self.tls_files().args("peer-");
        args.extend([
            format!("--client-crl-file={}", path("crl")),
            format!("--peer-crl-file={}", path("crl")),
            format!(
                "--auth-token=jwt,sign-method=ES256,pub-key={},priv-key={}",
                path("jwt.pub"),
                path("jwt")
            ),
            "--bcrypt-cost=4".to_owned(),
        ]);
        args
    }
}

fn read(path: &Path) -> Vec<u8> {
    fs::read(path).unwrap()
}

fn leaf(files: &TlsFiles) -> [(&'static str, Vec<u8>); 2] {
    [
        ("cert", read(&files.own.cert)),
        ("key", read(&files.own.key)),
    ]
}

fn jwt_keys() -> [(&'static str, Vec<u8>); 2] {
    let pair = key_pair();
    [
        ("jwt", pair.serialize_pem().into()),
        ("jwt.pub", pair.public_key_pem().into()),
    ]
}

/// Logs in at one member and writes at the next, on new connections and without any retry. Returns the token.
async fn log_in_and_put(setups: &[ServerSetup], first: usize, files: &TlsFiles) -> String {
    let connect = async |at: usize| {
        let endpoint = setups[at % setups.len()].endpoint();
        Client::connect_tls(&endpoint, files).await.unwrap()
    };
    let login = AuthenticateRequest {
        name: "alice".into(),
        password: "alice".into(),
    };
    let login: AuthenticateResponse = connect(first)
        .await
        .call("Auth/Authenticate", login)
        .await
        .unwrap();
    let mut metadata = MetadataMap::new();
    metadata.insert("token", login.token.parse().unwrap());
    let client = connect(first + 1).await;
    let codec = ProstCodec::default();
    let written = client.unary("/etcdserverpb.KV/Put", put("a"), codec, metadata);
    let _: PutResponse = written.await.unwrap();
    login.token
}

#[test]
fn no_request_fails_while_all_certificates_and_keys_are_replaced() {
    let _machine_lock = lock_machine();
    let runtime = runtime();
    runtime.unwrap().block_on(rotate_under_load());
}

async fn rotate_under_load() {
    let old = Secured::new();
    let new = Secured::new();
    let secret = Secret {
        dir: old.dir.path().to_owned(),
        versions: Cell::new(0),
    };
    let old_ca = read(&old.authority.file());
    let new_ca = read(&new.authority.file());
    let old_keys = jwt_keys();
    secret.update(&leaf(&old.server));
    secret.update(&old_keys);
    secret.update(&[
        ("ca", old_ca.clone()),
        ("crl", old.authority.revocation_list(&[])),
    ]);
    let files = secret.tls_files();
    let binary = quorate().with_tls(&files);
    let setups: [_; 3] = members(&binary, "https", |_| secret.server_args());
    let mut servers = start_all(&setups);
    enable_auth(&setups[0].endpoint(), &files);

    let rounds = Cell::new(0);
    let is_done = Cell::new(false);
    let load = async {
        while !is_done.get() {
            log_in_and_put(&setups, rounds.replace(rounds.get() + 1), &files).await;
        }
    };
    let step = async |files: &[(&str, Vec<u8>)]| {
        secret.update(files);
        let until = rounds.get() + 10;
        while rounds.get() < until {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let rotate = async {
        step(&[("ca", [&old_ca[..], &new_ca].concat())]).await;
        step(&leaf(&new.server)).await;
        step(&[("crl", b"half".to_vec())]).await;
        logged(
            &setups[0],
            &["keeping their previous contents", "malformed crl"],
        )
        .await;
        step(&[("crl", new.authority.revocation_list(&[7]))]).await;
        step(&[("ca", new_ca.clone())]).await;
        step(&jwt_keys()).await;
        let mut options = quorate_auth::JwtOptions::default();
        options.sign_method = "ES256".into();
        options.public_key = old_keys[1].1.clone();
        let old_keys = quorate_auth::JwtKeys::new(options).unwrap();
        for member in 0..3 {
            while old_keys
                .verify(&log_in_and_put(&setups, member, &files).await, 0)
                .is_ok()
            {}
        }
        is_done.set(true);
    };
    let both = async { tokio::join!(load, rotate) };
    tokio::time::timeout(Duration::from_secs(120), both)
        .await
        .unwrap();

    // A member that restarts connects to the others with the new certificates alone.
    servers[0].kill().unwrap();
    servers[0] = setups[0].start().unwrap();
    assert_old_certificates_are_rejected(&setups[1], &old, &new).await;
}

async fn assert_old_certificates_are_rejected(setup: &ServerSetup, old: &Secured, new: &Secured) {
    let revoked = new
        .authority
        .issue_with("revoked", "x", |p| p.serial_number = Some(7.into()));
    let outdated = TlsFiles {
        authority: new.authority.file(),
        ..old.server.clone()
    };
    for files in [revoked.unwrap(), outdated] {
        let error = https(&setup.endpoint(), &files, "GET /version").await;
        assert!(error.unwrap_err().starts_with("remote error"));
    }
}
