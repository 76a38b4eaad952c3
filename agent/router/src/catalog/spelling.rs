//! Remembers whether the servers of a sharded keyspace ignore the case of table names.

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;

use vt_interpreter::Row;
use vt_sql::ddl::NameCase;
use vt_vschema::CompiledKeyspace;

use super::detached::Defines;
use super::{CatalogCache, StatementCatalog};

/// Returns a row if table names are case-insensitive, whatever the session's character set or `sql_select_limit`.
pub const NAME_CASE_QUERY: &str = "SELECT 1 FROM DUAL WHERE @@lower_case_table_names > 0 LIMIT 1";

#[must_use]
pub fn name_case_of(answer: &[Row]) -> NameCase {
    match answer {
        [] => NameCase::Sensitive,
        _ => NameCase::Insensitive,
    }
}

impl<K: Defines, T> StatementCatalog<K, T> {
    #[must_use]
    pub fn vschema(&self, keyspace: &str) -> Option<&CompiledKeyspace> {
        self.defined(keyspace)?.vschema.as_deref()
    }

    /// The name under which a table's definition is cached.
    #[must_use]
    pub fn spelling<'a>(&self, keyspace: &str, table: &'a [u8]) -> Cow<'a, [u8]> {
        self.vschema(keyspace)
            .map_or(Cow::Borrowed(table), |it| it.spelling(table))
    }
}

impl CatalogCache {
    /// Records whether table names are case-sensitive. Cached definitions and plans, and their cache keys, stay valid.
    pub fn learn_name_case(&self, catalog: &mut StatementCatalog, keyspace: &str, case: NameCase) {
        let all = catalog
            .own
            .iter_mut()
            .chain(&mut catalog.named)
            .chain(&mut catalog.sources);
        for place in all.filter(|it| it.route.name.as_str() == keyspace) {
            let mut known = self.known(place.is_of_replicas).borrow_mut();
            let cached = known.get_mut(keyspace).filter(|it| Rc::ptr_eq(it, place));
            if let Some(vschema) = &mut Rc::make_mut(place).vschema {
                Arc::make_mut(vschema).name_case = Some(case);
            }
            if let Some(cached) = cached {
                *cached = Rc::clone(place);
            }
        }
    }
}
