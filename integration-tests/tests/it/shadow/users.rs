//! A shadow of a source with TLS and users.

use quorate_integration_tests::polling::wait_for;
use quorate_integration_tests::requests::range_request;
use quorate_integration_tests::{
    Authority, Binary, Client, Server, ServerSetup, TlsFiles, ctl, ctl_ok, runtime,
};
use quorate_proto::etcdserverpb as pb;
use tempfile::TempDir;
use tonic::metadata::MetadataMap;
use tonic_prost::ProstCodec;

use super::{run, shadow_of};
use crate::assertions::assert_has;

/// A source that demands client certificates.
struct TlsSource {
    _server: Server,
    setup: ServerSetup,
    files: TlsFiles,
    dir: TempDir,
}

impl TlsSource {
    /// Starts it. All its clients have a certificate with this common name.
    fn start(binary: &Binary, name: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::create(dir.path()).unwrap();
        let files = authority.issue(name).unwrap();
        let setup = ServerSetup::new(&binary.clone().with_tls(&files))
            .unwrap()
            .with_args(&["--bcrypt-cost=4", "--client-cert-auth"]);
        Self {
            _server: setup.start().unwrap(),
            setup,
            files,
            dir,
        }
    }

    fn url(&self) -> String {
        format!("https://{}", self.setup.endpoint())
    }

    fn flags(&self, prefix: &str) -> [String; 3] {
        let files = [
            ("cacert", &self.files.authority),
            ("cert", &self.files.own.cert),
            ("key", &self.files.own.key),
        ];
        files.map(|(name, path)| format!("--{prefix}{name}={}", path.display()))
    }

    #[track_caller]
    fn run(&self, line: &str) {
        let timeouts = "--dial-timeout=30s --command-timeout=30s";
        let line = format!("{} {timeouts} {line}", self.flags("").join(" "));
        ctl_ok(&self.url(), &line);
    }

    fn shadow(&self) -> ServerSetup {
        let flags = self.flags("shadow-");
        shadow_of(&self.url()).with_args(&flags.each_ref().map(String::as_str))
    }
}

pub(super) fn shadow_logs_in_with_tls_and_gets_new_users(binary: &Binary) {
    let source = TlsSource::start(binary, "member");
    for line in [
        "put /k 1",
        "user add root:sesame",
        "user add gone:pw",
        "user grant-role root root",
        "auth enable",
    ] {
        source.run(line);
    }
    let password = source.dir.path().join("password");
    std::fs::write(&password, "wrong\n").unwrap();
    let file = format!("--shadow-password-file={}", password.display());
    let shadow = source.shadow().with_args(&["--shadow-user=root", &file]);
    let mut server = shadow.spawn().unwrap();
    wait_for("authentication failed", || shadow.log());
    std::fs::write(&password, "sesame\n").unwrap();
    server.wait_ready().unwrap();
    assert_has(&ctl(&shadow.endpoint(), "get /k"), &["user name is empty"]);

    for line in [
        "user delete gone",
        "user add bob:pw",
        "role add r",
        "role grant-permission r read /k",
        "user grant-role bob r",
        "put /k 2",
    ] {
        source.run(&format!("--user root:sesame {line}"));
    }
    wait_for("/k\n2\n", || {
        ctl(&shadow.endpoint(), "--user bob:pw get /k")
    });
    assert_eq!(run(&shadow, "--user root:sesame user list"), "bob\nroot\n");
    assert_has(
        &ctl(&shadow.endpoint(), "--user bob:pw shadow promote --force"),
        &["permission denied"],
    );
    assert!(!shadow.log().contains("sesame"));
}

pub(super) fn first_users_of_a_source_come_with_a_restart(binary: &Binary) {
    let source = TlsSource::start(binary, "root");
    let shadow = source.shadow();
    let mut server = shadow.start().unwrap();
    wait_for("equal at", || ctl(&shadow.endpoint(), "shadow status"));
    server.terminate().unwrap();
    source.run("user add root:sesame");
    let _server = shadow.start().unwrap();
    wait_for("root\n", || ctl(&shadow.endpoint(), "user list"));
}

pub(super) fn promotion_succeeds_if_it_brings_the_first_users(binary: &Binary) {
    let source = TlsSource::start(binary, "root");
    let shadow = source.shadow();
    let _server = shadow.start().unwrap();
    for line in [
        "user add root:sesame",
        "user grant-role root root",
        "auth enable",
    ] {
        source.run(line);
    }
    assert_eq!(run(&shadow, "user list"), "");
    assert_has(
        &run(&shadow, "shadow promote"),
        &["Promoted at revision 1,"],
    );
    assert_has(
        &ctl(&shadow.endpoint(), "put /k 1"),
        &["user name is empty"],
    );
    run(&shadow, "--user root:sesame put /k 1");
}

pub(super) fn token_of_the_source_is_rejected_at_once_after_a_promotion(binary: &Binary) {
    let source = ServerSetup::new(binary)
        .unwrap()
        .with_args(&["--bcrypt-cost=4"]);
    let _source = source.start().unwrap();
    for line in [
        "user add root:pw",
        "user grant-role root root",
        "auth enable",
    ] {
        run(&source, line);
    }
    let shadow = shadow_of(&source.endpoint()).with_args(&["--shadow-user=root:pw"]);
    let _shadow = shadow.start().unwrap();
    run(&shadow, "--user root:pw shadow promote --force");
    let refusal = runtime().unwrap().block_on(async {
        let client = Client::connect(&source.endpoint()).await.unwrap();
        let mut metadata = MetadataMap::new();
        // Each login is an entry that the log of the promoted member lacks.
        for _ in 0..50 {
            let login = pb::AuthenticateRequest {
                name: "root".into(),
                password: "pw".into(),
            };
            let pb::AuthenticateResponse { token, .. } =
                client.call("Auth/Authenticate", login).await.unwrap();
            metadata.insert("token", token.parse().unwrap());
        }
        let client = Client::connect(&shadow.endpoint()).await.unwrap();
        let read = range_request("/k");
        let call = client.unary(
            "/etcdserverpb.KV/Range",
            read,
            ProstCodec::<_, ()>::default(),
            metadata,
        );
        tokio::time::timeout(std::time::Duration::from_secs(30), call)
            .await
            .unwrap()
            .unwrap_err()
    });
    assert_has(refusal.message(), &["invalid auth token"]);
}
