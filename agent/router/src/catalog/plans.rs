//! Cached plans: for statements that differ only in their literals, and in which one literal chooses the shard.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use super::Reach;
use vt_agent_core::notes::Touch;
use vt_planner::sharding::{Part, Sequence, Template};
use vt_proto::epoch::Revision;
use vt_proto::routing::KeyspaceRoute;
use vt_sql::{LexOptions, syntax::Modes};

use super::{CatalogCache, HashMap, Names, StatementCatalog, TEMPLATES_MAX};
use crate::pool::place::Target;
use crate::pool::settings::Settings;
use crate::state::State;

/// The plans of one keyspace, by the lexer settings and by the statement without its literals.
#[derive(Default)]
pub(super) struct Templates {
    all: RefCell<Vec<ForDialect>>,
}

struct ForDialect {
    dialect: (LexOptions, Modes),
    /// `None` marks a statement that must be planned every time.
    known: HashMap<Box<[u8]>, Option<Rc<Template>>>,
}

/// A plan with its keyspace's shards. The short path keeps it for as long as [`CatalogCache::still_has`] it.
pub struct CachedPlan {
    pub template: Rc<Template>,
    pub names: Rc<Names>,
    route: Arc<KeyspaceRoute>,
    targets: Rc<[Target]>,
    /// What it touches, and whether the statement's keyspace id narrows that.
    touch: (Touch, bool),
    modes: Modes,
    /// The variables of the last session that had these `modes`, so that it need not look them up again.
    settings: RefCell<Rc<Settings>>,
    /// The cache's counts of DDL and of its own changes when the plan was taken from it.
    counts: (u64, u64),
    /// The table definitions that it relies on expire with this revision, and at this time.
    revision: Revision,
    until: Instant,
    is_of_replicas: bool,
}

impl CachedPlan {
    #[must_use]
    pub fn schema(&self, shard: usize) -> &str {
        &self.route.shards[shard].schema
    }

    #[must_use]
    pub fn target(&self, shard: usize) -> Target {
        self.targets[shard].clone()
    }

    #[inline]
    #[must_use]
    pub fn reach(&self, id: &[u8]) -> Reach {
        Reach::One(match self.touch {
            (touch, true) if self.template.keeps_to_id() => touch.with_id(id),
            (touch, _) => touch,
        })
    }

    #[must_use]
    pub fn shard_count(&self) -> usize {
        self.targets.len()
    }

    /// With several shards, MySQL generates no ids (a sequence does), so LAST_INSERT_ID() must not change.
    #[must_use]
    pub fn keeps_insert_id(&self) -> bool {
        self.shard_count() > 1
    }
}

impl CatalogCache {
    /// The plan for `sql`, if one is cached and its table's definition was read recently. The thread's skeleton is then
    /// that of `sql`.
    pub fn cached_plan(
        &self,
        catalog: &StatementCatalog,
        sql: &[u8],
        state: &State,
    ) -> Option<CachedPlan> {
        let (known, dialect) = (catalog.only()?, (state.common.lex, state.modes()));
        let mut skeleton = self.skeleton.borrow_mut();
        if !skeleton.read(sql, &dialect.0) {
            return None;
        }
        let all = known.templates.all.borrow();
        let of_dialect = all.iter().find(|it| it.dialect == dialect)?;
        let template = of_dialect.known.get(&skeleton.key[..])?.as_ref()?;
        known.is_checked(template).then(|| CachedPlan {
            template: Rc::clone(template),
            names: Rc::clone(&known.names),
            route: Arc::clone(&known.route),
            targets: Rc::clone(&known.targets),
            touch: known.touch_of(template.table(), template.is_write()),
            modes: dialect.1,
            settings: RefCell::new(Rc::clone(&state.common.settings)),
            counts: (known.notices, self.changes.get()),
            revision: known.revision,
            until: known.validity.until,
            is_of_replicas: known.is_of_replicas,
        })
    }

    /// Whether [`Self::cached_plan`] would return the same plan for this session. The caller must know that its account
    /// is up to date, and that the keyspace's routing and the lexer options are unchanged.
    #[inline]
    pub fn still_has(&self, plan: &CachedPlan, state: &State, now: Instant) -> bool {
        let counts = (self.notices.count(), self.changes.get());
        let mut settings = plan.settings.borrow_mut();
        if !Rc::ptr_eq(&settings, &state.common.settings) {
            if state.modes() != plan.modes {
                return false;
            }
            *settings = Rc::clone(&state.common.settings);
        }
        let account = state.common.account.as_ref();
        plan.counts == counts
            && now < plan.until
            && (!plan.is_of_replicas || state.role().only_reads_replicas())
            && account.is_some_and(|it| it.snapshot.version.revision == plan.revision)
    }

    /// The index of the shard with this keyspace id. `None` if the sequence must first be raised past an explicit id.
    #[inline]
    pub fn shard_for(
        &self,
        plan: &CachedPlan,
        id: &[u8],
        explicit: Option<(&Sequence, u64)>,
    ) -> Option<usize> {
        if explicit.is_some_and(|(sequence, id)| !self.sequences.is_past(sequence, id)) {
            return None;
        }
        let shards = &plan.route.shards;
        let index = shards.partition_point(|it| it.range.ends_before(id));
        shards.get(index)?.range.contains(id).then_some(index)
    }

    /// If a cached plan matches `sql`, appends the SQL for its shard and returns the target. Does not allocate.
    pub fn known_text(
        &self,
        catalog: &StatementCatalog,
        sql: &[u8],
        state: &State,
        out: &mut Vec<u8>,
    ) -> Option<(Target, Reach)> {
        let plan = self.cached_plan(catalog, sql, state)?;
        let (template, skeleton) = (&plan.template, self.skeleton.borrow());
        let id = template.id(sql, &skeleton, &state.common.lex)?;
        let shard = self.shard_for(&plan, &id, template.explicit_id(sql, &skeleton))?;
        template.write(sql, template.table_name(&skeleton), plan.schema(shard), out);
        Some((plan.target(shard), plan.reach(&id)))
    }

    /// Caches a plan for statements that differ only in their literals, if it is valid for them.
    pub fn keep(
        &self,
        catalog: &StatementCatalog,
        sql: &[u8],
        (options, modes): (&LexOptions, Modes),
        part: &Part,
    ) {
        let Some(known) = catalog.only() else {
            return;
        };
        let mut skeleton = self.skeleton.borrow_mut();
        if !skeleton.read(sql, options) {
            return;
        }
        let (mut all, dialect) = (known.templates.all.borrow_mut(), (*options, modes));
        let index = all.iter().position(|it| it.dialect == dialect);
        let index = index.unwrap_or_else(|| {
            let known = HashMap::default();
            all.push(ForDialect { dialect, known });
            all.len() - 1
        });
        let is_usable =
            |it: &Option<Rc<Template>>| it.as_ref().is_none_or(|it| known.is_checked(it));
        let known = &mut all[index].known;
        if known.get(&skeleton.key[..]).is_some_and(is_usable) {
            return;
        }
        if known.len() >= TEMPLATES_MAX {
            known.clear();
        }
        let template = Template::of(sql, &skeleton, (options, modes), catalog, part);
        known.insert(skeleton.key.clone().into(), template.map(Rc::new));
    }
}
