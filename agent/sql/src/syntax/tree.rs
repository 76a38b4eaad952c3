//! A parsed statement: an arena of nodes, and the methods that traverse it.

use super::node::{Function, Link, Node, NodeId, NodeKind};
use crate::token::Span;

/// The parse tree of one statement. It holds no text, so methods that need text take the parsed SQL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tree {
    pub(super) nodes: Vec<Node>,
    pub(super) root: NodeId,
}

impl Tree {
    /// The statement itself: Query, Insert, Update or Delete.
    pub fn root(&self) -> NodeId {
        self.root
    }

    pub fn node(&self, id: NodeId) -> &Node {
        &self.nodes[id.0 as usize]
    }

    pub fn kind(&self, id: NodeId) -> NodeKind {
        self.node(id).kind
    }

    pub fn span(&self, id: NodeId) -> Span {
        self.node(id).span()
    }

    /// The number of nodes, including those that the parser discarded.
    pub fn size(&self) -> usize {
        self.nodes.len()
    }

    /// The number of nodes on the longest path from the root to a leaf; at most [`super::HEIGHT_MAX`].
    pub fn height(&self) -> usize {
        usize::from(self.node(self.root).height)
    }

    pub fn children(&self, id: NodeId) -> impl Iterator<Item = NodeId> + '_ {
        let mut next = self.node(id).first_child;
        std::iter::from_fn(move || {
            let id = id_of(next?);
            next = self.node(id).next_sibling;
            Some(id)
        })
    }

    /// The first child whose kind `is_wanted` accepts.
    pub fn child(&self, id: NodeId, is_wanted: impl Fn(NodeKind) -> bool) -> Option<NodeId> {
        self.children(id).find(|child| is_wanted(self.kind(*child)))
    }

    /// The children of the node's first child of `kind`, such as a clause's items. Empty if there is no such child.
    pub fn items(&self, id: NodeId, kind: NodeKind) -> impl Iterator<Item = NodeId> + '_ {
        let clause = self.child(id, |it| it == kind);
        clause.into_iter().flat_map(|it| self.children(it))
    }

    /// The byte range from the start of the node's first child to the end of its last.
    pub fn span_of_children(&self, id: NodeId) -> Option<Span> {
        let spans = self.children(id).map(|it| self.span(it));
        spans.reduce(|first, last| Span::new(first.start, last.end))
    }

    /// The function that a node calls. `None` if the node is not a call.
    pub fn function(&self, id: NodeId) -> Option<Function> {
        match self.kind(id) {
            NodeKind::Call { function, .. } => Some(function),
            _ => None,
        }
    }

    /// Whether a SELECT has DISTINCT. None: the node is not a SELECT.
    pub fn is_distinct(&self, id: NodeId) -> Option<bool> {
        match self.kind(id) {
            NodeKind::Select { distinct, .. } => Some(distinct),
            _ => None,
        }
    }

    /// The node and all below it, each before its children, in the order of the text.
    pub fn descendants(&self, id: NodeId) -> impl Iterator<Item = NodeId> + '_ {
        let mut open = vec![id];
        std::iter::from_fn(move || {
            let id = open.pop()?;
            let from = open.len();
            open.extend(self.children(id));
            open[from..].reverse();
            Some(id)
        })
    }

    /// The expression inside of parentheses that only group.
    pub fn bare(&self, id: NodeId) -> NodeId {
        let mut id = id;
        while self.kind(id) == NodeKind::Parentheses
            && let Some(inner) = self.children(id).next()
        {
            id = inner;
        }
        id
    }
}

pub(super) fn id_of(link: Link) -> NodeId {
    NodeId(link.get() - 1)
}

pub(super) fn link_of(id: NodeId) -> Option<Link> {
    Link::new(id.0.saturating_add(1))
}
