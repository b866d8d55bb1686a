//! Writes as v3 transactions.
use bytes::Bytes;
use quorate_mvcc::{OpResult, TxnResult};
use quorate_proto::etcdserverpb::compare::{CompareResult, TargetUnion};
use quorate_proto::etcdserverpb::{Compare, RangeRequest, RequestOp, TxnRequest};
use quorate_proto::mvccpb::KeyValue;

use crate::form::decimal;
use crate::layout::{Indexes, Part, REFRESH, decode, format_ttl};
use crate::{
    Action, Condition, DEPTH_MAX, Error, ErrorCode, Event, KeyPath, Node, Operation, Tree, Write,
    txn,
};

/// Maximum number of existing names that a creation in order skips. The next existing one is an error.
const NAMES_SKIPPED_MAX: usize = 1_024;

/// Number of digits in the name of a node that is created in order.
const NAME_DIGITS: usize = 20;

/// Write whose transaction is on its way. It converts the result of the transaction to the event.
#[derive(Clone, Debug)]
pub struct Plan {
    action: Action,
    /// Node after the write, without its indexes.
    node: Node,
    /// True if the node before the write is a directory, if there is one.
    was_dir: bool,
    is_refresh: bool,
    number: u64,
    indexes: Indexes,
    time_ns: i64,
}

/// Transaction and plan while they are built.
///
/// **Invariant:** the first three operations return the previous records of the node's own, `created` and `ttl` key, unless
/// the action is a creation.
struct Draft {
    compares: Vec<Compare>,
    ops: Vec<RequestOp>,
    plan: Plan,
    /// True if the node has a TTL before or after the write.
    has_ttl: bool,
}

impl Plan {
    /// Returns the name of a node that is created in order; otherwise 0.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Takes the puts out of the transaction of a removal, so that a store without space accepts it. Other writes stay the same.
    ///
    /// The removal then looks like one of a v3 client: watches get the action `delete`.
    pub fn omit_puts_of_removal(&self, request: &mut TxnRequest) {
        if self.action.is_removal() {
            request.success.retain(|op| !txn::is_put(op));
        }
    }

    /// Returns the event, or `None` if the transaction did nothing because the tree had changed. Plan the write again then.
    ///
    /// # Errors
    /// A record in the result cannot be decoded.
    pub fn finish(self, result: &TxnResult) -> Result<Option<Event>, Error> {
        if !result.succeeded {
            return Ok(None);
        }
        let index = self.indexes.index(result.revision);
        let prev_node = self.prev_node(&result.responses)?;
        let mut node = Node {
            modified_index: index,
            created_index: index,
            ..self.node
        };
        // Complete the planned node with the parts that depend on the previous one.
        match &prev_node {
            Some(prev) if self.action.is_removal() => node = prev.removed_at(index),
            Some(prev) => {
                // A set replaces the node. Other writes keep its creation.
                if self.action != Action::Set {
                    node.created_index = prev.created_index;
                }
                if self.is_refresh && !node.is_dir {
                    node.value.clone_from(&prev.value);
                }
            }
            None => {}
        }
        Ok(Some(Event {
            action: self.action,
            node,
            prev_node,
            index,
            time_ns: self.time_ns,
        }))
    }

    /// Builds the node as it was before the write; `None` if it is new. The first three results of the transaction have
    /// the previous records of its own, its `created` and its `ttl` key.
    fn prev_node(&self, responses: &[OpResult]) -> Result<Option<Node>, Error> {
        let record = |at: usize| -> Result<Option<KeyValue>, Error> {
            let record = match responses.get(at) {
                Some(OpResult::Put { prev, .. }) => prev.as_ref(),
                Some(OpResult::Delete { prevs, .. }) => prevs.first(),
                Some(OpResult::Range(range)) => range.kvs.first(),
                _ => None,
            };
            record.map(decode).transpose()
        };
        let node_record = record(0)?;
        if self.action == Action::Create {
            return Ok(None);
        }
        let Some(node_record) = node_record else {
            return Ok(None);
        };
        let created = record(1)?;
        let ttl = record(2)?;
        Ok(Some(self.indexes.node(
            self.node.path.clone(),
            self.was_dir,
            &node_record,
            created.as_ref(),
            ttl.as_ref(),
        )))
    }
}

impl Tree<'_> {
    /// Returns the transaction for a write, and the plan that takes its result.
    ///
    /// A node that is created in order is named by the next index, or by `number_min` if that is larger. A caller with several
    /// such writes on their way passes the last [`Plan::number`] plus one, so that they do not conflict.
    ///
    /// Source: etcd v3.4.16 etcdserver/api/v2store/store.go, for the rules and the order of the errors.
    ///
    /// # Errors
    /// The error of the write at this revision. It is final only if the revision was current after the request arrived.
    pub fn plan(
        &self,
        now_ns: i64,
        write: &Write,
        number_min: u64,
    ) -> Result<(TxnRequest, Plan), Error> {
        // A creation in order only adds a child to the root. A compare-and-delete fails later with "not a file", as in
        // etcd.
        let may_be_root = matches!(
            write.operation,
            Operation::CreateInOrder | Operation::CompareAndDelete(_)
        );
        if write.path.is_root() && !may_be_root {
            return Err(self.error(ErrorCode::RootReadOnly, "/"));
        }
        let mut draft = self.draft(now_ns, write.operation.action(), &write.path);
        match &write.operation {
            Operation::Set | Operation::Create => self.create(&mut draft, write)?,
            Operation::CreateInOrder => {
                self.choose_name(&mut draft, number_min)?;
                self.create(&mut draft, write)?;
            }
            Operation::Update => self.update(&mut draft, write, None)?,
            Operation::CompareAndSwap(condition) => {
                self.update(&mut draft, write, Some(condition))?
            }
            Operation::CompareAndDelete(condition) => {
                let node = self.require(&mut draft, Some(condition))?;
                self.remove(&mut draft, &node, false)?;
            }
            Operation::Delete | Operation::DeleteRecursively => {
                let node = self.require(&mut draft, None)?;
                let is_recursive = write.operation == Operation::DeleteRecursively;
                if node.is_dir && !is_recursive && !write.is_dir {
                    return Err(self.error(ErrorCode::NotFile, &write.path));
                }
                self.remove(&mut draft, &node, is_recursive)?;
            }
        }
        Ok(self.complete(draft))
    }

    /// Returns the transaction that removes a node whose time is over, and its plan. If the node is gone or has lost
    /// its TTL, as after a write of a v3 client, the transaction removes only the leftover `ttl` key, and there is no
    /// plan. Returns `None` if there is no `ttl` key, or the node has not expired yet.
    ///
    /// # Errors
    /// The store fails.
    pub fn plan_expiry(
        &self,
        now_ns: i64,
        path: &KeyPath,
    ) -> Result<Option<(TxnRequest, Option<Plan>)>, Error> {
        let ttl_key = self.layout.part(Part::Ttl, path);
        let Some(ttl) = self.record(&ttl_key)? else {
            return Ok(None);
        };
        let is_unchanged = txn::modified_at(ttl_key.clone(), ttl.mod_revision);
        match self.find(path)? {
            Some((node, _)) if node.expiration_ns.is_some_and(|at| at > now_ns) => Ok(None),
            Some((node, revision)) if node.expiration_ns.is_some() => {
                let mut draft = self.draft(now_ns, Action::Expire, path);
                let key = self.layout.node(path, node.is_dir);
                draft
                    .compares
                    .extend([is_unchanged, txn::modified_at(key, revision)]);
                self.remove(&mut draft, &node, true)?;
                let (request, plan) = self.complete(draft);
                Ok(Some((request, Some(plan))))
            }
            _ => {
                let request = TxnRequest {
                    compare: vec![is_unchanged],
                    success: vec![txn::take(ttl_key)],
                    failure: Vec::new(),
                };
                Ok(Some((request, None)))
            }
        }
    }

    /// Begins the transaction and the plan for an action on `path`. It has no operations yet, and one comparison, which
    /// fails it if an import has begun meanwhile.
    fn draft(&self, time_ns: i64, action: Action, path: &KeyPath) -> Draft {
        let mut compares = Vec::with_capacity(4);
        compares.push(self.same_indexes());
        let node = Node {
            path: path.clone(),
            ..Node::default()
        };
        Draft {
            compares,
            ops: Vec::with_capacity(5),
            plan: Plan {
                action,
                node,
                was_dir: false,
                is_refresh: false,
                number: 0,
                indexes: self.indexes,
                time_ns,
            },
            has_ttl: false,
        }
    }

    /// Returns a comparison that holds if no import has begun since this revision.
    pub(crate) fn same_indexes(&self) -> Compare {
        txn::modified_at(self.layout.import.clone(), self.indexes.import_revision)
    }

    /// Adds the puts that watches need to rebuild the event: the action and, if the node has or had a TTL, the time of
    /// the write. A refresh records no time, since no watch sees it. Returns the transaction and its plan.
    fn complete(&self, mut draft: Draft) -> (TxnRequest, Plan) {
        let plan = draft.plan;
        let action = if plan.is_refresh {
            REFRESH
        } else {
            plan.action.name()
        };
        draft.ops.push(txn::put(self.layout.action.clone(), action));
        if draft.has_ttl && !plan.is_refresh {
            draft
                .ops
                .push(txn::put(self.layout.time.clone(), plan.time_ns.to_string()));
        }
        let request = TxnRequest {
            compare: draft.compares,
            success: draft.ops,
            failure: Vec::new(),
        };
        (request, plan)
    }

    /// Chooses the number of a node that is created in order, and appends it to the draft's path. The number is at
    /// least `number_min`, and above both the tree's index and the last name given, which the draft also updates. Up to
    /// `NAMES_SKIPPED_MAX` names that exist already are skipped.
    ///
    /// Differs from etcd: a transaction cannot know its own revision, so concurrent writes make the name differ from the index.
    /// The names in a directory still grow in the order of the writes, also if earlier ones were deleted.
    fn choose_name(&self, draft: &mut Draft, number_min: u64) -> Result<(), Error> {
        let dir = draft.plan.node.path.clone();
        let key = self.layout.last_name(&dir);
        let record = self.record(&key)?;
        // A v3 client may have written something other than a name into the key.
        let last_number = match &record {
            Some(record) if record.value.len() == NAME_DIGITS => {
                decimal(&record.value).filter(|number| *number < u64::MAX)
            }
            _ => None,
        };
        let highest_used = self.index().max(last_number.unwrap_or(0));
        let mut number = number_min.max(highest_used.saturating_add(1));
        for _ in 0..NAMES_SKIPPED_MAX {
            let is_free = self.find(&dir.numbered_child(number)?)?.is_none();
            if is_free {
                break;
            }
            number = number.saturating_add(1);
        }
        let name = Bytes::from(format!("{number:0NAME_DIGITS$}"));
        // Concurrent writes succeed as long as their names grow. Without a valid last name, the key must be unchanged.
        let condition = if last_number.is_some() {
            let name = TargetUnion::Value(name.clone());
            txn::compare(key.clone(), Bytes::new(), CompareResult::Less, name)
        } else {
            let mod_revision = record.map_or(0, |record| record.mod_revision);
            txn::modified_at(key.clone(), mod_revision)
        };
        draft.compares.push(condition);
        draft.ops.push(txn::put(key, name));
        draft.plan.node.path = dir.numbered_child(number)?;
        draft.plan.number = number;
        Ok(())
    }

    /// Adds the comparisons and operations of a set or a creation to the draft, including those for missing ancestors. Fails if
    /// an ancestor is a file, if a directory is in the way, if a creation finds any node there, or if a refresh finds
    /// none.
    fn create(&self, draft: &mut Draft, write: &Write) -> Result<(), Error> {
        let layout = self.layout;
        let path = draft.plan.node.path.clone();
        let is_set = draft.plan.action == Action::Set;
        draft.plan.is_refresh = is_set && write.is_refresh;
        let prev = if draft.plan.is_refresh {
            Some(self.existing(&path)?)
        } else {
            self.find(&path)?
        };
        let new_ancestors = self.require_ancestors(draft, &path)?;
        match &prev {
            Some(_) if !is_set => return Err(self.error(ErrorCode::NodeExists, &path)),
            Some((prev, _)) if prev.is_dir => return Err(self.error(ErrorCode::NotFile, &path)),
            Some((prev, _)) => draft.has_ttl = prev.expiration_ns.is_some(),
            None => path.check_removable()?,
        }
        let file_key = layout.node(&path, false);
        let dir_key = layout.node(&path, true);
        let created_key = layout.part(Part::Created, &path);
        draft.compares.push(txn::absent(dir_key.clone()));
        if !is_set {
            draft.compares.push(txn::absent(file_key.clone()));
        } else if draft.plan.is_refresh {
            draft.compares.push(txn::present(file_key.clone()));
        }
        if write.is_dir {
            // The directory replaces a file of the same path.
            draft
                .ops
                .extend([txn::take(file_key), txn::take(created_key)]);
        } else {
            // A refresh keeps the value.
            let value = (!draft.plan.is_refresh).then(|| write.value.clone());
            draft.ops.push(txn::replace(file_key, value));
            if is_set {
                // A put keeps the create revision of an existing key, but a set renews the created index.
                draft
                    .ops
                    .push(txn::replace(created_key, Some(Bytes::new())));
            }
        }
        self.set_content(draft, write, write.is_dir);
        // The ancestors come only now, because the first three operations must return the node's previous records.
        draft.ops.extend(new_ancestors);
        if write.is_dir {
            draft.ops.push(txn::put(dir_key, ""));
        }
        Ok(())
    }

    /// Adds comparisons that each ancestor is still a directory or still missing. Returns the puts that create the missing
    /// ones. Fails if an ancestor is a file.
    fn require_ancestors(
        &self,
        draft: &mut Draft,
        path: &KeyPath,
    ) -> Result<Vec<RequestOp>, Error> {
        let mut ops = Vec::new();
        for ancestor in path.ancestors() {
            let dir = self.layout.node(&ancestor, true);
            if self.has_directory(&ancestor)? {
                draft.compares.push(txn::present(dir));
            } else {
                let file = self.layout.node(&ancestor, false);
                draft
                    .compares
                    .extend([txn::absent(dir.clone()), txn::absent(file)]);
                ops.push(txn::put(dir, ""));
            }
        }
        Ok(ops)
    }

    /// Sets the content of the planned node, and adds the operation that replaces or deletes its `ttl` key.
    fn set_content(&self, draft: &mut Draft, write: &Write, is_dir: bool) {
        let node = &mut draft.plan.node;
        node.is_dir = is_dir;
        node.value = (!is_dir).then(|| write.value.clone());
        node.expiration_ns = write.expiration_ns(draft.plan.time_ns);
        draft.has_ttl |= write.ttl_s.is_some();
        let ttl_key = self.layout.part(Part::Ttl, &node.path);
        let ttl_op = match (node.expiration_ns, write.ttl_s) {
            (Some(expiration_ns), Some(ttl_s)) => {
                txn::replace(ttl_key, Some(format_ttl(expiration_ns, ttl_s)))
            }
            _ => txn::take(ttl_key),
        };
        draft.ops.push(ttl_op);
    }

    /// Returns the existing node at the draft's path, which must be a file that meets `condition` if there is one. Adds
    /// comparisons that this still holds, and that the node keeps its type.
    fn require(&self, draft: &mut Draft, condition: Option<&Condition>) -> Result<Node, Error> {
        let (node, revision) = self.existing(&draft.plan.node.path)?;
        let key = self.layout.node(&node.path, node.is_dir);
        if !node.is_dir {
            draft
                .compares
                .push(txn::absent(self.layout.node(&node.path, true)));
        }
        let Some(condition) = condition else {
            draft.compares.push(txn::present(key));
            return Ok(node);
        };
        let Some(value) = &node.value else {
            return Err(self.error(ErrorCode::NotFile, &node.path));
        };
        if let Some(cause) = condition.mismatch(value, node.modified_index) {
            return Err(self.error(ErrorCode::CompareFailed, cause));
        }
        // A condition without an index still holds after a concurrent write of the same value.
        let still_holds = if condition.index == 0 {
            txn::has_value(key, value.clone())
        } else {
            txn::modified_at(key, revision)
        };
        draft.compares.push(still_holds);
        Ok(node)
    }

    /// Plans the update of an existing node, or a compare-and-swap if there is a condition. A refresh keeps the value.
    /// A directory can only get another TTL.
    fn update(
        &self,
        draft: &mut Draft,
        write: &Write,
        condition: Option<&Condition>,
    ) -> Result<(), Error> {
        let node = self.require(draft, condition)?;
        if node.is_dir && !write.value.is_empty() {
            return Err(self.error(ErrorCode::NotFile, &node.path));
        }
        draft.plan.was_dir = node.is_dir;
        draft.plan.is_refresh = write.is_refresh;
        draft.has_ttl = node.expiration_ns.is_some();
        let value = (!write.is_refresh).then(|| write.value.clone());
        draft.ops.extend([
            txn::replace(self.layout.node(&node.path, node.is_dir), value),
            // The `created` key does not change. It is read because the event needs it for the previous node.
            txn::get(self.layout.part(Part::Created, &node.path)),
        ]);
        self.set_content(draft, write, node.is_dir);
        Ok(())
    }

    /// Plans the deletion of a node, and with `is_recursive` of all below it. Otherwise a directory must be empty.
    fn remove(&self, draft: &mut Draft, node: &Node, is_recursive: bool) -> Result<(), Error> {
        let layout = self.layout;
        let path = &node.path;
        draft.plan.was_dir = node.is_dir;
        draft.has_ttl = node.expiration_ns.is_some();
        draft.ops.extend([
            txn::take(layout.node(path, node.is_dir)),
            txn::take(layout.part(Part::Created, path)),
            txn::take(layout.part(Part::Ttl, path)),
        ]);
        if !node.is_dir {
            return Ok(());
        }
        // A v3 client may have written a file of the same path, which the directory hides. Delete it too, or it would
        // appear.
        draft
            .ops
            .push(txn::delete_range(layout.node(path, false), Bytes::new()));
        let mut depth = path.depth() + 1;
        let mut has_nodes = self.has_level(path, depth)?;
        if has_nodes && !is_recursive {
            return Err(self.error(ErrorCode::DirectoryNotEmpty, path));
        }
        if is_recursive {
            // Each level of descendants is a key range. The first empty level is deleted too, so that new files at that
            // level cause no conflict.
            while depth <= DEPTH_MAX {
                for part in [Part::Node, Part::Created, Part::Ttl] {
                    let (key, range_end) = layout.level(part, depth, path);
                    draft.ops.push(txn::delete_range(key, range_end));
                }
                depth += 1;
                if !has_nodes {
                    break;
                }
                has_nodes = self.has_level(path, depth)?;
            }
        }
        // Require the first level that is not deleted to stay empty. Each node has its ancestors, so nothing is below
        // it then. If a v3 client has put parentless nodes there, the comparison could never hold, and is left out.
        if depth <= DEPTH_MAX && !self.has_level(path, depth)? {
            draft
                .compares
                .push(txn::empty(layout.level(Part::Node, depth, path)));
        }
        Ok(())
    }

    /// Returns true if there is a node below `dir` whose whole path has `depth` names.
    fn has_level(&self, dir: &KeyPath, depth: usize) -> Result<bool, Error> {
        let (key, range_end) = self.layout.level(Part::Node, depth, dir);
        let request = RangeRequest {
            key,
            range_end,
            revision: self.revision,
            count_only: true,
            ..RangeRequest::default()
        };
        Ok(self.reader.range(&request)?.count > 0)
    }
}
