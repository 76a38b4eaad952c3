//! What a thread has learnt from earlier queries over several shards, by their text without its literals: plans, types,
//! estimates, column definitions, and whether short pages are enough.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

use vt_interpreter::KeptAnswer;
use vt_planner::sharding::{Plan, ScatterTemplate};
use vt_sql::{LexOptions, syntax::Modes};

use super::{CatalogCache, HashMap, Origins, StatementCatalog, TEMPLATES_MAX};
use crate::pool::settings::Settings;
use crate::state::State;

/// The limit for the SQL of one keyspace's plans, and for the keys of its answers.
const BYTES_MAX: usize = 4 << 20;
/// After an incomplete short page, this many runs of the query read whole pages. If its rows are always in few shards,
/// it wastes one run in this many.
const RUNS_WITH_WHOLE_PAGES: u8 = 32;

/// One keyspace's entries. They expire with the definitions of its tables.
#[derive(Default)]
pub struct Kept {
    origins: RefCell<HashMap<Box<[u8]>, Origins>>,
    answers: RefCell<HashMap<Box<[u8]>, AnswerFor>>,
    plans: RefCell<HashMap<PlanKey, Stage>>,
    bytes: Cell<usize>,
}

type PlanKey = (Circumstances, Box<[u8]>);

/// An answer, with the session's settings. Types depend on several of them.
struct AnswerFor {
    settings: Rc<Settings>,
    collation: u8,
    answer: KeptAnswer,
}

/// Making a template costs as much as planning, so it is made only when a query comes a second time.
enum Stage {
    Seen,
    Known(Option<Box<ScatterTemplate>>),
}

/// All that the plan of a query without side effects depends on, apart from its text and the keyspace.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Circumstances {
    dialect: (LexOptions, Modes),
    collation: Cow<'static, str>,
    has_fixed_offset: Option<bool>,
    switches: [bool; 7],
}

impl Kept {
    #[must_use]
    pub fn answer(&self, key: &[u8], state: &State) -> Option<KeptAnswer> {
        let answers = self.answers.borrow();
        let (found, session) = (answers.get(key)?, &state.common);
        (found.collation == session.collation && found.settings == session.settings)
            .then(|| found.answer.clone())
    }

    pub fn add_answer(&self, key: Vec<u8>, state: &State, answer: KeptAnswer) {
        let mut answers = self.answers.borrow_mut();
        if answers.contains_key(&key[..]) || self.make_room(2 * key.len()) {
            let entry = AnswerFor {
                settings: Rc::clone(&state.common.settings),
                collation: state.common.collation,
                answer,
            };
            answers.insert(key.into(), entry);
        }
    }

    /// Counts an entry of this size, unless the cache is full.
    fn make_room(&self, bytes: usize) -> bool {
        /// About the size of an entry without its texts.
        const ENTRY_BYTES: usize = 256;
        let total = self.bytes.get() + bytes + ENTRY_BYTES;
        if total <= BYTES_MAX {
            self.bytes.set(total);
        }
        total <= BYTES_MAX
    }
}

impl StatementCatalog {
    /// The entries for this statement. `None` if it depends on more than one keyspace, or on who sends it.
    #[must_use]
    pub fn kept(&self) -> Option<&Kept> {
        let is_common = !self.is_private && self.sources.is_empty() && self.table_user.is_none();
        Some(&*self.only().filter(|_| is_common)?.kept)
    }

    fn circumstances(&self, state: &State) -> Option<Circumstances> {
        self.left_out.is_empty().then(|| Circumstances {
            dialect: (state.common.lex, state.modes()),
            collation: self.collation.clone(),
            has_fixed_offset: self.has_fixed_offset,
            switches: [
                self.own.is_some(),
                self.has_usual_precision,
                self.has_wide_charset,
                self.has_snapshot,
                self.has_older_snapshot,
                self.may_scatter,
                self.may_shorten_pages == Some(true),
            ],
        })
    }
}

impl CatalogCache {
    /// The cached column definitions for statements that differ from `sql` only in literals. Stores `learnt` first.
    pub fn origins(
        &self,
        catalog: &StatementCatalog,
        sql: &[u8],
        options: &LexOptions,
        learnt: Option<&Origins>,
    ) -> Option<Origins> {
        let mut all = catalog.only()?.kept.origins.borrow_mut();
        let mut skeleton = self.skeleton.borrow_mut();
        if !skeleton.read(sql, options) {
            return None;
        }
        if let Some(learnt) = learnt.filter(|_| all.len() < TEMPLATES_MAX) {
            all.insert(skeleton.key.clone().into(), Rc::clone(learnt));
        }
        all.get(&skeleton.key[..]).cloned()
    }

    /// The plan of a query that reads all shards, if a similar one has left a template.
    pub fn scatter_plan(
        &self,
        catalog: &StatementCatalog,
        sql: &[u8],
        state: &State,
    ) -> Option<Plan> {
        let (kept, circumstances) = (catalog.kept()?, catalog.circumstances(state)?);
        let mut skeleton = self.skeleton.borrow_mut();
        skeleton.read(sql, &state.common.lex).then_some(())?;
        let plans = kept.plans.borrow();
        match plans.get(&(circumstances, skeleton.key[..].into()))? {
            Stage::Known(template) => template.as_ref()?.fill(sql, &skeleton),
            Stage::Seen => None,
        }
    }

    pub fn keep_scatter_plan(
        &self,
        catalog: &StatementCatalog,
        sql: &[u8],
        state: &State,
        plan: &Plan,
    ) {
        let mut skeleton = self.skeleton.borrow_mut();
        let (Some(kept), Some(circumstances)) = (catalog.kept(), catalog.circumstances(state))
        else {
            return;
        };
        if plan.scatter.is_narrowed || !skeleton.read(sql, &state.common.lex) {
            return;
        }
        let (mut plans, key) = (
            kept.plans.borrow_mut(),
            (circumstances, skeleton.key[..].into()),
        );
        match plans.get_mut(&key) {
            Some(stage @ Stage::Seen) => {
                let dialect = (&state.common.lex, state.modes());
                let template = ScatterTemplate::of((sql, &skeleton), dialect, catalog, plan);
                *stage = Stage::Known(
                    template
                        .filter(|it| kept.make_room(it.bytes()))
                        .map(Box::new),
                );
            }
            None if kept.make_room(skeleton.key.len()) => drop(plans.insert(key, Stage::Seen)),
            Some(Stage::Known(_)) | None => {}
        }
    }

    /// Lets the query read short pages, unless those of a similar one were incomplete lately.
    pub fn choose_page_length(&self, catalog: &mut StatementCatalog, sql: &[u8], state: &State) {
        let (mut skeleton, mut all) = (self.skeleton.borrow_mut(), self.whole_pages.borrow_mut());
        // A query that cannot be recognised again, as with a trace id in a comment, might waste every first run.
        let is_known = skeleton.read(sql, &state.common.lex) && !skeleton.has_comment();
        let runs = all
            .get_mut(&skeleton.key[..])
            .filter(|it| is_known && **it > 0);
        catalog
            .may_shorten_pages
            .get_or_insert(is_known && runs.is_none());
        if let Some(runs) = runs {
            *runs -= 1;
        }
    }

    /// Call after a short page was incomplete, before the query is planned again.
    pub fn avoid_short_pages(&self, catalog: &mut StatementCatalog, sql: &[u8], state: &State) {
        catalog.may_shorten_pages = Some(false);
        let (mut skeleton, mut all) = (self.skeleton.borrow_mut(), self.whole_pages.borrow_mut());
        if all.len() >= TEMPLATES_MAX {
            all.clear();
        }
        if skeleton.read(sql, &state.common.lex) {
            all.insert(skeleton.key[..].into(), RUNS_WITH_WHOLE_PAGES);
        }
    }
}
