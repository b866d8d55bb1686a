//! The container image: one layer with the programs and their libraries.
//!
//! Source: OCI Image Format Specification 1.1, `image-layout.md`, `manifest.md`, `config.md`.

use serde_json::{Value as Json, json};

use crate::archive::Tree;
use crate::layout::{ETCD_NAMES, add_notices, source_file};
use crate::release::{Release, VERSION};
use crate::{Result, tools};

/// Id of the user and of the group. Distroless images use the same.
const USER_ID: u32 = 65532;

/// Volume and working directory, so that the default data directory is in the volume.
const VOLUME: &str = "/var/lib/quorate";

const NANOSECONDS_PER_SECOND: u64 = 1_000_000_000;

/// Returns an image layout as a tar archive. It also has the `manifest.json` that `docker load` needs.
pub(crate) fn archive(release: &Release) -> Result<Vec<u8>> {
    let mut tree = Tree::default();
    let files = root_files(release)?.to_tar(release.seconds)?;
    let config = config(release, &tools::checksum("sha256sum", &files)?)?.to_string();
    let (layer, layer_path) = add_blob(&mut tree, "layer.v1.tar+gzip", tools::gzip(&files)?)?;
    let (config, config_path) = add_blob(&mut tree, "config.v1+json", config.into())?;
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": media_type("manifest.v1+json"),
        "config": config,
        "layers": [layer],
    });
    let (mut manifest, _) = add_blob(&mut tree, "manifest.v1+json", manifest.to_string().into())?;
    let name = format!("localhost/quorate:{VERSION}");
    manifest["platform"] = json!({ "architecture": release.architecture, "os": "linux" });
    manifest["annotations"] = json!({
        "io.containerd.image.name": name,
        "org.opencontainers.image.ref.name": VERSION,
    });
    let index = json!({
        "schemaVersion": 2,
        "mediaType": media_type("index.v1+json"),
        "manifests": [manifest],
    });
    let docker = json!([{ "Config": config_path, "RepoTags": [name], "Layers": [layer_path] }]);
    tree.add_file("oci-layout", r#"{"imageLayoutVersion":"1.0.0"}"#);
    tree.add_file("index.json", index.to_string());
    tree.add_file("manifest.json", docker.to_string());
    tree.to_tar(release.seconds)
}

fn root_files(release: &Release) -> Result<Tree> {
    let mut tree = Tree::default();
    tree.add_program("usr/local/bin/quorate", &release.server[..]);
    tree.add_program("usr/local/bin/quoratectl", &release.ctl[..]);
    for (name, program) in ETCD_NAMES {
        tree.add_link(&format!("usr/local/bin/{name}"), program);
    }
    for library in &release.libraries {
        tree.add_program(library.path.trim_start_matches('/'), &library.bytes[..]);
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
    // A new volume gets the owner of the folder that it covers. The second one is the usual folder of etcd.
    tree.add_folder(&VOLUME[1..], 0o700, USER_ID);
    tree.add_folder("var/lib/etcd", 0o700, USER_ID);
    Ok(tree)
}

/// Returns the configuration. As in etcd's image, there is no entry point, so a command line begins with the program.
/// No `ETCD_*` variable is set, since the server refuses a setting that is both a variable and a flag.
fn config(release: &Release, layer_checksum: &str) -> Result<Json> {
    let created = tools::date(release.seconds, "%FT%TZ")?;
    Ok(json!({
        "created": created,
        "architecture": release.architecture,
        "os": "linux",
        "config": {
            "User": format!("{USER_ID}:{USER_ID}"),
            "Env": ["PATH=/usr/local/bin"],
            "Cmd": ["/usr/local/bin/quorate"],
            "WorkingDir": VOLUME,
            "Volumes": { VOLUME: {} },
            "ExposedPorts": { "2379/tcp": {}, "2380/tcp": {} },
            "StopSignal": "SIGTERM",
            "Healthcheck": {
                "Test": ["CMD", "/usr/local/bin/quoratectl", "endpoint", "health"],
                "Interval": 10 * NANOSECONDS_PER_SECOND,
                "Timeout": 10 * NANOSECONDS_PER_SECOND,
                "StartPeriod": 60 * NANOSECONDS_PER_SECOND,
                "Retries": 3,
            },
            "Labels": {
                "org.opencontainers.image.title": "Quorate",
                "org.opencontainers.image.version": VERSION,
            },
        },
        "rootfs": { "type": "layers", "diff_ids": [format!("sha256:{layer_checksum}")] },
        "history": [{ "created": created, "created_by": "cargo xtask dist" }],
    }))
}

/// Adds a blob, and returns its descriptor and its path.
fn add_blob(tree: &mut Tree, kind: &str, bytes: Vec<u8>) -> Result<(Json, String)> {
    let checksum = tools::checksum("sha256sum", &bytes)?;
    let descriptor = json!({
        "mediaType": media_type(kind),
        "digest": format!("sha256:{checksum}"),
        "size": bytes.len(),
    });
    let path = format!("blobs/sha256/{checksum}");
    tree.add_file(&path, bytes);
    Ok((descriptor, path))
}

fn media_type(kind: &str) -> String {
    format!("application/vnd.oci.image.{kind}")
}
