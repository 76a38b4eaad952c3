//! The MySQL accounts of the routers' users: the privileges of each, and the statements that grant them. It talks to no
//! server.
//!
//! The privileges cover everything that routers allow, and are limited to the granted keyspaces and tables and their
//! sequence and lookup tables. Where MySQL requires more than routers do (changing a table's definition also reads its rows), the account
//! gets what MySQL requires.

mod tables;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use vt_proto::{
    atomic_commit::{DECISIONS, GATE, SCHEMA},
    commit_marks::COMMIT_MARKS,
    ids::ReplicaSetName,
    layouts::LAYOUTS,
    routing::{KeyspaceRoute, RoutingSnapshot},
    row_moves::ROW_MOVES,
    user::{GrantScope, Rights, User, server_password},
};

use vt_planner::sharding::COUNTER_TABLE;
use vt_sql::ddl::NameCase;

use self::tables::{Vschemas, schemas_of};
use super::{APP_USER, INTERNAL_SCHEMAS, quoted};
use vt_sql::splice::quoted_name;

/// Privilege names as `information_schema` spells them.
type Privileges = BTreeSet<String>;
/// Privileges by schema and table.
type OfTables = BTreeMap<(String, String), Privileges>;

const READ: &[&str] = &["SELECT", "SHOW VIEW"];
const WRITE: &[&str] = &[
    "INSERT",
    "UPDATE",
    "DELETE",
    "EXECUTE",
    "LOCK TABLES",
    "CREATE TEMPORARY TABLES",
];
const DDL: &[&str] = &[
    "INSERT",
    "EXECUTE",
    "CREATE",
    "DROP",
    "ALTER",
    "INDEX",
    "REFERENCES",
    "CREATE VIEW",
    "SHOW VIEW",
    "TRIGGER",
    "EVENT",
    "CREATE ROUTINE",
    "ALTER ROUTINE",
];
/// The privileges that can be granted on one table. Triggers and views require rights on the whole keyspace.
const ON_TABLES: &[&str] = &[
    "SELECT",
    "SHOW VIEW",
    "INSERT",
    "UPDATE",
    "DELETE",
    "CREATE",
    "DROP",
    "ALTER",
    "INDEX",
];
/// Any account may end a prepared transaction whose XID it knows, and this privilege lists all XIDs. Without it, a user
/// cannot guess the XID of another's atomic commit. Routers answer XA RECOVER for users who lack it.
const XA: &str = "XA_RECOVER_ADMIN";
/// Marks an account that an agent has created but not finished, so that it is not mistaken for a foreign one and reset.
const UNFINISHED: &str = r#"ATTRIBUTE '{"vitrail": "unfinished"}'"#;
/// The performance schema, which shows the statements and XIDs of all sessions.
pub const MONITORING_SCHEMA: &str = "performance_schema";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    pub name: String,
    mark: u32,
    /// The privileges on every schema except the internal ones.
    everywhere: Privileges,
    schemas: BTreeMap<String, Privileges>,
    /// Privileges on granted tables, sequences and lookup tables that the schema-level privileges do not cover.
    tables: OfTables,
    /// Whether the account's global SELECT excludes [`MONITORING_SCHEMA`].
    hides_monitoring: bool,
}

/// The privileges that an account currently has on a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Held {
    pub everywhere: Privileges,
    pub schemas: BTreeMap<String, Privileges>,
    pub tables: OfTables,
    pub hides_monitoring: bool,
}

fn privileges(rights: Rights) -> Privileges {
    let all = Rights::ALL;
    let rights = if rights.admin { all } else { rights };
    let parts = [
        (rights.read, READ),
        (rights.write, WRITE),
        (rights.ddl, DDL),
    ];
    let held = parts.into_iter().filter(|(is_held, _)| *is_held);
    held.flat_map(|(_, words)| words.iter().map(|word| (*word).to_owned()))
        .collect()
}

/// The accounts for the users stored in the topology and in this router's users file. The topology wins on a conflict.
#[must_use]
pub fn accounts(snapshot: &RoutingSnapshot, own: &[Arc<User>]) -> Vec<Account> {
    let own = own
        .iter()
        .filter(|user| snapshot.user(user.name.as_str()).is_none());
    let known = snapshot.users.iter().chain(own);
    let known = known.filter(|user| user.has_account());
    let vschemas = Vschemas::of(snapshot);
    known
        .map(|user| Account::of(user, snapshot, &vschemas))
        .collect()
}

/// The routers' per-keyspace accounts, for the keyspaces that a replica set has or may receive in a move.
#[must_use]
pub fn keyspace_accounts(snapshot: &RoutingSnapshot, set: &ReplicaSetName) -> Vec<Account> {
    let keyspaces = snapshot.keyspaces.iter();
    let here = keyspaces
        .filter(|it| it.moving().is_some() || it.shards.iter().any(|it| it.replica_set == *set));
    here.map(|it| Account::of_keyspace(it)).collect()
}

/// A query for the accounts that cannot commit atomically yet. The per-keyspace accounts never do, so they do not count.
#[must_use]
pub fn lacking_commit_privileges() -> String {
    format!(
        "SELECT 1 FROM mysql.user u WHERE host = '%' AND account_locked = 'N' AND user NOT REGEXP '^vtk_.*_[0-9a-f]{{16}}$' \
         AND (user = '{APP_USER}' OR user_attributes->>'$.metadata.vitrail' IS NOT NULL) \
         AND NOT EXISTS (SELECT 1 FROM mysql.tables_priv t WHERE t.user = u.user AND db = '{SCHEMA}' AND table_name = '{GATE}')"
    )
}

impl Account {
    fn without_rights(user: &User) -> Self {
        Self {
            name: user.name.to_string(),
            mark: user.mark(),
            everywhere: Privileges::new(),
            schemas: BTreeMap::new(),
            tables: OfTables::new(),
            hides_monitoring: false,
        }
    }

    /// Builds the routers' account for one keyspace. It lacks EXECUTE, so it cannot run a user's stored function.
    fn of_keyspace(route: &KeyspaceRoute) -> Self {
        let mut account = Self::without_rights(&User::of_keyspace(&route.name));
        let read = Privileges::from_iter(READ.iter().map(|it| (*it).to_owned()));
        let schemas = schemas_of(route).map(|it| (it.clone(), read.clone()));
        account.schemas.extend(schemas);
        // The sequence counters are in the last shard, and a split may make any of its new shards the last.
        let coming = schemas_of(route).skip(route.shards.len().saturating_sub(1));
        for schema in coming {
            let words = ["CREATE", "INSERT", "UPDATE", "DELETE"];
            account.add_table(schema, COUNTER_TABLE, words);
        }
        account
    }

    fn of(user: &User, snapshot: &RoutingSnapshot, vschemas: &Vschemas<'_>) -> Self {
        let mut account = Self::without_rights(user);
        // Table grants come last, so that they add only the privileges that the schema grants lack.
        for (place, rights) in &user.grants {
            let Some(keyspace) = place.keyspace() else {
                account.everywhere.extend(privileges(*rights));
                continue;
            };
            let route = snapshot.keyspace(keyspace.as_str());
            let mut schemas = Vec::from_iter(route.into_iter().flat_map(schemas_of).cloned());
            if schemas.is_empty() {
                // The keyspace does not exist. The grant applies again if one of that name is created.
                schemas.push(keyspace.to_string());
            }
            for schema in schemas {
                let granted = privileges(*rights);
                if let GrantScope::Table(_, table) = place {
                    let words = ON_TABLES.iter().filter(|it| granted.contains(**it));
                    account.add_table(&schema, table, words.copied());
                } else {
                    account.schemas.insert(schema, granted);
                }
            }
        }
        for (place, rights) in &user.grants {
            for used in vschemas.used_by(place) {
                account.add_table(&used.schema, &used.table, used.privileges(*rights));
            }
        }
        let is_administrator = user.rights_everywhere().admin;
        account.hides_monitoring = !is_administrator && account.everywhere.contains("SELECT");
        let has = |right: fn(&Rights) -> bool| user.grants.values().any(right);
        if is_administrator {
            account.everywhere.insert(XA.to_owned());
        }
        // Grant access to the internal tables that routers use in a user's transaction, for atomic commits,
        // snapshots and moved rows, and on the fence that they read after each login.
        let mut grant = |table: &str, words: &[&str]| {
            let key = (SCHEMA.to_owned(), table.to_owned());
            let words = words.iter().map(|it| (*it).to_owned());
            account.tables.insert(key, words.collect());
        };
        grant(GATE, &["SELECT"]);
        grant(LAYOUTS, &["SELECT"]);
        grant(COMMIT_MARKS, &["SELECT"]);
        // The `ddl` right counts as writing here, because CREATE TABLE ... SELECT writes rows too.
        if has(|it| it.write || it.ddl || it.admin) {
            grant(DECISIONS, &["INSERT"]);
            grant(COMMIT_MARKS, &["INSERT", "SELECT", "UPDATE"]);
            grant(ROW_MOVES, &["INSERT", "SELECT", "UPDATE"]);
        }
        account
    }

    /// Adds privileges on a table, except those that the account already has on the whole schema.
    fn add_table<'a>(
        &mut self,
        schema: &str,
        table: &str,
        words: impl IntoIterator<Item = &'a str>,
    ) {
        let of_schema = self.schemas.get(schema);
        for word in words {
            if !self.everywhere.contains(word) && of_schema.is_none_or(|it| !it.contains(word)) {
                let key = (schema.to_owned(), table.to_owned());
                self.tables.entry(key).or_default().insert(word.to_owned());
            }
        }
    }

    fn quoted(&self) -> String {
        format!("'{}'@'%'", quoted(&self.name))
    }

    /// A fingerprint of the user's identity and privileges, which is stored in the MySQL account.
    #[must_use]
    pub fn print(&self) -> String {
        let rights = format!("{:?} {:?}", self.everywhere, self.schemas);
        format!(
            "{:08x}{:08x}",
            self.mark,
            crc32fast::hash(rights.as_bytes())
        )
    }

    /// The password with which routers log in to this account.
    #[must_use]
    pub fn password(&self, secret: &str) -> String {
        server_password(secret, &self.name, self.mark)
    }

    /// Returns this account with lower-case table names, as a server with `lower_case_table_names` stores them.
    #[must_use]
    pub fn with_lower_case_tables(&self) -> Self {
        let lower = |name: &str| NameCase::Insensitive.key(name);
        let mut tables = OfTables::new();
        for ((schema, table), words) in &self.tables {
            let all = tables.entry((lower(schema), lower(table))).or_default();
            all.extend(words.iter().cloned());
        }
        Self {
            tables,
            ..self.clone()
        }
    }

    /// Spells the schemas in `held` as this account does, for a server that stores them in lower case.
    pub fn respell(&self, held: &mut Held) {
        for schema in self.schemas.keys() {
            if let Some(privileges) = held.schemas.remove(&schema.to_ascii_lowercase()) {
                held.schemas.insert(schema.clone(), privileges);
            }
        }
    }

    /// Whether `held` is exactly the set of privileges that this account should have.
    #[must_use]
    pub fn is_as(&self, held: &Held) -> bool {
        held.everywhere == self.everywhere
            && held.schemas == self.schemas
            && held.tables == self.tables
            && held.hides_monitoring == self.hides_monitoring
    }

    /// The account's name with a temporary password, so that no router logs in before the account has its privileges.
    fn unfinished(&self, secret: &str) -> String {
        format!(
            "{} IDENTIFIED WITH caching_sha2_password BY '{}-new'",
            self.quoted(),
            quoted(&self.password(secret))
        )
    }

    #[must_use]
    pub fn create(&self, secret: &str) -> String {
        let account = self.unfinished(secret);
        format!("CREATE USER IF NOT EXISTS {account} PASSWORD EXPIRE NEVER {UNFINISHED}")
    }

    /// Resets an existing account that no agent created to the state that [`Self::create`] gives. MySQL refuses to drop
    /// a definer, and lets the agent revoke privileges such as SUPER only with REVOKE ALL.
    #[must_use]
    pub fn take_over(&self, secret: &str) -> [String; 4] {
        let (name, account) = (self.quoted(), self.unfinished(secret));
        [
            format!(
                "ALTER USER {account} REQUIRE NONE WITH MAX_QUERIES_PER_HOUR 0 MAX_UPDATES_PER_HOUR 0 \
                 MAX_CONNECTIONS_PER_HOUR 0 MAX_USER_CONNECTIONS 0 PASSWORD EXPIRE NEVER FAILED_LOGIN_ATTEMPTS 0"
            ),
            format!("ALTER USER {name} DEFAULT ROLE NONE"),
            format!("REVOKE ALL PRIVILEGES, GRANT OPTION FROM {name}"),
            format!("ALTER USER {name} {UNFINISHED}"),
        ]
    }

    /// Grants missing privileges first and revokes extra ones last, so that a retained privilege is never absent.
    #[must_use]
    pub fn grants(&self, held: &Held) -> Vec<String> {
        let to = self.quoted();
        let mut statements = Vec::new();
        let missing: Vec<&str> = difference(&self.everywhere, &held.everywhere);
        if !missing.is_empty() {
            statements.push(format!("GRANT {} ON *.* TO {to}", missing.join(", ")));
        }
        let of_schemas: Vec<&str> = missing.into_iter().filter(|word| *word != XA).collect();
        if !of_schemas.is_empty() {
            let words = of_schemas.join(", ");
            let revoke = |schema: &&str| format!("REVOKE {words} ON `{schema}`.* FROM {to}");
            statements.extend(INTERNAL_SCHEMAS.iter().map(revoke));
        }
        if self.hides_monitoring && !held.hides_monitoring {
            statements.push(format!(
                "REVOKE SELECT ON `{MONITORING_SCHEMA}`.* FROM {to}"
            ));
        } else if held.hides_monitoring
            && !self.hides_monitoring
            && self.everywhere.contains("SELECT")
        {
            statements.push(format!("GRANT SELECT ON `{MONITORING_SCHEMA}`.* TO {to}"));
        }
        let nothing = Privileges::new();
        for (schema, wanted) in &self.schemas {
            let missing = difference(wanted, held.schemas.get(schema).unwrap_or(&nothing));
            if !missing.is_empty() {
                let place = quoted_name(schema);
                let words = missing.join(", ");
                statements.push(format!("GRANT {words} ON {place}.* TO {to}"));
            }
        }
        let surplus = difference(&held.everywhere, &self.everywhere);
        if !surplus.is_empty() {
            statements.push(format!("REVOKE {} ON *.* FROM {to}", surplus.join(", ")));
        }
        for (schema, has) in &held.schemas {
            let surplus = difference(has, self.schemas.get(schema).unwrap_or(&nothing));
            if !surplus.is_empty() {
                let place = quoted_name(schema);
                let words = surplus.join(", ");
                statements.push(format!("REVOKE {words} ON {place}.* FROM {to}"));
            }
        }
        statements.extend(self.table_grants(&held.tables));
        statements
    }

    fn table_grants(&self, held: &OfTables) -> Vec<String> {
        let to = self.quoted();
        let place = |(schema, table): &(String, String)| {
            format!("{}.{}", quoted_name(schema), quoted_name(table))
        };
        let revoke = |words: &[&str], table: &(String, String)| {
            format!("REVOKE {} ON {} FROM {to}", words.join(", "), place(table))
        };
        let nothing = Privileges::new();
        let mut statements = Vec::new();
        for (table, has) in held {
            let surplus = difference(has, self.tables.get(table).unwrap_or(&nothing));
            if !surplus.is_empty() {
                statements.push(revoke(&surplus, table));
            }
        }
        for (table, wanted) in &self.tables {
            let missing = difference(wanted, held.get(table).unwrap_or(&nothing));
            if missing.is_empty() {
                continue;
            }
            // The table may not exist here, or not yet, and MySQL grants on a missing table only together with CREATE.
            let others = missing.into_iter().filter(|it| *it != "CREATE");
            let words = Vec::from_iter(["CREATE"].into_iter().chain(others)).join(", ");
            statements.push(format!("GRANT {words} ON {} TO {to}", place(table)));
            if !wanted.contains("CREATE") {
                statements.push(revoke(&["CREATE"], table));
            }
        }
        statements
    }

    /// The last statement of an account change, which sets the new password once the new privileges are granted.
    /// Routers that do not know of the change yet keep using the previous password.
    #[must_use]
    pub fn seal(&self, secret: &str) -> String {
        format!(
            "ALTER USER {} IDENTIFIED BY '{}' RETAIN CURRENT PASSWORD ACCOUNT UNLOCK ATTRIBUTE '{{\"vitrail\": \"{}\"}}'",
            self.quoted(),
            quoted(&self.password(secret)),
            self.print()
        )
    }
}

fn difference<'a>(some: &'a Privileges, others: &'a Privileges) -> Vec<&'a str> {
    some.difference(others).map(String::as_str).collect()
}

#[cfg(test)]
mod tests;
