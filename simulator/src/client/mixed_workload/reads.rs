//! Reads from a member, immediately or after a read index request.
use quorate_auth::{Identity, Operation};
use quorate_core::{Error, Submission};
use quorate_mvcc::{RangeResult, RangeStreamOptions, Reader};
use quorate_proto::etcdserverpb as pb;

use super::{CheckResult, MixedWorkload, PendingOp};
use crate::check::{Mismatch, Violation, range_answer, refusal, txn_answer};
use crate::model::{Peer, Refusal};
use crate::{Canary, World};

/// Data to read.
#[derive(Clone, Debug)]
pub(super) enum Read {
    Range(pb::RangeRequest),
    /// A range that is streamed in chunks.
    Stream(pb::RangeRequest),
    Txn(pb::TxnRequest),
    /// Members and alarms.
    Members,
    /// Hash of the history up to a revision.
    Hash(i64),
    /// Check of a password for a login.
    Password {
        name: String,
        password: String,
    },
}

/// Reason why a read failed.
enum ReadError {
    Refused(Refusal),
    /// The member cannot read the data from its disk.
    Unreadable(String),
}

/// Target size of the chunks of a streamed range, in bytes.
const CHUNK_BYTES: usize = 100;

impl MixedWorkload {
    /// Starts a client's read. It runs at once if it needs no read index, otherwise when the member has confirmed one.
    pub(super) fn read(
        &mut self,
        world: &mut World,
        machine: u64,
        client: u64,
        read: Read,
        is_serializable: bool,
    ) -> CheckResult {
        let is_local = is_serializable || matches!(read, Read::Hash(_));
        if is_local {
            return self.read_now(world, machine, client, read, None);
        }
        let since = self.linearizability.newest_answered();
        if world
            .member_status(machine)
            .is_some_and(|v| v.reads_are_linearizable())
        {
            world.hit("only voter read at once");
            return self.read_now(world, machine, client, read, Some(since));
        }
        let token = world.submit(machine, |token| Submission::ReadIndex { token });
        let op = PendingOp::ReadIndex {
            read,
            client,
            since,
        };
        self.add_pending(world, machine, token, op);
        Ok(())
    }

    /// Reads from the current state of a member. `since` is the minimum index for a linearizable read.
    pub(super) fn read_now(
        &mut self,
        world: &mut World,
        machine: u64,
        client: u64,
        read: Read,
        since: Option<u64>,
    ) -> CheckResult {
        if let Read::Password { name, password } = read {
            return self.check_password(world, machine, client, name, &password);
        }
        let Some(identity) = self.identity(world, machine, client)? else {
            return Ok(());
        };
        if !self.may_read(world, machine, &identity, &read)? {
            return Ok(());
        }
        let (Some(reader), Some(index)) =
            (world.reader(machine), Self::applied_index(world, machine))
        else {
            return Ok(());
        };
        world.write_trace(|| format!("m{machine} is read at entry {index}: {read:?}"));
        match self.compare_read(world, machine, index, &reader, &read) {
            Ok(()) if world.may_fail(machine) => world.hit("damaged member was read rightly"),
            Ok(()) => {}
            Err(differs) if differs.is_forgiven(world.may_fail(machine)) => {
                world.hit("damaged member could not read");
                world.write_trace(|| differs.to_string());
                return Ok(());
            }
            Err(differs) => {
                let text = format!("m{machine} at entry {index}, asked for {read:?}, {differs}");
                return Err(Violation::new("reads are the model's", text));
            }
        }
        let epoch = world.epoch(machine);
        let revision = reader.current_revision();
        world.add_to_digest(&(machine, index, revision));
        self.linearizability
            .check_monotonic(machine, epoch, index, revision)?;
        if let Some(since) = since {
            world.hit("linearizable read");
            return self
                .linearizability
                .check_linearizable(machine, since, index);
        }
        world.hit("serializable read");
        self.linearizability.record_answer(index);
        Ok(())
    }

    fn may_read(
        &self,
        world: &mut World,
        machine: u64,
        identity: &Identity,
        read: &Read,
    ) -> CheckResult<bool> {
        let operation = match read {
            Read::Range(r) | Read::Stream(r) => Operation::Range(r),
            Read::Txn(r) => Operation::ReadOnlyTxn(r),
            Read::Members | Read::Password { .. } => Operation::MemberList,
            Read::Hash(_) => Operation::Maintenance,
        };
        self.authorize(world, machine, identity, &operation, &[])
    }

    /// Reads from a member and compares the result with the model.
    fn compare_read(
        &self,
        world: &World,
        machine: u64,
        applied_index: u64,
        reader: &Reader,
        read: &Read,
    ) -> Result<(), Mismatch> {
        match read {
            Read::Range(r) => {
                let mut got = reader.range(r).map_err(read_error);
                if let (Some(Canary::Read), Ok(got)) = (world.canary, &mut got) {
                    got.count += 1;
                }
                compare_results(
                    got,
                    |got| range_answer(&got),
                    self.model.range(applied_index, r),
                )
            }
            Read::Stream(r) => {
                let got = read_range_stream(reader, r);
                let mut expected = self.model.range(applied_index, r);
                if let Ok(answer) = &mut expected
                    && r.count_only
                {
                    answer.kvs.clear();
                }
                compare_results(got, |got| range_answer(&got), expected)
            }
            Read::Txn(r) => {
                let got = reader.txn_read_only(r).map_err(read_error);
                compare_results(
                    got,
                    |got| txn_answer(&got),
                    self.model.read_txn(applied_index, r),
                )
            }
            Read::Members => Ok(self.compare_members(world, machine, applied_index)?),
            Read::Hash(revision) => self.compare_hash(applied_index, reader, *revision),
            Read::Password { .. } => Ok(()),
        }
    }

    fn compare_members(
        &self,
        world: &World,
        machine: u64,
        applied_index: u64,
    ) -> Result<(), String> {
        let Some(status) = world.member_status(machine) else {
            return Ok(());
        };
        let members: Vec<Peer> = status.members().iter().map(Peer::from).collect();
        let expected = self.model.cluster_at(applied_index);
        if members != expected.members() {
            return Err(format!("lists {members:?}, not {:?}", expected.members()));
        }
        if *status.cluster_version() != *expected.version() {
            return Err(format!(
                "says version {}, not {}",
                status.cluster_version(),
                expected.version()
            ));
        }
        let alarms = status.alarms();
        let alarms: Vec<_> = alarms.iter().map(|a| (a.member_id, a.alarm)).collect();
        let expected = self.model.alarms_at(applied_index);
        if !alarms.iter().eq(expected.iter()) {
            return Err(format!("lists the alarms {alarms:?}, not {expected:?}"));
        }
        Ok(())
    }

    fn compare_hash(
        &self,
        applied_index: u64,
        reader: &Reader,
        revision: i64,
    ) -> Result<(), Mismatch> {
        let current = self.model.revision_at(applied_index);
        let compact = self.model.compact_at(applied_index);
        let at = if revision == 0 { current } else { revision };
        let expected = match at {
            negative if negative < 0 => return Ok(()),
            ahead if ahead > current => Err(Refusal::FutureRevision),
            gone if gone > 0 && gone < compact => Err(Refusal::Compacted),
            _ => Ok(()),
        };
        match reader.hash_kv(revision) {
            Err(error) => match read_error(error) {
                ReadError::Refused(refused) if Err(refused) == expected => Ok(()),
                ReadError::Refused(refused) => Err(format!("refuses it: {refused:?}").into()),
                ReadError::Unreadable(why) => {
                    Err(Mismatch::Unreadable(format!("cannot hash: {why}")))
                }
            },
            Ok(got) => {
                // For a revision at which the store was compacted, the member may return the hash of that compaction.
                let is_known = got.compact_revision == compact
                    || at == compact && self.model.was_compacted_at(got.compact_revision)
                    || got.compact_revision == -1;
                let hash = self.model.hash(at, got.compact_revision);
                let is_right = hash.is_none_or(|hash| hash == got.hash);
                // The hash of a compaction stays available when its revision can no longer be read.
                let is_stored = self.model.was_compacted_at(at);
                let may_be = expected.is_ok() || expected == Err(Refusal::Compacted) && is_stored;
                if may_be && (is_known || is_stored) && is_right {
                    Ok(())
                } else {
                    Err(format!("hashes to {got:?}, not {hash:?} or {expected:?}").into())
                }
            }
        }
    }
}

fn read_error(error: quorate_mvcc::Error) -> ReadError {
    let error = Error::Mvcc(error);
    match refusal(&error) {
        Some(refused) => ReadError::Refused(refused),
        None => ReadError::Unreadable(error.to_string()),
    }
}

/// Compares the result of a member's read, after `convert`, with the model's result `expected`.
fn compare_results<G, A: PartialEq + std::fmt::Debug>(
    got: Result<G, ReadError>,
    convert: impl FnOnce(G) -> Result<A, String>,
    expected: Result<A, Refusal>,
) -> Result<(), Mismatch> {
    let got = match got {
        Ok(got) => Ok(convert(got)?),
        Err(ReadError::Refused(refused)) => Err(refused),
        Err(ReadError::Unreadable(why)) => {
            return Err(Mismatch::Unreadable(format!("cannot read: {why}")));
        }
    };
    if got == expected {
        Ok(())
    } else {
        Err(format!("gives {got:?}, not {expected:?}").into())
    }
}

/// Reads a range in chunks and combines them.
fn read_range_stream(
    reader: &Reader,
    request: &pb::RangeRequest,
) -> Result<RangeResult, ReadError> {
    let options = RangeStreamOptions {
        chunk_bytes: CHUNK_BYTES,
    };
    let mut stream = reader.range_stream(request, options).map_err(read_error)?;
    let mut whole = RangeResult::default();
    while let Some(piece) = stream.next_chunk().map_err(read_error)? {
        whole.kvs.extend(piece.kvs);
        if let Some(end) = piece.end {
            whole.revision = end.revision;
            whole.more = end.more;
            whole.count = end.count;
        }
    }
    Ok(whole)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_result_is_wrong_and_failed_read_is_unreadable() {
        let compare = |got, expected| compare_results(got, Ok::<i32, String>, expected);
        assert_eq!(compare(Ok(1), Ok(1)), Ok(()));
        let is_wrong = |got, expected| matches!(compare(got, expected), Err(Mismatch::Wrong(_)));
        assert!(is_wrong(Ok(1), Ok(2)));
        assert!(is_wrong(Ok(1), Err(Refusal::Compacted)));
        assert!(is_wrong(Err(ReadError::Refused(Refusal::Compacted)), Ok(2)));
        let unreadable = compare(Err(ReadError::Unreadable("a page".to_owned())), Ok(2));
        assert!(matches!(unreadable, Err(Mismatch::Unreadable(_))));
    }
}
