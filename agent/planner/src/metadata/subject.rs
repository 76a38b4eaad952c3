//! Finds the schemas that an `information_schema` query asks about. A server has only its own schemas, so this
//! determines which server can answer.

use vt_sql::{
    LexOptions, Lexer, Span, TokenKind,
    splice::Splices,
    string_value,
    syntax::{
        Literal, Modes, NodeId, NodeKind, Operator, Prefix, Tree,
        names::{Names, Source},
        parse_from,
    },
};

use crate::vitess::Like;

use super::own_names;
use super::tables::{Listed, may_name_schema};

const INFORMATION_SCHEMA: &[u8] = b"information_schema";

/// A statement with its session's parsing settings.
#[derive(Debug, Clone, Copy)]
pub struct Question<'a> {
    pub sql: &'a [u8],
    pub options: &'a LexOptions,
    pub modes: Modes,
    /// The session's database is `information_schema`.
    pub is_inside: bool,
    /// The value of each `?`, where it is a string.
    pub parameters: &'a [Option<Vec<u8>>],
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum SchemaName {
    Exact(Vec<u8>),
    Pattern(Like),
    /// A lower-case name or pattern that is matched without regard to case.
    AnyCase(Box<SchemaName>),
}

impl SchemaName {
    fn matches(&self, schema: &[u8]) -> bool {
        match self {
            Self::Exact(name) => name == schema,
            Self::Pattern(pattern) => pattern.matches(schema),
            Self::AnyCase(name) => name.matches(&schema.to_ascii_lowercase()),
        }
    }
}

/// The schemas that an `information_schema` query asks about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subject {
    /// `None` if no condition limits the query to certain schemas.
    schemas: Option<Vec<SchemaName>>,
    /// Whether the query reads a table without a condition on the schema, if only in one branch of a UNION.
    pub is_open: bool,
    /// Whether it has a condition on the schema that cannot be analysed, and may name one of the session's server.
    pub may_be_partial: bool,
    /// The expressions without columns, such as `@db`, that its conditions compare with a schema's name.
    pub computed: Vec<Span>,
    /// If it reads nothing but SCHEMATA: the text before and after the table's name, and whether that has an
    /// alias.
    pub around_schemata: Option<([Vec<u8>; 2], bool)>,
    /// Whether the query reads only `information_schema` and does not call DATABASE(), so it means the same in every
    /// database.
    pub is_portable: bool,
    /// The query with each `information_schema` table qualified by that schema name.
    pub sql: Vec<u8>,
}

impl Subject {
    /// Analyses a statement. `None` unless it is a query on an `information_schema` table that lists schema objects.
    pub fn of(question: &Question<'_>) -> Option<Self> {
        let sql = question.sql;
        let tree = parse_from(sql, 0, question.options, question.modes).ok()?;
        if tree.kind(tree.root()) != NodeKind::Query {
            return None;
        }
        let own = own_names(sql, 0, question.options);
        let (mut is_portable, mut lists) = (own.is_empty(), Vec::new());
        let (mut edits, mut schemata) = (Splices::default(), None);
        let tables = Names::of(&tree, sql, &()).tables;
        for table in &tables {
            let Source::Stored { schema, name } = table.source else {
                is_portable &= !matches!(table.source, Source::Unclear { .. });
                continue;
            };
            let is_it = |it: Span| it.name_of(sql).eq_ignore_ascii_case(INFORMATION_SCHEMA);
            if !schema.map_or(question.is_inside, is_it) {
                is_portable = false;
                continue;
            }
            // Skip the tables of files and connections, which describe a server and not its keyspaces.
            let listed = Listed::of(Some(INFORMATION_SCHEMA), &name.name_of(sql));
            if let Some(listed) = listed.filter(|it| !it.is_of_file && it.name != "PROCESSLIST") {
                lists.push(name);
                let parts = [&sql[..schema.unwrap_or(name).start], &sql[name.end..]];
                schemata = (listed.name == "SCHEMATA")
                    .then(|| (parts.map(<[u8]>::to_vec), table.alias.is_some()));
            }
            if schema.is_none() {
                edits.insert(name.start, " information_schema.");
            }
        }
        if lists.is_empty() {
            return None;
        }
        let nodes = || tree.descendants(tree.root());
        let reader = Conditions {
            question,
            tree: &tree,
            own,
            placeholders: nodes()
                .filter(|it| tree.kind(*it) == NodeKind::Parameter)
                .collect(),
        };
        let (mut is_open, mut is_tolerated) = (false, true);
        for name in lists {
            let conditions = reader.conditions(Some(name));
            if reader.all_of(conditions.iter().copied()).is_none() {
                is_open = true;
                is_tolerated &= conditions.iter().any(|it| reader.is_unread(*it));
            }
        }
        Some(Self {
            schemas: reader.all_of(reader.conditions(None).into_iter()),
            is_open,
            may_be_partial: is_open && is_tolerated,
            computed: nodes().flat_map(|it| reader.computed(it)).collect(),
            around_schemata: schemata.filter(|_| tables.len() == 1),
            is_portable,
            sql: edits.apply(sql).bytes,
        })
    }

    /// Whether a condition limits the query to certain schemas.
    pub fn is_limited(&self) -> bool {
        self.schemas.is_some()
    }

    /// Whether the query's result may include rows about this schema.
    pub fn includes(&self, schema: &str) -> bool {
        let is_it = |name: &SchemaName| name.matches(schema.as_bytes());
        self.schemas
            .as_ref()
            .is_none_or(|all| all.iter().any(is_it))
    }
}

struct Conditions<'a> {
    question: &'a Question<'a>,
    tree: &'a Tree,
    /// The spans of the DATABASE() calls.
    own: Vec<Span>,
    /// The `?` placeholders, in text order.
    placeholders: Vec<NodeId>,
}

impl Conditions<'_> {
    /// The query's WHERE, ON and HAVING conditions. If `table` is given, those in other UNION branches are left out.
    fn conditions(&self, table: Option<Span>) -> Vec<NodeId> {
        let has_table = |id: NodeId| {
            let span = self.tree.span(id);
            table.is_some_and(|it| span.start <= it.start && it.end <= span.end)
        };
        let (mut found, mut open) = (Vec::new(), vec![self.tree.root()]);
        while let Some(id) = open.pop() {
            let kind = self.tree.kind(id);
            if matches!(kind, NodeKind::Where | NodeKind::On | NodeKind::Having) {
                found.extend(self.tree.children(id));
            }
            let is_fork = matches!(kind, NodeKind::SetOperation { .. }) && has_table(id);
            open.extend(
                self.tree
                    .children(id)
                    .filter(|it| !is_fork || has_table(*it)),
            );
        }
        found
    }

    /// Whether a condition uses a schema name column other than to compare it with constants or another such column.
    fn is_unread(&self, id: NodeId) -> bool {
        let is_known = |it: NodeId| match self.tree.kind(it) {
            NodeKind::List => self.tree.children(it).all(|it| self.value(it).is_some()),
            _ => self.names_schema(it) || self.value(it).is_some(),
        };
        let children: Vec<NodeId> = self.tree.children(id).collect();
        match (self.tree.kind(id), &children[..]) {
            (NodeKind::Column, _) => self.names_schema(id),
            (NodeKind::Subquery, _) => false,
            (
                NodeKind::Operator(Operator::Equal | Operator::NullSafeEqual | Operator::NotEqual)
                | NodeKind::In { .. }
                | NodeKind::Like { .. },
                &[left, right],
            ) if is_known(left) && is_known(right) => false,
            _ => children.iter().any(|it| self.is_unread(*it)),
        }
    }

    /// The operands of a comparison with a schema's name that have one value, which only the server knows.
    fn computed(&self, id: NodeId) -> Vec<Span> {
        let tree = self.tree;
        let compares = matches!(
            tree.kind(id),
            NodeKind::Operator(Operator::Equal | Operator::NullSafeEqual)
                | NodeKind::In { negated: false }
                | NodeKind::Like { negated: false }
        );
        if !compares || !tree.children(id).any(|it| self.names_schema(it)) {
            return Vec::new();
        }
        let operands = tree.children(id).flat_map(|it| match tree.kind(it) {
            NodeKind::List => tree.children(it).collect(),
            _ => vec![it],
        });
        let varies = |it| {
            matches!(
                tree.kind(it),
                NodeKind::Column
                    | NodeKind::Parameter
                    | NodeKind::From
                    | NodeKind::Operator(Operator::Assign)
            )
        };
        let operands =
            operands.filter(|it| self.value(*it).is_none() && !tree.descendants(*it).any(varies));
        operands.map(|it| tree.span(it)).collect()
    }

    /// Builds the matcher for a string compared with `column`, ignoring case if that is inside LOWER, UPPER or COLLATE.
    fn name(&self, column: NodeId, text: Vec<u8>, make: fn(Vec<u8>) -> SchemaName) -> SchemaName {
        match self.tree.kind(self.tree.bare(column)) {
            NodeKind::Column => make(text),
            _ => SchemaName::AnyCase(Box::new(make(text.to_ascii_lowercase()))),
        }
    }

    /// The schemas that these conditions name: their union, because the conditions may be on different tables.
    fn all_of(&self, conditions: impl Iterator<Item = NodeId>) -> Option<Vec<SchemaName>> {
        let found: Vec<_> = conditions.filter_map(|it| self.schemas(it)).collect();
        (!found.is_empty()).then(|| found.concat())
    }

    /// The only schemas for which a condition can be true. `None`: it may be true for any.
    fn schemas(&self, condition: NodeId) -> Option<Vec<SchemaName>> {
        let condition = self.tree.bare(condition);
        let children: Vec<NodeId> = self.tree.children(condition).collect();
        match (self.tree.kind(condition), &children[..]) {
            (NodeKind::Operator(Operator::And), all) => self.all_of(all.iter().copied()),
            (NodeKind::Operator(Operator::Or), all) => {
                let each: Option<Vec<_>> = all.iter().map(|it| self.schemas(*it)).collect();
                Some(each?.concat())
            }
            (NodeKind::Operator(Operator::Equal | Operator::NullSafeEqual), &[left, right]) => self
                .equal(left, &[right])
                .or_else(|| self.equal(right, &[left])),
            (NodeKind::In { negated: false }, &[column, list])
                if self.tree.kind(list) == NodeKind::List =>
            {
                self.equal(column, &Vec::from_iter(self.tree.children(list)))
            }
            (NodeKind::Like { negated: false }, &[column, pattern])
                if self.names_schema(column) =>
            {
                let patterns = self.value(pattern)?;
                let is_limited = !patterns.iter().any(|it| it == b"%");
                let name = |text| self.name(column, text, |it| SchemaName::Pattern(Like::new(it)));
                is_limited.then(|| patterns.into_iter().map(name).collect())
            }
            _ => None,
        }
    }

    fn equal(&self, column: NodeId, values: &[NodeId]) -> Option<Vec<SchemaName>> {
        if !self.names_schema(column) {
            return None;
        }
        let values: Option<Vec<_>> = values.iter().map(|it| self.value(*it)).collect();
        Some(
            values?
                .into_iter()
                .flatten()
                .map(|it| self.name(column, it, SchemaName::Exact))
                .collect(),
        )
    }

    fn names_schema(&self, column: NodeId) -> bool {
        let column = self.plain(column);
        if let NodeKind::Call { .. } = self.tree.kind(column) {
            let parts: Vec<NodeId> = self.tree.children(column).collect();
            let &[function, argument] = &parts[..] else {
                return false;
            };
            let function = self.tree.span(function).of(self.question.sql);
            let is_it = |it: &&str| function.eq_ignore_ascii_case(it.as_bytes());
            return ["lower", "upper", "lcase", "ucase"].iter().any(is_it)
                && self.names_schema(argument);
        }
        let name = self
            .tree
            .children(column)
            .last()
            .map(|it| self.tree.span(it));
        self.tree.kind(column) == NodeKind::Column
            && name.is_some_and(|it| may_name_schema(&it.name_of(self.question.sql)))
    }

    /// A constant's string value, or no value for NULL and DATABASE(), which name no other schema. `None` if it is not
    /// a constant.
    fn value(&self, id: NodeId) -> Option<Vec<Vec<u8>>> {
        let id = self.plain(id);
        let span = self.tree.span(id);
        match self.tree.kind(id) {
            NodeKind::Literal(Literal::Text) => {
                let text = string_value(span.of(self.question.sql), self.question.options);
                Some(vec![text.into_owned()])
            }
            // Drivers write `_binary'shop'` for a parameter of bytes.
            NodeKind::Literal(Literal::JoinedText) => {
                let (text, options) = (span.of(self.question.sql), self.question.options);
                let parts = Lexer::new(text, options).filter(|it| it.kind == TokenKind::Text);
                let parts = parts.map(|it| string_value(it.span.of(text), options).into_owned());
                parts
                    .reduce(|all, it| [all, it].concat())
                    .map(|it| vec![it])
            }
            NodeKind::Parameter => {
                let index = self.placeholders.iter().position(|it| *it == id)?;
                Some(Vec::from_iter(self.question.parameters.get(index)?.clone()))
            }
            NodeKind::Literal(Literal::Null) => Some(Vec::new()),
            _ => self.own.contains(&span).then(Vec::new),
        }
    }

    /// Strips parentheses, COLLATE and BINARY from an expression.
    fn plain(&self, mut id: NodeId) -> NodeId {
        while let NodeKind::Parentheses | NodeKind::Collate | NodeKind::Prefix(Prefix::Binary) =
            self.tree.kind(id)
            && let Some(inner) = self.tree.children(id).next()
        {
            id = inner;
        }
        id
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subject(sql: &str, is_inside: bool) -> Option<Subject> {
        Subject::of(&Question {
            sql: sql.as_bytes(),
            options: &LexOptions::default(),
            modes: Modes::default(),
            is_inside,
            parameters: &[Some(b"near".to_vec()), Some(b"far".to_vec())],
        })
    }

    #[test]
    fn the_queried_schemas_are_derived_from_the_conditions() {
        for (condition, expected) in [
            ("table_schema = 'far' AND table_name = 'near'", "far"),
            ("('far' = BINARY c.`TABLE_SCHEMA`)", "far"),
            ("table_schema = _binary'far'", "far"),
            ("LOWER(table_schema) = 'far'", "far"),
            ("UPPER(c.table_schema) LIKE 'F_R'", "far"),
            ("table_schema COLLATE utf8mb3_general_ci IN ('Far')", "far"),
            ("table_schema = _utf8mb4 'f' 'ar'", "far"),
            ("table_name = ? AND table_schema = ?", "far"),
            ("table_schema IN ('near', 'far')", "near far"),
            (
                "table_schema = 'near' OR table_schema LIKE 'f_r'",
                "near far",
            ),
            ("table_schema = DATABASE()", ""),
            ("table_schema = 'far' OR table_name = 't'", "near far other"),
            ("NOT table_schema = 'far'", "near far other"),
            ("table_schema NOT IN ('far')", "near far other"),
            ("table_schema LIKE '%'", "near far other"),
        ] {
            let sql = format!("SELECT 1 FROM information_schema.columns c WHERE {condition}");
            let found = subject(&sql, false).unwrap();
            let meant = ["near", "far", "other"]
                .into_iter()
                .filter(|it| found.includes(it));
            assert_eq!(Vec::from_iter(meant).join(" "), expected, "{condition}");
            assert_eq!(
                found.is_limited(),
                !expected.contains("other"),
                "{condition}"
            );
            assert_eq!(
                found.is_portable,
                !condition.contains("DATABASE"),
                "{condition}"
            );
        }
    }

    #[test]
    fn a_query_counts_as_limited_to_certain_schemas_only_if_every_union_branch_is() {
        let far = "tables WHERE table_schema = 'far'";
        for (from, is_open, may_be_partial) in [
            ("schemata", true, false),
            ("schemata, tables", true, false),
            ("tables WHERE table_schema = @db", true, true),
            ("tables WHERE table_schema = CONCAT('f', 'ar')", true, true),
            ("tables WHERE table_schema NOT IN ('sys')", true, false),
            (
                "tables t JOIN views v ON t.table_schema = v.table_schema",
                true,
                false,
            ),
            ("FAR UNION SELECT 1 FROM views", true, false),
            ("FAR UNION SELECT 1 FROM FAR", false, false),
            ("FAR UNION SELECT 1", false, false),
            (
                "(SELECT table_schema FROM views UNION SELECT table_schema FROM tables) u WHERE table_schema = 'far'",
                false,
                false,
            ),
        ] {
            let sql = format!("SELECT 1 FROM {}", from.replace("FAR", far));
            let found = subject(&sql, true).unwrap();
            assert_eq!(
                (found.is_open, found.may_be_partial),
                (is_open, may_be_partial),
                "{sql}"
            );
        }
    }

    #[test]
    fn unqualified_tables_get_the_information_schema_prefix() {
        let found = subject("SELECT 1 FROM`columns`", true).unwrap();
        assert_eq!(found.sql, b"SELECT 1 FROM information_schema.`columns`");
        assert_eq!(subject("SELECT 1 FROM `columns`", false), None);
        assert_eq!(subject("SELECT 1 FROM processlist", true), None);
        let joined = subject("SELECT 1 FROM information_schema.tables, t", false);
        assert!(!joined.unwrap().is_portable);
    }
}
