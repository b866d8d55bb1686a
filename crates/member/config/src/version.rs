//! Version information of this binary.

use quorate_proto::Version;

/// The etcd release that this server is compatible with. Tools read it as the version of the server.
pub const ETCD_VERSION: &str = "3.7.1";

/// The cluster version that Quorate members agree on.
pub const CLUSTER_VERSION: &str = "3.7.0";

/// The release of this program.
pub const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// The commit of this build, if the build provides it.
pub const GIT_SHA: &str = match option_env!("QUORATE_GIT_SHA") {
    Some(sha) => sha,
    None => "Not provided",
};

/// The first two numbers of [`ETCD_VERSION`].
pub const MAJOR_MINOR: (u32, u32) = (3, 7);

/// Version of etcd that a member reports to clients and to other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reported {
    /// Version of the server.
    pub server: &'static str,
    /// Highest cluster version in which the member runs.
    pub cluster: &'static str,
    /// The first two numbers of that.
    pub major_minor: (u32, u32),
}

impl Reported {
    /// The version whose behaviour Quorate has.
    pub const DEFAULT: Self = Self {
        server: ETCD_VERSION,
        cluster: CLUSTER_VERSION,
        major_minor: MAJOR_MINOR,
    };
    /// The version for a cluster of etcd 3.8.
    pub const NEXT: Self = Self {
        server: "3.8.0",
        cluster: "3.8.0",
        major_minor: (3, 8),
    };
}

/// Parses the first two numbers of `X.Y.Z`; returns `None` for any other text.
pub fn major_minor(text: &str) -> Option<(u32, u32)> {
    let version = Version::parse(text)?;
    Some((
        u32::try_from(version.major).ok()?,
        u32::try_from(version.minor).ok()?,
    ))
}

/// Returns the operating system by its Go name.
pub fn os() -> &'static str {
    std::env::consts::OS
}

/// Returns the processor architecture by its Go name.
pub fn arch() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        "powerpc64" if cfg!(target_endian = "little") => "ppc64le",
        "powerpc64" => "ppc64",
        other => other,
    }
}

/// Returns the four lines that `--version` prints.
pub fn text() -> String {
    format!(
        "etcd Version: {ETCD_VERSION}\n\
         Git SHA: {GIT_SHA}\n\
         Go Version: none (quorate {RELEASE} is written in Rust)\n\
         Go OS/Arch: {}/{}\n",
        os(),
        arch()
    )
}
