//! Checks parse trees: nodes are nested in source order, stay within the depth limit, and agree with the classifier.
//! Name resolution terminates without a panic for any input.

use vt_sql::{
    Kind, LexOptions, Span, Statement, statements,
    syntax::{
        HEIGHT_MAX, Modes, NodeId, NodeKind, Problem, Tree,
        names::{Names, Owner, Value},
        parse_from,
    },
};

use crate::choices::Choices;

/// Splits arbitrary bytes into statements, and parses each as a query.
pub fn check(input: &[u8]) {
    let mut choices = Choices::new(input);
    let options = choices.lex_options();
    let modes = choices.byte();
    let modes = Modes {
        pipes_as_concat: modes & 1 != 0,
        high_not_precedence: modes & 2 != 0,
        zero_is_a_value: modes & 4 != 0,
        ..Modes::default()
    };
    let sql = choices.rest();
    let mut from = 0;
    for statement in statements(sql, &options) {
        check_statement(sql, from, &options, modes, &statement);
        from = statement.rest.unwrap_or(sql.len());
    }
}

fn check_statement(
    sql: &[u8],
    from: usize,
    options: &LexOptions,
    modes: Modes,
    statement: &Statement,
) {
    let is_query = matches!(
        statement.kind,
        Kind::Select | Kind::Insert | Kind::Replace | Kind::Update | Kind::Delete
    );
    let tree = match parse_from(sql, from, options, modes) {
        Ok(tree) => tree,
        Err(error) => {
            assert!(error.span.start <= error.span.end && error.span.end <= sql.len());
            assert!(error.problem != Problem::NoQuery || !is_query);
            return;
        }
    };
    assert!(is_query, "{:?}", statement.kind);
    let replaces = statement.kind == Kind::Replace;
    let same_kind = match tree.kind(tree.root()) {
        NodeKind::Query => statement.kind == Kind::Select,
        NodeKind::Insert { replace, .. } => {
            replace == replaces && (replaces || statement.kind == Kind::Insert)
        }
        NodeKind::Update { .. } => statement.kind == Kind::Update,
        NodeKind::Delete { .. } => statement.kind == Kind::Delete,
        _ => false,
    };
    assert!(same_kind, "{:?}", statement.kind);
    assert_eq!(tree.span(tree.root()), statement.span);
    assert!(tree.height() <= HEIGHT_MAX);
    assert_eq!(
        text_of(&tree, sql, tree.root(), 1),
        statement.span.of(sql),
        "nothing was changed"
    );
    let mut schemas: Vec<_> = tree
        .descendants(tree.root())
        .filter_map(|id| schema(&tree, id))
        .collect();
    schemas.sort_unstable();
    assert_eq!(schemas, statement.schemas);
    names_are_of_the_tree(&tree, sql);
}

/// Rebuilds a node's text from its children's texts and the bytes between them.
fn text_of(tree: &Tree, sql: &[u8], id: NodeId, depth: usize) -> Vec<u8> {
    assert!(depth <= HEIGHT_MAX, "deeper than its height");
    let span = tree.span(id);
    let mut text = Vec::new();
    let mut at = span.start;
    for child in tree.children(id) {
        let Span { start, end } = tree.span(child);
        assert!(at <= start && start <= end && end <= span.end, "{id:?}");
        text.extend_from_slice(&sql[at..start]);
        text.extend(text_of(tree, sql, child, depth + 1));
        at = end;
    }
    text.extend_from_slice(&sql[at..span.end]);
    text
}

/// The schema that a node names.
fn schema(tree: &Tree, id: NodeId) -> Option<Span> {
    let names = tree.children(id);
    let names: Vec<_> = names
        .take_while(|child| tree.kind(*child) == NodeKind::Name)
        .collect();
    let is_qualified = match tree.kind(id) {
        NodeKind::Column => names.len() == 3,
        NodeKind::Table | NodeKind::Star | NodeKind::Call { .. } => names.len() == 2,
        _ => false,
    };
    is_qualified.then(|| tree.span(names[0]))
}

fn names_are_of_the_tree(tree: &Tree, sql: &[u8]) {
    let names = Names::of(tree, sql, &());
    for column in &names.columns {
        assert_eq!(tree.kind(column.node), NodeKind::Column);
        assert_eq!(names.column(column.node), Some(column));
        if let Owner::Table(table) = column.owner {
            assert!(table.0 < names.tables.len());
        }
    }
    for fact in &names.facts {
        let origin = names.origin(tree, sql, fact.column);
        assert!(origin.table.0 < names.tables.len());
        if let Value::Column(column) = fact.value {
            assert!(column.table.0 < names.tables.len());
        }
    }
}

/// Seed inputs: queries of many forms.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    const QUERIES: &[&[u8]] = &[
        b"SELECT DISTINCT a, t.b AS c, s.t.*, COUNT(*) FROM s.t WHERE a = 1 AND NOT b LIKE 'x' OR c IN (1, ?) LIMIT 1, 2",
        b"SELECT x.a FROM (SELECT a FROM t) x LEFT JOIN u USING (a) JOIN (v, w) ON v.a = x.a GROUP BY a HAVING a ORDER BY 1 DESC",
        b"(SELECT 1) UNION ALL SELECT ((SELECT a) + 1) EXCEPT (TABLE t ORDER BY a) LIMIT 3",
        b"WITH RECURSIVE x (n) AS (SELECT 1 UNION SELECT n + 1 FROM x) SELECT s.f(n), SUM(n) OVER (ORDER BY n) FROM x",
        b"SELECT CASE a WHEN 1 THEN -2 ELSE ~b END, CAST(a AS CHAR(5)), a + INTERVAL 1 DAY, TRIM(BOTH 'x' FROM a) FROM t",
        b"INSERT INTO s.t (a, b) VALUES (1, DEFAULT), (2, 'x') AS new ON DUPLICATE KEY UPDATE a = new.a; REPLACE t SET a = 1",
        b"INSERT INTO t SELECT * FROM u WHERE EXISTS (SELECT 1 FROM v WHERE v.a = u.a AND v.b = 2)",
        b"UPDATE s.t x JOIN u ON x.a = u.a SET x.b = 1, u.c = x.c WHERE x.id = 5; DELETE t, s.u.* FROM t, s.u WHERE t.a = 1",
        b"DELETE FROM t WHERE (a, b) = (1, 2) ORDER BY c LIMIT 1; SELECT a FROM t FOR UPDATE OF t SKIP LOCKED",
    ];
    let behind = |query: &&[u8]| [b"\0\0\0\0", *query].concat();
    QUERIES.iter().map(behind).collect()
}

/// SQL fragments. Inputs assembled from them are valid queries more often than random bytes.
pub const PIECES: &[&[u8]] = &[
    b"SELECT ",
    b"SELECT a FROM t ",
    b"(SELECT b FROM u)",
    b" FROM ",
    b" WHERE ",
    b" GROUP BY ",
    b" HAVING ",
    b" ORDER BY ",
    b" LIMIT ",
    b" UNION ",
    b" EXCEPT ALL ",
    b" INTERSECT ",
    b"WITH x AS ",
    b" JOIN ",
    b" LEFT JOIN ",
    b" NATURAL JOIN ",
    b" ON ",
    b" USING (a)",
    b" AS ",
    b"INSERT INTO ",
    b"REPLACE ",
    b"UPDATE ",
    b"DELETE ",
    b" SET ",
    b" VALUES ",
    b" VALUES ROW",
    b"TABLE ",
    b"a",
    b"b",
    b"t",
    b"u",
    b"x",
    b"s.",
    b"t.",
    b"`c`",
    b"*",
    b"(",
    b")",
    b"(",
    b")",
    b", ",
    b"1",
    b"'x'",
    b"?",
    b"@v",
    b" := ",
    b" = ",
    b" <=> ",
    b" + ",
    b" - ",
    b"!",
    b" NOT ",
    b" AND ",
    b" OR ",
    b" || ",
    b" IN ",
    b" BETWEEN ",
    b" LIKE ",
    b" IS NULL",
    b" ANY ",
    b" EXISTS ",
    b"INTERVAL ",
    b" DAY ",
    b"CASE ",
    b" WHEN ",
    b" THEN ",
    b" ELSE ",
    b" END ",
    b"COUNT(",
    b"f(",
    b"CAST(",
    b" OVER ",
    b" COLLATE ",
    b"->'$'",
    b" DEFAULT ",
    b"DISTINCT ",
    b" ON DUPLICATE KEY UPDATE ",
    b" FOR UPDATE ",
    b" INTO ",
    b" PARTITION ",
    b" USE INDEX ",
    b"LATERAL ",
    b"{",
    b"}",
    b";",
    b"/*",
    b"*/",
    b"/*!",
    b"/*+ x */",
    b"-- ",
    b"\n",
];
