//! The statement being planned: its parse tree, resolved names, catalog and the answers so far.
//! All rewrites of a statement share one context.

mod allowance;
pub mod guards;
mod index;
pub mod questions;

use std::borrow::Cow;
use std::cell::RefCell;

use vt_sql::{
    IgnoreCase, LexOptions,
    syntax::{
        Modes, NodeId, NodeKind, Tree,
        names::{Columns, Names},
        parse,
    },
};

use self::allowance::Allowance;
use self::index::Index;
use self::questions::QuestionLog;
use crate::sharding::catalog::column::Column;
use crate::sharding::catalog::{Catalog, home};
use crate::sharding::plan::query::source::Source;
use crate::sharding::plan::{Answers, Fetch, Part, Plan, Route};
use crate::sharding::refusal::Refusal;

/// Runs `plan` with the answers so far. If it asks a new question, the result is a `Route::Ask` with that question.
pub fn with_context(
    options: &LexOptions,
    modes: Modes,
    catalog: &dyn Catalog,
    answers: &Answers,
    plan: impl FnOnce(Context<'_>) -> Result<Route, Refusal>,
) -> Result<Plan, Refusal> {
    let questions = QuestionLog::new(answers);
    let fetches = RefCell::default();
    let allowance = Allowance::new(catalog);
    let context = Context {
        allowance: &allowance,
        options,
        modes,
        catalog,
        questions: &questions,
        fetches: &fetches,
    };
    let found = plan(context);
    allowance.finish()?;
    if let Some(question) = questions.open() {
        return Ok(Plan::of(Route::Ask(question)));
    }
    let last = [questions.key_steps.take(), questions.last_steps.take()].concat();
    let mut route = match (found?, last) {
        (route, last) if last.is_empty() && !questions.is_safe_update.get() => route,
        (route, last) => Route::Steps([route.into_steps()?, last].concat()),
    };
    if questions.must_insert.get() {
        let mut steps = route.into_steps()?;
        steps.iter_mut().for_each(|it| it.must_insert = it.counts);
        route = Route::Steps(steps);
    }
    for part in route
        .parts_mut()
        .into_iter()
        .filter(|_| questions.skips_key_checks.get())
    {
        part.skip_key_checks(options);
    }
    Ok(Plan {
        route,
        relies_on_locks: questions.relies_on_locks.get(),
        relies_on_gaps: questions.relies_on_gaps.get(),
        is_safe_update: questions.is_safe_update.get(),
        last_row_id: questions.last_row_id.get(),
        fetches: fetches.into_inner(),
        new_ids: questions.new_ids.take(),
        has_sequence: questions.has_sequence.get(),
        reads_clock: questions.reads_clock.get(),
        scatter: questions.scatter.take().unwrap_or_default(),
        rows_expected: questions.rows_expected.get(),
        passes: questions.passes.take(),
        answers: Answers::default(),
    })
}

/// Parses a statement and calls `look`, asking no questions. `None` if it is unparsable or needs unknown information.
pub fn inspect<T>(
    sql: &[u8],
    (options, modes): (&LexOptions, Modes),
    catalog: &dyn Catalog,
    look: impl FnOnce(&Statement<'_>) -> Option<T>,
) -> Option<T> {
    let mut found = None;
    let plan = with_context(options, modes, catalog, &Answers::default(), |context| {
        found = context.with(sql, |statement| Ok(look(statement)))?;
        Ok(Route::Anywhere)
    });
    found.filter(|_| plan.is_ok_and(|it| it.route == Route::Anywhere))
}

/// The state that a statement shares with its rewrites.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    options: &'a LexOptions,
    modes: Modes,
    catalog: &'a dyn Catalog,
    pub allowance: &'a Allowance<'a>,
    questions: &'a QuestionLog<'a>,
    fetches: &'a RefCell<Vec<Fetch>>,
}

impl Context<'_> {
    /// Parses `sql`, resolves its names, and calls `then` with the statement.
    pub fn with<T>(
        self,
        sql: &[u8],
        then: impl FnOnce(&Statement<'_>) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        self.allowance.parsing(sql, self.options, || {
            let tree = parse(sql, self.options, self.modes)?;
            let names = Names::of(&tree, sql, &CatalogColumns(self.catalog));
            self.allowance.check_shape(&tree, &names)?;
            then(&Statement {
                sql,
                options: self.options,
                modes: self.modes,
                tree: &tree,
                names: &names,
                index: &Index::new(sql, &tree, &names),
                allowance: self.allowance,
                catalog: self.catalog,
                questions: self.questions,
                fetches: self.fetches,
            })
        })
    }
}

/// A parsed statement with its resolved names and its planning context.
pub struct Statement<'a> {
    pub sql: &'a [u8],
    pub options: &'a LexOptions,
    pub modes: Modes,
    pub tree: &'a Tree,
    pub names: &'a Names,
    pub index: &'a Index<'a>,
    pub catalog: &'a dyn Catalog,
    pub allowance: &'a Allowance<'a>,
    pub questions: &'a QuestionLog<'a>,
    /// The rows that the statement's SQL needs from other servers.
    fetches: &'a RefCell<Vec<Fetch>>,
}

impl<'a> Statement<'a> {
    /// Parses `sql` in this statement's context and calls `then`, without running the planner's passes on it.
    pub fn reparse<T>(
        &self,
        sql: &[u8],
        then: impl FnOnce(&Statement<'_>) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let context = Context {
            allowance: self.allowance,
            options: self.options,
            modes: self.modes,
            catalog: self.catalog,
            questions: self.questions,
            fetches: self.fetches,
        };
        context.with(sql, then)
    }

    /// Registers a fetch from another server, unless an equal one exists, and returns its index.
    pub fn fetch(&self, fetch: Fetch) -> usize {
        let mut fetches = self.fetches.borrow_mut();
        if let Some(known) = fetches.iter().position(|it| *it == fetch) {
            return known;
        }
        fetches.push(fetch);
        fetches.len() - 1
    }

    pub fn change_fetches(&self, change: impl Fn(&mut Part)) {
        for fetch in self.fetches.borrow_mut().iter_mut() {
            change(&mut fetch.part);
        }
    }

    /// Tries a rewrite, and forgets the fetches that it adds.
    pub fn without_fetches<T>(&self, rewrite: impl FnOnce() -> T) -> T {
        let before = self.fetches.borrow().len();
        let result = rewrite();
        self.fetches.borrow_mut().truncate(before);
        result
    }

    /// The kind of statement: Query, Insert, Update or Delete.
    pub fn kind(&self) -> NodeKind {
        self.tree.kind(self.tree.root())
    }

    /// The statement as the source of the queries that serve it.
    pub fn source(&self) -> Source<'a> {
        let Statement {
            sql,
            tree,
            names,
            catalog,
            ..
        } = *self;
        Source {
            sql,
            tree,
            names,
            catalog,
        }
    }

    pub fn is_insert(&self) -> bool {
        matches!(self.kind(), NodeKind::Insert { .. })
    }

    /// Whether a value that does not fit its column is an error.
    pub fn is_strict(&self) -> bool {
        self.catalog.is_strict() && !self.ignores()
    }

    /// Whether the statement is a REPLACE, or an INSERT with IGNORE or ON DUPLICATE KEY UPDATE.
    pub fn is_upsert(&self) -> bool {
        let updates = self
            .tree
            .child(self.tree.root(), |it| it == NodeKind::OnDuplicate);
        updates.is_some()
            || matches!(self.kind(), NodeKind::Insert { ignore, replace, .. } if ignore || replace)
    }

    /// Whether the statement is a write with IGNORE.
    pub fn ignores(&self) -> bool {
        matches!(
            self.kind(),
            NodeKind::Insert { ignore: true, .. }
                | NodeKind::Update { ignore: true }
                | NodeKind::Delete { ignore: true }
        )
    }

    /// The name of a column, without its table. None: the node is something else.
    pub fn column_name(&self, node: NodeId) -> Option<Cow<'_, [u8]>> {
        let node =
            Some(self.tree.bare(node)).filter(|it| self.tree.kind(*it) == NodeKind::Column)?;
        Some(
            self.tree
                .span(self.tree.children(node).last()?)
                .name_of(self.sql),
        )
    }

    pub fn text(&self, node: NodeId) -> &[u8] {
        self.tree.span(node).of(self.sql)
    }

    /// Whether the node calls one of these functions, whose names are separated by spaces.
    pub fn calls(&self, node: NodeId, functions: &str) -> bool {
        let name = self.tree.children(node).next().map(|it| self.text(it));
        let is_it = |it: &str| name.is_some_and(|name| name.eq_ignore_ascii_case(it.as_bytes()));
        matches!(self.tree.kind(node), NodeKind::Call { .. }) && functions.split(' ').any(is_it)
    }
}

/// Adapts the catalog for name resolution.
struct CatalogColumns<'a>(&'a dyn Catalog);

impl Columns for CatalogColumns<'_> {
    fn has(&self, schema: Option<&[u8]>, table: &[u8], column: &[u8]) -> Option<bool> {
        let (keyspace, _) = home(self.0, schema)?;
        let columns = self.0.columns(keyspace.name, table)?;
        let is_same = |it: &Column| it.name.eq_ignore_case(column);
        Some(columns.iter().any(is_same))
    }
}
