//! Reads a document that has all keyspaces and the routing rules.

use std::collections::BTreeMap;

use super::super::document::{
    Keyspace, KeyspaceRoutingRule, MirrorRule, RoutingRule, Rules, ShardRoutingRule, Vschema,
};
use super::super::finding::Item;
use super::super::json::Node;
use super::VschemaReader;

impl VschemaReader {
    pub fn vschema(&mut self, node: Node<'_>) -> Vschema {
        let mut vschema = Vschema::default();
        let fields = self.fields(node, "a vschema");
        let is_known = |name: &str| name == "keyspaces" || name.ends_with("_rules");
        if !fields.iter().any(|(name, _)| is_known(name)) {
            vschema.keyspaces = self.keyspaces(node);
            return vschema;
        }
        for (name, node) in fields {
            match name.as_str() {
                "keyspaces" => vschema.keyspaces = self.keyspaces(node),
                "routing_rules" => {
                    vschema.routing_rules = self.rules(node, |reader, node, index| {
                        reader.at(Item::RoutingRule(index), node.line());
                        reader.routing_rule(node)
                    });
                }
                "shard_routing_rules" => {
                    vschema.shard_routing_rules = self.rules(node, |reader, node, _| {
                        let [from_keyspace, to_keyspace, shard] =
                            reader.rule(node, ["from_keyspace", "to_keyspace", "shard"]);
                        ShardRoutingRule {
                            from_keyspace,
                            to_keyspace,
                            shard,
                        }
                    });
                }
                "keyspace_routing_rules" => {
                    vschema.keyspace_routing_rules = self.rules(node, |reader, node, _| {
                        let [from_keyspace, to_keyspace] =
                            reader.rule(node, ["from_keyspace", "to_keyspace"]);
                        KeyspaceRoutingRule {
                            from_keyspace,
                            to_keyspace,
                        }
                    });
                }
                "mirror_rules" => {
                    vschema.mirror_rules =
                        self.rules(node, |reader, node, _| reader.mirror_rule(node));
                }
                _ => self.unknown(node, &name),
            }
        }
        vschema
    }

    fn keyspaces(&mut self, node: Node<'_>) -> BTreeMap<String, Keyspace> {
        let mut keyspaces = BTreeMap::new();
        for (name, node) in self.entries(node, "keyspaces") {
            self.keyspace.clone_from(&name);
            let keyspace = self.keyspace(node);
            keyspaces.insert(name, keyspace);
        }
        self.keyspace.clear();
        self.place = None;
        keyspaces
    }

    fn rules<T>(
        &mut self,
        node: Node<'_>,
        mut read: impl FnMut(&mut Self, Node<'_>, usize) -> T,
    ) -> Rules<T> {
        let mut rules = Vec::new();
        for (name, node) in self.fields(node, "rules") {
            match name.as_str() {
                "rules" => {
                    let nodes = self.elements(node, &name).into_iter().enumerate();
                    rules.extend(nodes.map(|(index, node)| read(self, node, index)));
                }
                _ => self.unknown(node, &name),
            }
        }
        Rules { rules }
    }

    fn routing_rule(&mut self, node: Node<'_>) -> RoutingRule {
        let mut rule = RoutingRule::default();
        for (name, node) in self.fields(node, "a rule") {
            match name.as_str() {
                "from_table" => rule.from_table = self.text(node, &name),
                "to_tables" => rule.to_tables = self.texts(node, &name),
                _ => self.unknown(node, &name),
            }
        }
        rule
    }

    fn mirror_rule(&mut self, node: Node<'_>) -> MirrorRule {
        let mut rule = MirrorRule::default();
        for (name, node) in self.fields(node, "a rule") {
            match name.as_str() {
                "from_table" => rule.from_table = self.text(node, &name),
                "to_table" => rule.to_table = self.text(node, &name),
                "percent" => match node.get() {
                    Some(percent) => rule.percent = percent,
                    None => self.wrong(node, &name, "a number"),
                },
                _ => self.unknown(node, &name),
            }
        }
        rule
    }

    /// Reads a rule that has only the string fields in `names`.
    fn rule<const N: usize>(&mut self, node: Node<'_>, names: [&str; N]) -> [String; N] {
        let mut texts = names.map(|_| String::new());
        for (name, node) in self.fields(node, "a rule") {
            match names.iter().position(|known| *known == name) {
                Some(at) => texts[at] = self.text(node, &name),
                None => self.unknown(node, &name),
            }
        }
        texts
    }
}
