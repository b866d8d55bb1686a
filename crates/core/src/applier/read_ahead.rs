//! Read-ahead for the entries behind a write that needed the database file, so that they do not each need a job.
use quorate_backend::ApplyTxn;
use quorate_mvcc::{Error, Store, WorkMeter};
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb::request_op;
use raft::eraftpb::{Entry, EntryType};

use super::batch::entry_work;
use crate::Request;
use crate::ids::is_request_of;
use crate::internal_raft_request::{self, Content};

/// Entries whose values are to be loaded into the cache. An entry that does not find its values there becomes a long write.
pub(crate) struct ReadAhead {
    entries: Vec<Entry>,
    /// This member. It builds responses only to its own requests.
    member: MemberId,
    work_max: usize,
}

impl ReadAhead {
    /// Takes as many of the entries as `work_max` allows.
    pub(crate) fn new<'a>(
        entries: impl Iterator<Item = &'a Entry>,
        member: MemberId,
        work_max: usize,
    ) -> Self {
        let meter = WorkMeter::new(work_max);
        let entries = entries.take_while(|entry| meter.charge(entry_work(entry)).is_ok());
        Self {
            entries: entries.cloned().collect(),
            member,
            work_max,
        }
    }

    /// Loads the values that the entries will need into the cache, until `work_max` is spent. Returns the index of the
    /// last finished entry, or 0.
    pub(super) fn run(self, kv: &Store, txn: &ApplyTxn) -> u64 {
        let meter = WorkMeter::new(self.work_max);
        let mut finished = 0;
        for entry in &self.entries {
            let is_own = is_request_of(self.member.0, internal_raft_request::peek_id(&entry.data));
            // Other errors occur again when the entry is applied, and are handled there.
            if let Some(write) = key_write(entry)
                && let Err(Error::Interrupted) = kv.read_ahead(txn, &meter, &write, is_own)
            {
                break;
            }
            finished = entry.index;
        }
        finished
    }
}

/// Decodes the request of an entry if it is a put, a deletion or a transaction.
fn key_write(entry: &Entry) -> Option<request_op::Request> {
    if entry.get_entry_type() != EntryType::EntryNormal {
        return None;
    }
    let Content::Request(request) = internal_raft_request::decode(&entry.data).ok()?.content else {
        return None;
    };
    match *request {
        Request::Put(put) => Some(request_op::Request::RequestPut(put)),
        Request::DeleteRange(delete) => Some(request_op::Request::RequestDeleteRange(delete)),
        Request::Txn(txn) => Some(request_op::Request::RequestTxn(txn)),
        _ => None,
    }
}
