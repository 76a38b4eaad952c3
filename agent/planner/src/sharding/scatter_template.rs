//! Reusable plans for queries that read all shards and need no answers from a server first. Such a plan is the same
//! for any values that WHERE compares columns with.

use vt_sql::{
    LexOptions, Lexer, Span, TokenKind,
    syntax::{Modes, NodeId, NodeKind, Operator, names::Owner},
};

use super::catalog::Catalog;
use super::context::{Statement, inspect};
use super::plan::{Answers, Plan};
use super::route;
use super::select::stored_dates::may_have_zero_part;
use super::template::Skeleton;

/// Passes that are known to copy the literals of WHERE without looking at their values.
const PLAIN_PASSES: [&str; 2] = ["stream", "target"];

/// A plan for all statements with one [`Skeleton`] that differ only in the values that WHERE compares columns with.
#[derive(Debug)]
pub struct ScatterTemplate {
    /// For each literal of the statement, the text that it must have. `None` for a compared value.
    fixed: Vec<Option<Vec<u8>>>,
    /// The plan, with markers in place of the compared values.
    plan: Plan,
    /// For each part of the plan: where it has markers, and the indexes of their literals.
    markers: Vec<Vec<(Span, usize)>>,
}

impl ScatterTemplate {
    /// Makes a template from a query and its `plan`. It plans the query again with markers for values, and is made
    /// only if putting the values back gives the same plan.
    pub fn of(
        (sql, skeleton): (&[u8], &Skeleton),
        (options, modes): (&LexOptions, Modes),
        catalog: &dyn Catalog,
        plan: &Plan,
    ) -> Option<Self> {
        if !is_reusable(plan) {
            return None;
        }
        let compared = inspect(sql, (options, modes), catalog, |it| {
            Some(compared_values(it))
        })?;
        let (mut marked, mut at) = (Vec::new(), 0);
        let (mut fixed, mut texts) = (Vec::new(), Vec::new());
        for (index, (span, kind)) in skeleton.literals().iter().enumerate() {
            let varies = compared.contains(span) && is_plain(span.of(sql), *kind);
            fixed.push((!varies).then(|| span.of(sql).to_vec()));
            texts.push(varies.then(|| marker(index, *kind)));
            if let Some(text) = &texts[index] {
                marked.extend([&sql[at..span.start], text].concat());
                at = span.end;
            }
        }
        marked.extend(&sql[at..]);
        let general = route(&marked, options, modes, catalog, &Answers::default()).ok()?;
        // Only whole tokens count: a marker inside a quoted column name stays, so that the plans then differ.
        let markers = general.route.parts().iter().map(|part| {
            let (bytes, tokens) = (&part.text.bytes, Lexer::new(&part.text.bytes, options));
            let index = |span: Span| {
                let mut all = texts.iter();
                all.position(|it| it.as_deref() == Some(span.of(bytes)))
            };
            let found = tokens.filter_map(|it| Some((it.span, index(it.span)?)));
            found.collect()
        });
        let template = ScatterTemplate {
            fixed,
            markers: markers.collect(),
            plan: general,
        };
        (template.fill(sql, skeleton).as_ref() == Some(plan)).then_some(template)
    }

    /// The plan for a statement with the template's skeleton. `None` if it differs in more than the compared values.
    pub fn fill(&self, sql: &[u8], skeleton: &Skeleton) -> Option<Plan> {
        let literals = skeleton.literals();
        let fits = |((span, kind), fixed): (&(Span, TokenKind), &Option<Vec<u8>>)| match fixed {
            Some(text) => span.of(sql) == &text[..],
            None => is_plain(span.of(sql), *kind),
        };
        if literals.len() != self.fixed.len() || !literals.iter().zip(&self.fixed).all(fits) {
            return None;
        }
        let mut plan = self.plan.clone();
        for (part, markers) in plan.route.parts_mut().into_iter().zip(&self.markers) {
            let (marked, mut at) = (&part.text.bytes, 0);
            let mut filled = Vec::with_capacity(marked.len());
            for (span, index) in markers {
                filled.extend_from_slice(&marked[at..span.start]);
                filled.extend_from_slice(literals[*index].0.of(sql));
                at = span.end;
            }
            filled.extend_from_slice(&marked[at..]);
            part.text.bytes = filled;
        }
        Some(plan)
    }

    /// The length of the plan's SQL, which is most of the template's size.
    pub fn bytes(&self) -> usize {
        let parts = self.plan.route.parts().iter();
        parts.map(|it| it.text.bytes.len()).sum()
    }
}

fn is_reusable(plan: &Plan) -> bool {
    !plan.route.parts().is_empty()
        && plan.fetches.is_empty()
        && plan.rows_expected.is_none()
        && !plan.scatter.is_narrowed
        && plan.passes.iter().all(|it| PLAIN_PASSES.contains(it))
}

/// Whether a literal is an integer that fits a BIGINT, or a string in single quotes.
fn is_plain(text: &[u8], kind: TokenKind) -> bool {
    match kind {
        TokenKind::Number => text.len() < 19 && text.iter().all(u8::is_ascii_digit),
        TokenKind::Text => text.starts_with(b"'") && !may_have_zero_part(text),
        _ => false,
    }
}

fn marker(index: usize, kind: TokenKind) -> Vec<u8> {
    match kind {
        TokenKind::Number => format!("7315902640189{index:05}"),
        _ => format!("'marker {index}'"),
    }
    .into_bytes()
}

/// Where WHERE clauses have literals that are compared with a stored column.
fn compared_values(statement: &Statement<'_>) -> Vec<Span> {
    let Statement { tree, names, .. } = statement;
    let is_stored = |node: NodeId| match names.column(node).map(|it| it.owner) {
        Some(Owner::Table(table)) => tree.kind(names.table(table).node) == NodeKind::Table,
        _ => false,
    };
    let clauses = tree.descendants(tree.root());
    let clauses = clauses.filter(|it| tree.kind(*it) == NodeKind::Where);
    let comparisons = clauses
        .flat_map(|it| tree.descendants(it))
        .filter(|it| compares(tree.kind(*it)) && tree.children(*it).next().is_some_and(is_stored));
    let operands = comparisons.flat_map(|it| tree.children(it));
    let values = operands.flat_map(|it| match tree.kind(it) {
        NodeKind::List => tree.children(it).collect(),
        _ => vec![it],
    });
    let literals = values.filter(|it| matches!(tree.kind(*it), NodeKind::Literal(_)));
    literals.map(|it| tree.span(it)).collect()
}

fn compares(kind: NodeKind) -> bool {
    use Operator::{Equal, Greater, GreaterEqual, Less, LessEqual, NotEqual, NullSafeEqual};
    matches!(
        kind,
        NodeKind::In { .. }
            | NodeKind::Between { .. }
            | NodeKind::Like { .. }
            | NodeKind::Operator(
                Equal | NullSafeEqual | NotEqual | Less | LessEqual | Greater | GreaterEqual
            )
    )
}
