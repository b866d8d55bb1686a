//! Everything that goes into the results, collected from the programs and from this machine.

use std::collections::BTreeMap;
use std::env;
use std::path::Path;
use std::process::Command;

use serde_json::Value as Json;

use crate::processor::Processor;
use crate::programs::{self, Library};
use crate::workspace::root;
use crate::{Result, components, manual, tools};

/// Version of the workspace.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Version of etcd that the server reports.
pub(crate) const ETCD_VERSION: &str = "3.7.1";

/// Contents of a release for one processor.
pub(crate) struct Release {
    /// Time of all files, in seconds since 1970.
    pub(crate) seconds: u64,
    /// Name of the processor, which is the same for Debian and OCI.
    pub(crate) architecture: &'static str,
    pub(crate) server: Vec<u8>,
    pub(crate) ctl: Vec<u8>,
    /// Shared libraries of both programs with the loader, or the C library that they contain.
    pub(crate) libraries: Vec<Library>,
    /// Oldest version of glibc with which the programs run; `None` if they are static.
    pub(crate) glibc_version: Option<String>,
    /// Man pages and completions, by path below `share`.
    pub(crate) help_files: BTreeMap<String, String>,
    /// Licence notices of the code in the programs, by file name.
    pub(crate) notices: BTreeMap<String, Vec<u8>>,
    /// Bill of materials as JSON.
    pub(crate) bill: String,
}

impl Release {
    /// Reads the programs in `binaries`. Those in `runnable` are built from the same sources, and run on this machine.
    pub(crate) fn read(
        processor: Processor,
        binaries: &Path,
        runnable: &Path,
        metadata: &Json,
    ) -> Result<Release> {
        let [paths, [server, ctl]] =
            [binaries, runnable].map(|dir| ["quorate", "quoratectl"].map(|name| dir.join(name)));
        let version = tools::text(Command::new(&server).env_clear().arg("--version"))?;
        if !version.contains(&format!("quorate {VERSION} "))
            || !version.contains(&format!(": {ETCD_VERSION}\n"))
        {
            return Err(format!(
                "{} is not of version {VERSION} for etcd {ETCD_VERSION}",
                server.display()
            )
            .into());
        }
        let seconds = source_date()?;
        let libraries = programs::libraries(processor, &paths)?;
        let crates = components::read(metadata)?;
        let mut notices = components::notices(&crates)?;
        let linked = libraries.iter().find(|library| !library.is_shared());
        let copyright = linked.and_then(|library| library.package.as_ref()?.copyright.clone());
        notices.extend(copyright.map(|text| ("GLIBC-NOTICES".to_owned(), text)));
        Ok(Release {
            seconds,
            architecture: processor.name,
            // The symbol table stays, since profiles and backtraces take their names from it.
            server: programs::strip(processor, &paths[0], "--strip-debug")?,
            ctl: programs::strip(processor, &paths[1], "--strip-all")?,
            glibc_version: programs::glibc_version(&paths)?,
            help_files: manual::files(&server, &ctl, &tools::date(seconds, "%F")?)?,
            notices,
            bill: components::bill(&crates, &libraries, &tools::date(seconds, "%FT%TZ")?)?,
            libraries,
        })
    }

    /// Returns the name of the results without their endings.
    pub(crate) fn name(&self) -> String {
        format!("quorate-{VERSION}-linux-{}", self.architecture)
    }
}

/// Returns `SOURCE_DATE_EPOCH`, or else the time of the last commit.
fn source_date() -> Result<u64> {
    let text = match env::var("SOURCE_DATE_EPOCH") {
        Ok(text) => text,
        Err(_) => {
            let mut git = Command::new("git");
            git.current_dir(root()).args(["log", "-1", "--format=%ct"]);
            tools::text(&mut git).map_err(|error| format!("set SOURCE_DATE_EPOCH: {error}"))?
        }
    };
    let seconds = text.trim().parse();
    Ok(seconds.map_err(|_| format!("SOURCE_DATE_EPOCH is not a number of seconds: {text:?}"))?)
}
