//! The commands `backup` and `rollback`, which etcdctl does not have.

use super::command_tree::{Action, Command};
use super::commands::{CLUSTER, command_group, subcommand, top_level_command};
use super::flags::{Flag, Kind};

/// Expands to the flags that lead to the archive, around those of one command, whose names sort between them.
macro_rules! with_archive {
    ([$($between:expr),*] $(, $after:expr)*) => {
        &[
            Flag::text("backup-ca-file", "authorities of the S3 server's certificate"),
            Flag::text("backup-endpoint", "URL of the S3 server, if it is not Amazon's"),
            Flag::boolean("backup-instance-credentials", "ask the metadata address of the cloud for credentials"),
            Flag::text("backup-key-file", "file with the keys of an encrypted archive"),
            Flag::text("backup-proxy", "HTTP proxy on the way to the S3 server"),
            Flag::text("backup-region", "region of the bucket"),
            Flag::text("backup-url", "the same as --url"),
            Flag::boolean("backup-virtual-hosted", "put the bucket in front of the S3 server's name"),
            $($between,)*
            Flag::text("url", "the archive: s3://BUCKET/PREFIX or file:///DIR (default: ETCD_BACKUP_URL)"),
            $($after,)*
        ]
    };
}

const TIMELINE: Flag = Flag::text("timeline", "the timeline, as `backup list` shows it");
const TO_REVISION: Flag = Flag::int(
    "to-revision",
    "the moment at which this revision was written",
);
const TO_TIME: Flag = Flag::text(
    "to-time",
    "a time, such as '2026-12-26 14:05', '2026-12-26 14:05 +01:00' or '10m ago'",
);
const SKIP_DIGEST_CHECK: Flag = Flag::boolean(
    "skip-digest-check",
    "go on if an entry has another effect than on the member that archived it",
);
const BUMP_REVISION: Flag = Flag::new(
    "bump-revision",
    Kind::Int,
    "1000000000",
    "raise the revision by so much above the archive's end, and mark it as compacted; 0 keeps revision and history",
);
const TARGET_VERSION: Flag = Flag::text(
    "target-version",
    "write the file for this version of etcd: 3.5, 3.6 or 3.7; the default is that of the archived cluster",
);
const DRY_RUN: Flag = Flag::boolean("dry-run", "list all changes, and write nothing");
const FROM_SNAPSHOT: Flag = Flag::text(
    "from-snapshot",
    "take the keys from this snapshot file; --to-revision is then one of the file's",
);
const PREFIX_HEX: Flag = Flag::text(
    "prefix-hex",
    "the prefix in hexadecimal, in place of the argument",
);
const UNTIL_REVISION: Flag = Flag::int(
    "until-revision",
    "undo only the changes up to this revision, and leave the keys that were changed later",
);
const YES: Flag = Flag::boolean("yes", "do not ask");

pub(super) const BACKUP: Command = command_group(
    CLUSTER,
    "backup <subcommand>",
    "Examines and restores the archive of a continuous backup",
    &[
        subcommand(
            "delete",
            "Deletes a timeline",
            with_archive!([TIMELINE], YES),
            Action::BackupDelete,
        ),
        subcommand(
            "list",
            "Lists the revisions and times that can be restored",
            with_archive!([]),
            Action::BackupList,
        ),
        subcommand(
            "restore <filename>",
            "Writes a snapshot file with the state of one moment; by default the newest",
            with_archive!([
                BUMP_REVISION,
                SKIP_DIGEST_CHECK,
                TARGET_VERSION,
                TIMELINE,
                TO_REVISION,
                TO_TIME
            ]),
            Action::BackupRestore,
        ),
        subcommand(
            "status",
            "Shows the state of each timeline",
            with_archive!([TIMELINE]),
            Action::BackupStatus,
        ),
        subcommand(
            "verify",
            "Replays the archive, and names each object that is missing or damaged",
            with_archive!([TIMELINE]),
            Action::BackupVerify,
        ),
    ],
);

pub(super) const ROLLBACK: Command = top_level_command(
    CLUSTER,
    "rollback <prefix>",
    "Puts the keys with a prefix back to a revision, a time or a snapshot",
    with_archive!(
        [
            DRY_RUN,
            FROM_SNAPSHOT,
            PREFIX_HEX,
            SKIP_DIGEST_CHECK,
            TIMELINE,
            TO_REVISION,
            TO_TIME,
            UNTIL_REVISION
        ],
        YES
    ),
    Action::Rollback,
);
