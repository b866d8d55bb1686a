//! Hash that follows a database image.

#[cfg(not(feature = "aws-lc"))]
use sha2::{Digest as _, Sha256};

/// Size in bytes of the hash that follows an image.
pub const IMAGE_HASH_BYTES: usize = 32;

/// Incremental SHA-256 over the bytes of an image.
#[derive(Clone, Default)]
pub struct ImageHash(Sha256);

impl ImageHash {
    /// Returns the hash of these bytes.
    #[must_use]
    pub fn of(image: &[u8]) -> [u8; IMAGE_HASH_BYTES] {
        let mut hash = Self::default();
        hash.update(image);
        hash.finish()
    }

    /// Adds bytes to the hash.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Returns the hash of all added bytes.
    #[must_use]
    pub fn finish(self) -> [u8; IMAGE_HASH_BYTES] {
        let mut hash = [0; IMAGE_HASH_BYTES];
        hash.copy_from_slice(self.0.finalize().as_ref());
        hash
    }
}

impl std::fmt::Debug for ImageHash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ImageHash").finish_non_exhaustive()
    }
}

/// SHA-256 of aws-lc, with the methods of `sha2`.
#[cfg(feature = "aws-lc")]
#[derive(Clone)]
struct Sha256(aws_lc_rs::digest::Context);

#[cfg(feature = "aws-lc")]
impl Default for Sha256 {
    fn default() -> Self {
        Self(aws_lc_rs::digest::Context::new(&aws_lc_rs::digest::SHA256))
    }
}

#[cfg(feature = "aws-lc")]
impl Sha256 {
    fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn finalize(self) -> impl AsRef<[u8]> {
        self.0.finish()
    }
}
