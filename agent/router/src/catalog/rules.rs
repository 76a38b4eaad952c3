//! The routing rules of the newest snapshot, compiled once per thread.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use vt_planner::sharding::Rules;
use vt_proto::routing::RoutingSnapshot;
use vt_sql::{LexOptions, Lexer};
use vt_vschema::{Keyspace, TableName, Vschema};

#[derive(Default)]
pub struct Cache(RefCell<Option<(Arc<RoutingSnapshot>, Rc<CompiledRules>)>>);

pub struct CompiledRules {
    pub rules: Rules,
    /// The names that rules redirect: table name in lower case to keyspaces. An empty keyspace is for sessions without a database.
    redirected: BTreeMap<Vec<u8>, BTreeSet<String>>,
}

impl Cache {
    pub fn of(&self, snapshot: Arc<RoutingSnapshot>) -> Rc<CompiledRules> {
        let mut known = self.0.borrow_mut();
        let ready = match known.take() {
            Some((old, ready))
                if Arc::ptr_eq(&old, &snapshot) || old.keyspaces == snapshot.keyspaces =>
            {
                ready
            }
            _ => Rc::new(CompiledRules::of(&snapshot)),
        };
        *known = Some((snapshot, Rc::clone(&ready)));
        ready
    }
}

impl CompiledRules {
    pub(super) fn of(snapshot: &RoutingSnapshot) -> Self {
        let mut whole = Vschema::default();
        let mut redirected = BTreeMap::<_, BTreeSet<_>>::new();
        let mut note = |table: &str, keyspace: Option<String>| {
            redirected
                .entry(table.to_ascii_lowercase().into_bytes())
                .or_default()
                .insert(keyspace.unwrap_or_default());
        };
        for route in &snapshot.keyspaces {
            let parsed = route
                .vschema
                .as_deref()
                .and_then(|it| Keyspace::parse(it).ok());
            let keyspace = parsed.map(|it| it.document).unwrap_or_default();
            keyspace.tables.keys().for_each(|table| note(table, None));
            // A sole keyspace becomes the default for sessions without a database only once it has a vschema.
            if route.vschema.is_some() || snapshot.keyspaces.len() > 1 {
                whole.keyspaces.insert(route.name.to_string(), keyspace);
            }
            match route.routing_rules.as_deref().map(Vschema::parse) {
                Some(Ok(parsed)) => whole
                    .routing_rules
                    .rules
                    .extend(parsed.document.routing_rules.rules),
                Some(Err(findings)) => {
                    tracing::error!(keyspace = %route.name, ?findings, "the router cannot read these routing rules")
                }
                None => {}
            }
        }
        for rule in &whole.routing_rules.rules {
            let name = rule.from_table.split('@').next().unwrap_or_default();
            if let Ok(name) = name.parse::<TableName>() {
                note(&name.table, name.keyspace);
            }
        }
        Self {
            rules: Rules::of(whole),
            redirected,
        }
    }

    /// Finds a name in the text that a rule may redirect. A text without one need not be parsed.
    #[must_use]
    pub fn suspect(
        &self,
        sql: &[u8],
        options: &LexOptions,
        own: &str,
        named: &[String],
    ) -> Option<String> {
        if let (Some(only), "") = (self.rules.only(), own) {
            return Some(only.to_owned());
        }
        if self.redirected.is_empty() {
            return None;
        }
        let mut names = Lexer::new(sql, options)
            .filter(|it| it.kind.is_name())
            .map(|it| it.span.name_of(sql));
        let found = names.find(|name| {
            let keyspaces = self.redirected.get(&name.to_ascii_lowercase());
            keyspaces
                .is_some_and(|all| all.contains(own) || named.iter().any(|it| all.contains(it)))
        });
        found.map(|it| String::from_utf8_lossy(&it).into_owned())
    }

    /// A table with a rule that a name outside ASCII may mean. `sql` is a result of [`vt_sql::ddl::decode`].
    pub fn suspect_outside_ascii(
        &self,
        sql: &str,
        options: &LexOptions,
        own: &str,
        named: &[String],
    ) -> Option<String> {
        let names = Lexer::new(sql.as_bytes(), options).filter(|it| it.kind.is_name());
        let names = names.map(|it| it.span.name_of(sql.as_bytes()));
        names.filter(|it| !it.is_ascii()).find_map(|name| {
            let written = String::from_utf8_lossy(&name);
            let ruled = self.redirected.iter();
            let ruled = ruled
                .filter(|(_, all)| all.contains(own) || named.iter().any(|it| all.contains(it)));
            let mut tables = ruled.map(|it| String::from_utf8_lossy(it.0).into_owned());
            tables.find(|it| vt_sql::ddl::NameCase::Insensitive.may_mean(&written, it))
        })
    }
}
