//! The values of a configuration file.

use std::collections::{BTreeMap, BTreeSet};

use super::document::{Content, DEPTH_MAX, Document, NodeId};
use super::events::SyntaxError;
use super::scalar;

/// A value in the configuration file.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Value {
    Null,
    Bool(bool),
    /// **Invariant:** within `i64` or `u64`.
    Int(i128),
    Float(f64),
    Text(String),
    List(Vec<Value>),
    Mapping(Mapping),
}

/// Values by key, sorted. etcd reads them in this order, so the last of several spellings of a key wins.
pub(super) type Mapping = BTreeMap<String, Entry>;

/// A value and the line of its key, counted from 1.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Entry {
    pub(super) line: u64,
    pub(super) value: Value,
}

impl Value {
    /// Returns the name of the type for messages.
    pub(super) fn kind(&self) -> &'static str {
        match self {
            Value::Null => "nothing",
            Value::Bool(_) => "a boolean",
            Value::Int(_) | Value::Float(_) => "a number",
            Value::Text(_) => "a string",
            Value::List(_) => "a list",
            Value::Mapping(_) => "a mapping",
        }
    }

    /// Returns the value as an integer; `None` if it is no number, or has a fraction. `100.0` and `1e3` count too, as
    /// in etcd.
    pub(super) fn as_integer(&self) -> Option<i128> {
        match self {
            Value::Int(number) => Some(*number),
            // Below 1e21, Go's JSON encoder prints a whole float as an integer, which etcd then accepts. `to_string`
            // prints the same shortest digits, without an exponent.
            Value::Float(number) if number.fract() == 0.0 && number.abs() < 1e21 => {
                number.to_string().parse().ok()
            }
            _ => None,
        }
    }
}

/// Returns the value of a document. Source: go-yaml v2.4.3 decode.go `decoder`, sigs.k8s.io/yaml v1.6.0 `yamlToJSONTarget`.
///
/// # Errors
///
/// Returns an error if the document has YAML that a configuration file cannot contain.
pub(super) fn decode(document: &Document) -> Result<Value, SyntaxError> {
    let mut decoder = Decoder {
        document,
        open_aliases: BTreeSet::new(),
        depth: 0,
        steps: 0,
        alias_steps: 0,
    };
    document
        .root
        .map_or(Ok(Value::Null), |id| decoder.value(id))
}

struct Decoder<'a> {
    document: &'a Document,
    /// Aliases that are being decoded.
    open_aliases: BTreeSet<NodeId>,
    depth: usize,
    steps: u64,
    /// Steps caused by aliases.
    alias_steps: u64,
}

impl Decoder<'_> {
    /// Decodes a node with all its children, and resolves aliases. Rejects cycles, too deep nesting, excessive
    /// aliasing, and NaN and infinities, which etcd cannot convert to JSON.
    fn value(&mut self, id: NodeId) -> Result<Value, SyntaxError> {
        let document = self.document;
        let node = document.node(id);
        let error = |problem: String| SyntaxError {
            line: node.line,
            problem,
        };
        self.count().map_err(error)?;
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(error(format!("nested deeper than {DEPTH_MAX} levels")));
        }
        let value = match &node.content {
            Content::Scalar {
                tag,
                text,
                is_plain,
            } => scalar::resolve(tag.as_deref(), text, *is_plain)
                .and_then(|value| match value {
                    Value::Float(number) if !number.is_finite() => {
                        Err("unsupported value: not a finite number".to_owned())
                    }
                    value => Ok(value),
                })
                .map_err(error)?,
            Content::Alias(target) => {
                if !self.open_aliases.insert(id) {
                    return Err(error("an anchor's value contains itself".to_owned()));
                }
                let value = self.value(*target)?;
                self.open_aliases.remove(&id);
                value
            }
            Content::List(items) => {
                let items = items.iter().map(|&item| self.value(item));
                Value::List(items.collect::<Result<_, _>>()?)
            }
            Content::Mapping(pairs) => {
                let mut mapping = Mapping::new();
                self.fill(pairs, &mut mapping)?;
                Value::Mapping(mapping)
            }
        };
        self.depth -= 1;
        Ok(value)
    }

    /// Decodes pairs into a mapping, and expands merge keys (`<<`). A later key replaces an earlier, equal one.
    fn fill(
        &mut self,
        pairs: &[(NodeId, NodeId)],
        mapping: &mut Mapping,
    ) -> Result<(), SyntaxError> {
        for &(key, value) in pairs {
            if self.is_merge(key) {
                self.merge(value, mapping)?;
                continue;
            }
            let line = self.document.node(key).line;
            let key = self.key(key)?;
            let value = self.value(value)?;
            mapping.insert(key, Entry { line, value });
        }
        Ok(())
    }

    /// Returns true if the node is YAML's merge key `<<`.
    fn is_merge(&self, key: NodeId) -> bool {
        matches!(&self.document.node(key).content, Content::Scalar { text, is_plain: true, .. } if text == "<<")
    }

    /// Adds the value of a merge key `<<`, one mapping or a list of them, to `mapping`. The first in a list has
    /// precedence, so it is merged last.
    fn merge(&mut self, id: NodeId, mapping: &mut Mapping) -> Result<(), SyntaxError> {
        let document = self.document;
        match &document.node(id).content {
            Content::List(items) => items
                .iter()
                .rev()
                .try_for_each(|&item| self.merge_one(item, mapping)),
            _ => self.merge_one(id, mapping),
        }
    }

    /// Adds all entries of the node `id`, which must be a mapping or an alias of one, to `mapping`.
    fn merge_one(&mut self, id: NodeId, mapping: &mut Mapping) -> Result<(), SyntaxError> {
        let node = self.document.node(id);
        let is_mapping = match node.content {
            Content::Alias(target) => {
                matches!(self.document.node(target).content, Content::Mapping(_))
            }
            _ => matches!(node.content, Content::Mapping(_)),
        };
        match self.value(id)? {
            Value::Mapping(other) if is_mapping => {
                mapping.extend(other);
                Ok(())
            }
            _ => Err(SyntaxError {
                line: node.line,
                problem: "map merge requires map or sequence of maps as the value".to_owned(),
            }),
        }
    }

    /// Returns a key as text, and fails if it is null, a list or a mapping. A number or a boolean keeps its original
    /// spelling, which does no harm because no flag has such a name.
    fn key(&mut self, id: NodeId) -> Result<String, SyntaxError> {
        let mut node = self.document.node(id);
        if let Content::Alias(target) = node.content {
            node = self.document.node(target);
        }
        let error = |problem: &str| SyntaxError {
            line: node.line,
            problem: problem.to_owned(),
        };
        self.count().map_err(|problem| error(&problem))?;
        let Content::Scalar {
            tag,
            text,
            is_plain,
        } = &node.content
        else {
            return Err(error("a list or a mapping cannot be a key"));
        };
        match scalar::resolve(tag.as_deref(), text, *is_plain) {
            Ok(Value::Null) => Err(error("a key is missing")),
            Ok(_) => Ok(text.clone()),
            Err(problem) => Err(error(&problem)),
        }
    }

    /// Counts one decoded node, and fails if too large a share of all nodes comes from expanding aliases.
    ///
    /// Source: go-yaml v2.4.3 decode.go `allowedAliasRatio`.
    fn count(&mut self) -> Result<(), String> {
        // The allowed share falls linearly from 99 % to 10 % between these two numbers of steps.
        const STEPS_LOW: f64 = 400_000.0;
        const STEPS_HIGH: f64 = 4_000_000.0;
        self.steps += 1;
        if !self.open_aliases.is_empty() {
            self.alias_steps += 1;
        }
        let is_small_document = self.alias_steps <= 100 || self.steps <= 1_000;
        if is_small_document {
            return Ok(());
        }
        let steps = self.steps as f64;
        let alias_share = self.alias_steps as f64 / steps;
        let progress = ((steps - STEPS_LOW) / (STEPS_HIGH - STEPS_LOW)).clamp(0.0, 1.0);
        let allowed_share = 0.99 - 0.89 * progress;
        if alias_share > allowed_share {
            return Err("document contains excessive aliasing".to_owned());
        }
        Ok(())
    }
}
