//! Holds the nodes of a tree while it is parsed, and links siblings.

use std::ops::{Index, IndexMut};

use super::RESERVED_MAX;
use super::node::{Link, Node, NodeId, NodeKind};
use super::tree::{Tree, id_of, link_of};

pub(super) struct TreeBuilder(Vec<Node>);

/// The children of a node under construction, as a linked list.
#[derive(Debug, Default)]
pub(super) struct Children {
    first: Option<Link>,
    last: Option<Link>,
    pub height: u16,
}

impl TreeBuilder {
    pub fn for_tokens(count: usize) -> Self {
        TreeBuilder(Vec::with_capacity(RESERVED_MAX.min(count * 2)))
    }

    pub fn into_tree(self, root: NodeId) -> Tree {
        let nodes = self.0;
        Tree { nodes, root }
    }

    #[inline]
    pub fn push(&mut self, kind: NodeKind, start: u32, end: u32, children: Children) -> NodeId {
        let id = NodeId(self.0.len() as u32);
        self.0.push(Node {
            kind,
            height: children.height + 1,
            start,
            end,
            first_child: children.first,
            next_sibling: None,
        });
        id
    }

    pub fn siblings(&mut self, ids: &[NodeId]) -> Children {
        let mut children = Children::default();
        for id in ids {
            self.add(&mut children, *id);
        }
        children
    }

    #[inline]
    pub fn add(&mut self, children: &mut Children, id: impl Into<Option<NodeId>>) {
        let Some(id) = id.into() else { return };
        let link = link_of(id);
        match children.last {
            Some(last) => self[id_of(last)].next_sibling = link,
            None => children.first = link,
        }
        children.last = link;
        children.height = children.height.max(self[id].height);
    }
}

impl Index<NodeId> for TreeBuilder {
    type Output = Node;

    #[inline]
    fn index(&self, id: NodeId) -> &Node {
        &self.0[id.0 as usize]
    }
}

impl IndexMut<NodeId> for TreeBuilder {
    #[inline]
    fn index_mut(&mut self, id: NodeId) -> &mut Node {
        &mut self.0[id.0 as usize]
    }
}
