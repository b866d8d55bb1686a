//! The container images: `quorate`, one that is laid out as etcd's, and one for Bitnami's charts.
//!
//! The first two have no entry point, so a command line begins with the program. No `ETCD_*` variable is set, since the server refuses a
//! setting that is both a variable and a flag.

use serde_json::{Value as Json, json};

use crate::Result;
use crate::archive::Tree;
use crate::layout::{ETCD_NAMES, add_notices, source_file};
use crate::oci::Layout;
use crate::release::{ETCD_VERSION, Release, VERSION};

/// Id of the user and of the group. Distroless images use the same.
const USER_ID: u32 = 65532;

/// Volume and working directory, so that the default data directory is in the volume.
const VOLUME: &str = "/var/lib/quorate";

const NANOSECONDS_PER_SECOND: u64 = 1_000_000_000;

/// File with the public authorities.
const AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";

/// Id of the user that owns the volumes of Bitnami's image.
const BUNDLED_USER_ID: u32 = 1001;

/// Scripts that Bitnami's charts call. `quoratectl` does their work.
const SCRIPTS: [&str; 5] = [
    "entrypoint.sh",
    "healthcheck.sh",
    "prestop.sh",
    "preupgrade.sh",
    "run.sh",
];
const SCRIPT_FOLDER: &str = "/opt/bitnami/scripts/etcd";

/// Returns the image `quorate`.
pub(crate) fn archive(release: &Release) -> Result<Vec<u8>> {
    let mut files = common_files(release)?;
    // A new volume gets the owner of the folder that it covers. Any user can see that the usual folder of etcd is empty.
    files.add_folder(&VOLUME[1..], 0o700, USER_ID);
    files.add_folder("var/lib/etcd", 0o755, USER_ID);
    let mut layout = Layout::default();
    layout.add(release, &files, &config())?;
    layout.archive("localhost/quorate", &[VERSION.to_owned()], release.seconds)
}

/// Returns the image that is laid out as etcd's, for all processors. `authorities` are certificates in PEM.
pub(crate) fn etcd_archive(releases: &[Release], authorities: &[u8]) -> Result<Vec<u8>> {
    let layout = for_all(releases, authorities, &etcd_config(), |files| {
        files.add_folder("var/etcd", 0o755, 0);
        files.add_folder("var/lib/etcd", 0o755, 0);
    })?;
    layout.archive("localhost/quorate/etcd", &etcd_tags(), releases[0].seconds)
}

/// Returns the image for Bitnami's charts, in the same way.
pub(crate) fn bundled_archive(releases: &[Release], authorities: &[u8]) -> Result<Vec<u8>> {
    let layout = for_all(releases, authorities, &bundled_config(), |files| {
        for script in SCRIPTS {
            let path = format!("{}/{script}", &SCRIPT_FOLDER[1..]);
            files.add_link(&path, "/usr/local/bin/quoratectl");
        }
        for (name, program) in ETCD_NAMES {
            let target = format!("/usr/local/bin/{program}");
            files.add_link(&format!("opt/bitnami/etcd/bin/{name}"), &target);
        }
        files.add_folder("bitnami/etcd", 0o755, BUNDLED_USER_ID);
    })?;
    layout.archive(
        "localhost/quorate/bundled",
        &etcd_tags(),
        releases[0].seconds,
    )
}

fn for_all(
    releases: &[Release],
    authorities: &[u8],
    config: &Json,
    add_own_files: fn(&mut Tree),
) -> Result<Layout> {
    let mut layout = Layout::default();
    for release in releases {
        let mut files = common_files(release)?;
        add_own_files(&mut files);
        files.add_file(&AUTHORITIES[1..], authorities);
        layout.add(release, &files, config)?;
    }
    Ok(layout)
}

/// Returns the tags in the styles of etcd and of kubeadm.
pub(crate) fn etcd_tags() -> [String; 2] {
    ["v", ""].map(|prefix| format!("{prefix}{ETCD_VERSION}-quorate.{VERSION}"))
}

/// Returns the files that all images have.
fn common_files(release: &Release) -> Result<Tree> {
    let mut tree = Tree::default();
    tree.add_program("usr/local/bin/quorate", &release.server[..]);
    tree.add_program("usr/local/bin/quoratectl", &release.ctl[..]);
    for (name, program) in ETCD_NAMES {
        tree.add_link(&format!("usr/local/bin/{name}"), program);
    }
    for library in &release.libraries {
        if library.is_shared() {
            tree.add_program(library.path.trim_start_matches('/'), &library.bytes[..]);
        }
        if let Some(package) = &library.package
            && let Some(copyright) = &package.copyright
        {
            let path = format!("usr/share/doc/{}/copyright", package.name);
            tree.add_file(&path, &copyright[..]);
        }
    }
    add_notices(&mut tree, release, "usr/share/doc/quorate");
    tree.add_file("usr/share/doc/quorate/LICENSE", source_file("LICENSE")?);
    let user = format!("quorate:x:{USER_ID}:{USER_ID}::{VOLUME}:/sbin/nologin");
    tree.add_file(
        "etc/passwd",
        format!("root:x:0:0::/:/sbin/nologin\n{user}\n"),
    );
    tree.add_file("etc/group", format!("root:x:0:\nquorate:x:{USER_ID}:\n"));
    tree.add_file("etc/hosts", "127.0.0.1 localhost\n::1 localhost\n");
    tree.add_file("etc/nsswitch.conf", "hosts: files dns\n");
    tree.add_folder("dev", 0o755, 0);
    tree.add_folder("proc", 0o555, 0);
    tree.add_folder("tmp", 0o1777, 0);
    Ok(tree)
}

fn config() -> Json {
    json!({
        "User": format!("{USER_ID}:{USER_ID}"),
        "Env": ["PATH=/usr/local/bin"],
        "Cmd": ["/usr/local/bin/quorate"],
        "WorkingDir": VOLUME,
        "Volumes": { VOLUME: {} },
        "ExposedPorts": { "2379/tcp": {}, "2380/tcp": {} },
        "StopSignal": "SIGTERM",
        "Healthcheck": {
            "Test": ["CMD", "/usr/local/bin/quoratectl", "endpoint", "health", "--liveness"],
            "Interval": 10 * NANOSECONDS_PER_SECOND,
            "Timeout": 10 * NANOSECONDS_PER_SECOND,
            "StartPeriod": 60 * NANOSECONDS_PER_SECOND,
            "Retries": 3,
        },
        "Labels": {
            "org.opencontainers.image.title": "Quorate",
            "org.opencontainers.image.version": VERSION,
        },
    })
}

/// Source: etcd v3.7.1 `Dockerfile`.
fn etcd_config() -> Json {
    json!({
        "Env": [
            "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
            format!("SSL_CERT_FILE={AUTHORITIES}"),
        ],
        "Cmd": ["/usr/local/bin/etcd"],
        "WorkingDir": "/var/lib/etcd/",
        "ExposedPorts": { "2379/tcp": {}, "2380/tcp": {} },
        "Labels": {
            "org.opencontainers.image.title": "Quorate",
            "org.opencontainers.image.version": VERSION,
        },
    })
}

fn bundled_config() -> Json {
    let mut config = etcd_config();
    config["User"] = BUNDLED_USER_ID.to_string().into();
    config["Entrypoint"] = json!([format!("{SCRIPT_FOLDER}/entrypoint.sh")]);
    config["Cmd"] = json!([format!("{SCRIPT_FOLDER}/run.sh")]);
    config["WorkingDir"] = "/".into();
    config
}
