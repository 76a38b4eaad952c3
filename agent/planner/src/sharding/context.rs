//! The statement being planned: its parse tree, resolved names, catalog and the answers so far. A
//! rewritten statement is planned in the same context, through [`Statement::again`].

mod allowance;
pub mod questions;

use std::borrow::Cow;
use std::cell::RefCell;

use vt_sql::{
    LexOptions,
    syntax::{
        Modes, NodeId, NodeKind, Tree,
        names::{Columns, Names},
        parse,
    },
};

use self::allowance::Allowance;
use self::questions::QuestionLog;
use crate::sharding::catalog::column::Column;
use crate::sharding::catalog::{Catalog, home};
use crate::sharding::plan::{Answer, Fetch, Part, Plan, Route};
use crate::sharding::refusal::{Refusal, construct};

/// Plans with the answers so far; a question that stays open is the plan.
pub fn with_context(
    options: &LexOptions,
    modes: Modes,
    catalog: &dyn Catalog,
    answers: &[Answer],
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
        handled: Handled::default(),
        // Only `Context::plan` leads to rewrites, and it sets its own.
        dispatch: |_| {
            construct(
                "rewriting a statement that is only being inspected (an internal error of the planner)",
            )
        },
    };
    let found = plan(context);
    allowance.finish()?;
    if let Some(question) = questions.open() {
        return Ok(Plan::of(Route::Ask(question)));
    }
    let route = match (found?, questions.last_steps.take()) {
        (route, last) if last.is_empty() => route,
        (route, last) => Route::Steps([route.into_steps()?, last].concat()),
    };
    Ok(Plan {
        route,
        fetches: fetches.into_inner(),
        new_ids: questions.new_ids.take(),
        has_sequence: questions.has_sequence.get(),
        reads_clock: questions.reads_clock.get(),
        scatter: questions.scatter.take().unwrap_or_default(),
        rows_expected: questions.rows_expected.get(),
        answers: Vec::new(),
    })
}

/// Looks at a text without asking anything. None: it cannot be read, or something is not known.
pub fn inspect<T>(
    sql: &[u8],
    (options, modes): (&LexOptions, Modes),
    catalog: &dyn Catalog,
    look: impl FnOnce(&Statement<'_>) -> Option<T>,
) -> Option<T> {
    let mut found = None;
    let plan = with_context(options, modes, catalog, &[], |context| {
        found = context.with(sql, |statement| Ok(look(statement)))?;
        Ok(Route::Anywhere)
    });
    found.filter(|_| plan.is_ok_and(|it| it.route == Route::Anywhere))
}

/// The top of the planner. A pointer, so that lower layers can plan a rewritten statement without
/// importing the layers above them.
pub type Dispatch = fn(&Statement<'_>) -> Result<Route, Refusal>;

/// The state that a statement shares with its rewrites.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    options: &'a LexOptions,
    modes: Modes,
    catalog: &'a dyn Catalog,
    allowance: &'a Allowance<'a>,
    questions: &'a QuestionLog<'a>,
    fetches: &'a RefCell<Vec<Fetch>>,
    handled: Handled,
    dispatch: Dispatch,
}

impl Context<'_> {
    /// Parses a text and finds its names.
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
                allowance: self.allowance,
                catalog: self.catalog,
                questions: self.questions,
                fetches: self.fetches,
                handled: self.handled,
                dispatch: self.dispatch,
            })
        })
    }

    /// Plans a text with `dispatch`, which also gets every text that this one is rewritten to.
    pub fn plan(self, sql: &[u8], dispatch: Dispatch) -> Result<Route, Refusal> {
        Context { dispatch, ..self }.with(sql, dispatch)
    }
}

/// A parsed text with everything that is known of it.
pub struct Statement<'a> {
    pub sql: &'a [u8],
    pub options: &'a LexOptions,
    pub modes: Modes,
    pub tree: &'a Tree,
    pub names: &'a Names,
    pub catalog: &'a dyn Catalog,
    pub allowance: &'a Allowance<'a>,
    pub questions: &'a QuestionLog<'a>,
    /// What its texts need from other servers.
    fetches: &'a RefCell<Vec<Fetch>>,
    pub handled: Handled,
    dispatch: Dispatch,
}

impl Statement<'_> {
    /// Plans a rewrite of this statement. `handled` is added to what was handled before.
    pub fn again(&self, sql: &[u8], handled: Handled) -> Result<Route, Refusal> {
        self.context(handled).with(sql, self.dispatch)
    }

    /// Parses a rewrite of this statement for a step that finishes the plan itself.
    pub fn reparse<T>(
        &self,
        sql: &[u8],
        then: impl FnOnce(&Statement<'_>) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        self.context(Handled::default()).with(sql, then)
    }

    fn context(&self, handled: Handled) -> Context<'_> {
        Context {
            allowance: self.allowance,
            options: self.options,
            modes: self.modes,
            catalog: self.catalog,
            questions: self.questions,
            fetches: self.fetches,
            handled: self.handled.with(handled),
            dispatch: self.dispatch,
        }
    }

    /// Adds what is needed from another server, once, and returns its number.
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

    /// The text of a node.
    pub fn text(&self, node: NodeId) -> &[u8] {
        self.tree.span(node).of(self.sql)
    }
}

/// Adapts the catalog for name resolution.
struct CatalogColumns<'a>(&'a dyn Catalog);

impl Columns for CatalogColumns<'_> {
    fn has(&self, schema: Option<&[u8]>, table: &[u8], column: &[u8]) -> Option<bool> {
        let (keyspace, _) = home(self.0, schema)?;
        let columns = self.0.columns(keyspace.name, table)?;
        let is_same = |it: &Column| it.name.as_bytes().eq_ignore_ascii_case(column);
        Some(columns.iter().any(is_same))
    }
}

/// What other steps have handled already, so that planning a rewritten statement skips it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Handled {
    /// The rows lie in the right shards when their keys have changed.
    pub places: bool,
    /// The tables of lookup vindexes.
    pub lookups: bool,
    /// Expressions are computed as often as they should be.
    pub values: bool,
    /// No other row is in the way of those that are inserted, unless in their own shard.
    pub conflicts: bool,
    /// Its rows were found and locked by a query, and it names them by their keys.
    pub rows: bool,
}

impl Handled {
    pub fn with(self, other: Handled) -> Self {
        Handled {
            places: self.places || other.places,
            lookups: self.lookups || other.lookups,
            values: self.values || other.values,
            conflicts: self.conflicts || other.conflicts,
            rows: self.rows || other.rows,
        }
    }
}
