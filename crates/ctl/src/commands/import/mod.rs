//! The command `import`. It uses only etcd's API.

mod write;

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use quorate_insight::text::escape;
use quorate_kubernetes::Encoding;

use self::write::Counts;
use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::Flag;
use crate::cli::invocation::Invocation;
use crate::failure::{Failure, Outcome};
use crate::progress::Progress;
use crate::shared::export_file::Reader;
use crate::terminal::{print, print_error};

const OVERWRITE: Flag<bool> = Flag::new("overwrite", "overwrite existing keys");
const TO_PREFIX: Flag<String> = Flag::new(
    "to-prefix",
    "import under this prefix instead of the original one",
);

pub(crate) const COMMAND: Command = Command::new(
    "import [options] <file>",
    "Imports keys from an export file (- for standard input)",
    |call| block_on(import(call)),
)
.under(Heading::KeyValue)
.flags(&[&OVERWRITE, &TO_PREFIX]);

/// Most keys in a transaction of an import, and the size that it exceeds only for a single key.
const BATCH_KEYS_MAX: usize = 32;
const BATCH_BYTES: usize = 256 << 10;

/// Runs `import`: checks the whole file, and then writes its keys in batches. Without `--overwrite`, existing keys with
/// another value are kept, and the command fails at the end.
async fn import(invocation: Invocation) -> Outcome {
    let [path] = &invocation.args[..] else {
        return Err(Failure::bad_args("import needs one file"));
    };
    let path = Path::new(OsStr::from_bytes(path)).to_owned();
    let flags = &invocation.flags;
    let to_prefix = flags.is_given(&TO_PREFIX).then(|| flags.bytes(&TO_PREFIX));
    let mut reader = Reader::open(&path, to_prefix)?;
    if reader.changes_separator()
        && let Some((key, _)) = reader.next_key()?
    {
        print_error(&format!(
            "Warning: only one of the two prefixes ends with a slash, so the first key becomes {}",
            escape(&key)
        ));
    }
    reader.rewind()?;
    // The whole file is read once before any write, so that a damaged file changes nothing.
    let mut progress = Progress::default();
    let mut total = 0_u64;
    while reader.next_key()?.is_some() {
        total += 1;
        progress.show(|| format!("checking the file: {total} keys"));
    }
    progress.end();
    reader.rewind()?;
    let ctx = invocation.connect().await?;
    let mut counts = Counts::default();
    let mut batch = Vec::new();
    let mut bytes = 0;
    let mut done = 0_u64;
    while let Some((key, value)) = reader.next_key()? {
        progress.show(|| format!("importing: {done} of {total} keys"));
        done += 1;
        // The transaction has the key in a comparison, a put and a read.
        let size = 3 * key.len() + value.len();
        // Clients of Kubernetes miss objects that share a revision.
        let is_object = Encoding::of(&value).is_some();
        if batch.len() == BATCH_KEYS_MAX || bytes + size > BATCH_BYTES || is_object {
            counts.write(&ctx, &std::mem::take(&mut batch)).await?;
            bytes = 0;
        }
        bytes += size;
        batch.push((key, value));
    }
    counts.write(&ctx, &batch).await?;
    progress.end();
    print(
        format!(
            "Wrote {} keys. {} were already up to date.\n",
            counts.written, counts.equal
        )
        .as_bytes(),
    );
    match counts.first_different {
        None => Ok(()),
        Some(key) => Err(Failure::error(format!(
            "{} keys exist with a different value and were kept, such as {}; use --overwrite to replace them",
            counts.different,
            escape(&key)
        ))),
    }
}
