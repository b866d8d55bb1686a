//! An archive of container images that have one layer.
//!
//! Source: OCI Image Format Specification 1.1, `image-layout.md`, `image-index.md`, `manifest.md`, `config.md`.

use serde_json::{Value as Json, json};

use crate::archive::Tree;
use crate::release::Release;
use crate::{Result, tools};

/// An image layout.
#[derive(Default)]
pub(crate) struct Layout {
    tree: Tree,
    /// Descriptors of the images.
    images: Vec<Json>,
    /// Paths of the configuration and the layer of the first image.
    first: Option<(String, String)>,
}

impl Layout {
    /// Adds the image for one processor.
    pub(crate) fn add(&mut self, release: &Release, files: &Tree, config: &Json) -> Result<()> {
        let files = files.to_tar(release.seconds)?;
        let created = tools::date(release.seconds, "%FT%TZ")?;
        let config = json!({
            "created": created,
            "architecture": release.architecture,
            "os": "linux",
            "config": config,
            "rootfs": { "type": "layers", "diff_ids": [digest(&files)?] },
            "history": [{ "created": created, "created_by": "cargo xtask dist" }],
        });
        let (layer, layer_path) = self.add_blob("layer.v1.tar+gzip", tools::gzip(&files)?)?;
        let (config, config_path) = self.add_blob("config.v1+json", config.to_string().into())?;
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": media_type("manifest.v1+json"),
            "config": config,
            "layers": [layer],
        });
        let (mut image, _) = self.add_blob("manifest.v1+json", manifest.to_string().into())?;
        image["platform"] = json!({ "architecture": release.architecture, "os": "linux" });
        self.images.push(image);
        self.first.get_or_insert((config_path, layer_path));
        Ok(())
    }

    /// Returns a tar archive in which each tag names the image, or an index if there are several. It also has the
    /// `manifest.json` that `docker load` needs, for the first image.
    pub(crate) fn archive(mut self, name: &str, tags: &[String], seconds: u64) -> Result<Vec<u8>> {
        let top = match &self.images[..] {
            [only] => only.clone(),
            all => self.add_blob("index.v1+json", index(all).into())?.0,
        };
        let names = Vec::from_iter(tags.iter().map(|tag| format!("{name}:{tag}")));
        let tagged = Vec::from_iter(tags.iter().zip(&names).map(|(tag, name)| {
            let mut top = top.clone();
            top["annotations"] = json!({ "io.containerd.image.name": name, "org.opencontainers.image.ref.name": tag });
            top
        }));
        let (config, layer) = self.first.ok_or("there is no image")?;
        let docker = json!([{ "Config": config, "RepoTags": names, "Layers": [layer] }]);
        self.tree
            .add_file("oci-layout", r#"{"imageLayoutVersion":"1.0.0"}"#);
        self.tree.add_file("index.json", index(&tagged));
        self.tree.add_file("manifest.json", docker.to_string());
        self.tree.to_tar(seconds)
    }

    /// Adds a blob, and returns its descriptor and its path.
    fn add_blob(&mut self, kind: &str, bytes: Vec<u8>) -> Result<(Json, String)> {
        let digest = digest(&bytes)?;
        let path = format!("blobs/{}", digest.replace(':', "/"));
        let descriptor =
            json!({ "mediaType": media_type(kind), "digest": digest, "size": bytes.len() });
        self.tree.add_file(&path, bytes);
        Ok((descriptor, path))
    }
}

fn index(manifests: &[Json]) -> String {
    json!({ "schemaVersion": 2, "mediaType": media_type("index.v1+json"), "manifests": manifests })
        .to_string()
}

fn digest(bytes: &[u8]) -> Result<String> {
    Ok(format!("sha256:{}", tools::checksum("sha256sum", bytes)?))
}

fn media_type(kind: &str) -> String {
    format!("application/vnd.oci.image.{kind}")
}
