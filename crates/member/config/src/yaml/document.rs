//! Parses the first document of a text into nodes.

use std::collections::BTreeMap;

use super::events::{Event, EventKind, Events, Input, SyntaxError};

/// Deepest nesting that is accepted.
pub(super) const DEPTH_MAX: usize = 200;

/// Index of a node in its document.
pub(super) type NodeId = usize;

/// A node and the line at which it begins, counted from 1.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) line: u64,
    pub(super) content: Content,
}

/// Content of a node.
#[derive(Debug)]
pub(super) enum Content {
    Scalar {
        tag: Option<String>,
        text: String,
        /// True if the text determines the type.
        is_plain: bool,
    },
    List(Vec<NodeId>),
    /// Keys and values in their order. A duplicate key occurs as often as in the text.
    Mapping(Vec<(NodeId, NodeId)>),
    /// Reference to another node.
    Alias(NodeId),
}

/// The first document of a text.
#[derive(Debug, Default)]
pub(super) struct Document {
    nodes: Vec<Node>,
    /// `None` if the text has no document.
    pub(super) root: Option<NodeId>,
    /// First line with content after the document. This content is not read.
    pub(super) unread_from: Option<u64>,
}

/// List or mapping whose end has not been reached.
struct OpenNode {
    id: NodeId,
    /// Key that has no value yet.
    key: Option<NodeId>,
}

impl Document {
    /// Parses a text up to the end of its first document. Records in `unread_from` where any later content begins.
    /// Source: go-yaml v2.4.3 decode.go `parser`.
    ///
    /// # Errors
    ///
    /// Returns an error if the text before that end is not YAML, or is nested deeper than [`DEPTH_MAX`].
    pub(super) fn parse(text: &str) -> Result<Document, SyntaxError> {
        let input = Input::new(text);
        let mut events = Events::new(&input);
        let mut document = Document::default();
        let mut anchors: BTreeMap<String, NodeId> = BTreeMap::new();
        let mut open: Vec<OpenNode> = Vec::new();
        loop {
            let Event { line, kind } = events.next()?;
            let (anchor, content) = match kind {
                EventKind::Start => continue,
                EventKind::DocumentEnd => {
                    document.unread_from = unread_from(&mut events);
                    return Ok(document);
                }
                EventKind::StreamEnd => return Ok(document),
                EventKind::ListEnd | EventKind::MappingEnd => {
                    let ended = open.pop().expect("the parser pairs begin and end");
                    document.attach(ended.id, &mut open);
                    continue;
                }
                EventKind::Alias { anchor } => match anchors.get(&anchor) {
                    Some(&id) => (None, Content::Alias(id)),
                    None => {
                        let problem = "unknown anchor referenced".to_owned();
                        return Err(SyntaxError { line, problem });
                    }
                },
                EventKind::Scalar {
                    anchor,
                    tag,
                    text,
                    is_plain,
                } => {
                    let content = Content::Scalar {
                        tag,
                        text,
                        is_plain,
                    };
                    (anchor, content)
                }
                EventKind::ListStart { anchor } => (anchor, Content::List(Vec::new())),
                EventKind::MappingStart { anchor } => (anchor, Content::Mapping(Vec::new())),
            };
            let id = document.nodes.len();
            if let Some(anchor) = anchor {
                anchors.insert(anchor, id);
            }
            // A scalar or an alias is complete at once. A list or a mapping stays open until its end event.
            let is_whole = matches!(content, Content::Scalar { .. } | Content::Alias(_));
            document.nodes.push(Node { line, content });
            if is_whole {
                document.attach(id, &mut open);
            } else if open.len() == DEPTH_MAX {
                let problem = format!("nested deeper than {DEPTH_MAX} levels");
                return Err(SyntaxError { line, problem });
            } else {
                open.push(OpenNode { id, key: None });
            }
        }
    }

    pub(super) fn node(&self, id: NodeId) -> &Node {
        &self.nodes[id]
    }

    /// Adds a complete node to the innermost open list or mapping, or makes it the root if none is open.
    fn attach(&mut self, id: NodeId, open: &mut [OpenNode]) {
        let Some(parent) = open.last_mut() else {
            self.root = Some(id);
            return;
        };
        match &mut self.nodes[parent.id].content {
            Content::List(items) => items.push(id),
            // The nodes of a mapping alternate between key and value.
            Content::Mapping(pairs) => match parent.key.take() {
                Some(key) => pairs.push((key, id)),
                None => parent.key = Some(id),
            },
            Content::Scalar { .. } | Content::Alias(_) => {
                unreachable!("only lists and mappings are open")
            }
        }
    }
}

/// Returns the first line with content in the remaining events, valid YAML or not. Empty documents do not count.
fn unread_from(events: &mut Events<'_>) -> Option<u64> {
    loop {
        match events.next() {
            Ok(event) => match event.kind {
                EventKind::StreamEnd => return None,
                EventKind::Start | EventKind::DocumentEnd => {}
                EventKind::Scalar {
                    text,
                    is_plain: true,
                    ..
                } if text.is_empty() => {}
                _ => return Some(event.line),
            },
            Err(error) => return Some(error.line),
        }
    }
}
