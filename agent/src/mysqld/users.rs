//! The MySQL accounts of the routers' users: the privileges of each, and the statements that grant them. It talks to no
//! server.
//!
//! The privileges cover everything that routers allow, and are limited to the granted keyspaces and their sequence and
//! lookup tables. Where MySQL requires more than routers do (changing rows by a condition also reads them), the account
//! gets what MySQL requires.

mod tables;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use vt_proto::{
    atomic_commit::{DECISIONS, GATE, SCHEMA},
    routing::RoutingSnapshot,
    user::{Place, Rights, User, server_password},
};

use self::tables::{UsedTables, used_tables};
use super::{INTERNAL_SCHEMAS, quoted};

/// As MySQL's information schema spells them.
type Privileges = BTreeSet<String>;
/// By schema and table.
type OfTables = BTreeMap<(String, String), Privileges>;

const READ: &[&str] = &["SELECT", "SHOW VIEW"];
const WRITE: &[&str] = &[
    "SELECT",
    "INSERT",
    "UPDATE",
    "DELETE",
    "EXECUTE",
    "LOCK TABLES",
    "CREATE TEMPORARY TABLES",
];
const DDL: &[&str] = &[
    "SELECT",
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
/// Transaction managers ask for what they left prepared.
const XA: &str = "XA_RECOVER_ADMIN";

/// The account of one user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    pub name: String,
    mark: u32,
    /// On every schema but the internal ones.
    everywhere: Privileges,
    schemas: BTreeMap<String, Privileges>,
    /// Sequences and lookup tables in other keyspaces.
    tables: OfTables,
}

/// What an account has at a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Held {
    pub everywhere: Privileges,
    pub schemas: BTreeMap<String, Privileges>,
    pub tables: OfTables,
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

/// The accounts of all users whom the coordinators keep, and of those of the host's own router. The coordinators' word counts more.
#[must_use]
pub fn accounts(snapshot: &RoutingSnapshot, own: &[Arc<User>]) -> Vec<Account> {
    let own = own
        .iter()
        .filter(|user| snapshot.user(user.name.as_str()).is_none());
    let known = snapshot.users.iter().chain(own);
    let known = known.filter(|user| user.has_account());
    let used = used_tables(snapshot);
    known
        .map(|user| Account::of(user, snapshot, &used))
        .collect()
}

impl Account {
    fn of(user: &User, snapshot: &RoutingSnapshot, used: &UsedTables<'_>) -> Self {
        let mut everywhere = Privileges::new();
        let mut schemas = BTreeMap::new();
        for (place, rights) in &user.grants {
            let Place::Keyspace(name) = place else {
                everywhere.extend(privileges(*rights));
                continue;
            };
            let keyspace = snapshot.keyspace(name.as_str());
            let routed = keyspace
                .iter()
                .flat_map(|it| &it.shards)
                .map(|it| &it.schema);
            // The rights must be there before a workflow switches to these schemas.
            let coming = keyspace
                .iter()
                .flat_map(|it| &it.workflows)
                .flat_map(|it| &it.other_schemas);
            let mut named: Vec<String> = routed.chain(coming).cloned().collect();
            if named.is_empty() {
                // It holds again for one of the same name.
                named.push(name.to_string());
            }
            schemas.extend(named.into_iter().map(|name| (name, privileges(*rights))));
        }
        let mut tables = OfTables::new();
        let mut grant = |table: &str, word: &str| {
            tables.insert(
                (SCHEMA.to_owned(), table.to_owned()),
                [word.to_owned()].into(),
            );
        };
        // Routers use them within the user's transaction, for atomic commits and consistent snapshots.
        grant(GATE, "SELECT");
        if user.grants.values().any(|it| it.write || it.admin) {
            everywhere.insert(XA.to_owned());
        }
        // CREATE TABLE ... SELECT writes too.
        if user
            .grants
            .values()
            .any(|it| it.write || it.ddl || it.admin)
        {
            grant(DECISIONS, "INSERT");
        }
        let mut account = Self {
            name: user.name.to_string(),
            mark: user.mark(),
            everywhere,
            schemas,
            tables,
        };
        account.add_tables(user, used);
        account
    }

    /// Adds what the vschemas of its keyspaces need, as far as it has not got that for the whole schema.
    fn add_tables(&mut self, user: &User, used: &UsedTables<'_>) {
        for (place, rights) in &user.grants {
            let Place::Keyspace(name) = place else {
                continue;
            };
            for table in used.get(name.as_str()).into_iter().flatten() {
                let of_schema = self.schemas.get(&table.schema);
                for word in table.privileges(*rights) {
                    if !self.everywhere.contains(*word)
                        && of_schema.is_none_or(|it| !it.contains(*word))
                    {
                        let key = (table.schema.clone(), table.table.clone());
                        self.tables
                            .entry(key)
                            .or_default()
                            .insert((*word).to_owned());
                    }
                }
            }
        }
    }

    fn quoted(&self) -> String {
        format!("'{}'@'%'", quoted(&self.name))
    }

    /// Stands in the account itself: whose it is, and for which rights.
    #[must_use]
    pub fn print(&self) -> String {
        let rights = format!("{:?} {:?}", self.everywhere, self.schemas);
        format!(
            "{:08x}{:08x}",
            self.mark,
            crc32fast::hash(rights.as_bytes())
        )
    }

    /// What routers log in with.
    #[must_use]
    pub fn password(&self, secret: &str) -> String {
        server_password(secret, &self.name, self.mark)
    }

    /// Spells the schemas in `held` as this account does, for a server that stores them in lower case.
    pub fn respell(&self, held: &mut Held) {
        for schema in self.schemas.keys() {
            if let Some(privileges) = held.schemas.remove(&schema.to_ascii_lowercase()) {
                held.schemas.insert(schema.clone(), privileges);
            }
        }
    }

    /// Whether it has exactly what it shall have.
    #[must_use]
    pub fn is_as(&self, held: &Held) -> bool {
        held.everywhere == self.everywhere
            && held.schemas == self.schemas
            && held.tables == self.tables
    }

    /// With a password that no router tries: until [`Self::seal`] the account lacks its rights.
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
        format!("CREATE USER IF NOT EXISTS {account} PASSWORD EXPIRE NEVER")
    }

    /// Leaves an account of the same name that no agent has made as [`Self::create`] would. MySQL drops no definer, and lets the agent
    /// revoke rights such as SUPER only all at once.
    #[must_use]
    pub fn take_over(&self, secret: &str) -> [String; 3] {
        let (name, account) = (self.quoted(), self.unfinished(secret));
        [
            format!(
                "ALTER USER {account} REQUIRE NONE WITH MAX_QUERIES_PER_HOUR 0 MAX_UPDATES_PER_HOUR 0 \
                 MAX_CONNECTIONS_PER_HOUR 0 MAX_USER_CONNECTIONS 0 PASSWORD EXPIRE NEVER FAILED_LOGIN_ATTEMPTS 0"
            ),
            format!("ALTER USER {name} DEFAULT ROLE NONE"),
            format!("REVOKE ALL PRIVILEGES, GRANT OPTION FROM {name}"),
        ]
    }

    /// First what it lacks and then what it has too much, so that no right that stays is gone for a moment.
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
        let nothing = Privileges::new();
        for (schema, wanted) in &self.schemas {
            let missing = difference(wanted, held.schemas.get(schema).unwrap_or(&nothing));
            if !missing.is_empty() {
                let place = schema.replace('`', "``");
                let words = missing.join(", ");
                statements.push(format!("GRANT {words} ON `{place}`.* TO {to}"));
            }
        }
        let surplus = difference(&held.everywhere, &self.everywhere);
        if !surplus.is_empty() {
            statements.push(format!("REVOKE {} ON *.* FROM {to}", surplus.join(", ")));
        }
        for (schema, has) in &held.schemas {
            let surplus = difference(has, self.schemas.get(schema).unwrap_or(&nothing));
            if !surplus.is_empty() {
                let place = schema.replace('`', "``");
                let words = surplus.join(", ");
                statements.push(format!("REVOKE {words} ON `{place}`.* FROM {to}"));
            }
        }
        statements.extend(self.table_grants(&held.tables));
        statements
    }

    fn table_grants(&self, held: &OfTables) -> Vec<String> {
        let to = self.quoted();
        let place = |(schema, table): &(String, String)| {
            format!(
                "`{}`.`{}`",
                schema.replace('`', "``"),
                table.replace('`', "``")
            )
        };
        let revoke = |words: &[&str], table: &(String, String)| {
            format!("REVOKE {} ON {} FROM {to}", words.join(", "), place(table))
        };
        let nothing = Privileges::new();
        let mut statements = Vec::new();
        // First, for with lower_case_table_names these may be wanted tables in other letters.
        for (table, has) in held {
            let surplus = difference(has, self.tables.get(table).unwrap_or(&nothing));
            if !surplus.is_empty() {
                statements.push(revoke(&surplus, table));
            }
        }
        for (table, wanted) in &self.tables {
            let missing = difference(wanted, held.get(table).unwrap_or(&nothing));
            if !missing.is_empty() {
                // The table may be made later or lie at another replica set, and MySQL grants on a missing table only together with CREATE.
                let words = missing.join(", ");
                statements.push(format!("GRANT CREATE, {words} ON {} TO {to}", place(table)));
                statements.push(revoke(&["CREATE"], table));
            }
        }
        statements
    }

    /// The last one: who knows the new password finds the rights that it stands for. Routers that have not heard of them yet go on with the
    /// former one.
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
mod tests {
    use vt_proto::user::PasswordHashes;

    use super::*;

    fn account(name: &str, grants: &[(&str, &str)]) -> Account {
        let grants = grants.iter().map(|(place, rights)| {
            let place: Place = place.parse().unwrap();
            (place, rights.parse::<Rights>().unwrap())
        });
        let user = User {
            name: name.parse().unwrap(),
            password: PasswordHashes::HIDDEN,
            grants: grants.collect(),
            connections_max: None,
            statements_per_second_max: None,
            certificate: None,
        };
        let snapshot = RoutingSnapshot {
            users: vec![Arc::new(user)],
            ..RoutingSnapshot::default()
        };
        accounts(&snapshot, &[]).remove(0)
    }

    #[test]
    fn rights_are_added_first_and_taken_away_last() {
        let reader = account("o'hara", &[("shop", "read")]);
        let fresh = reader.grants(&Held::default());
        assert_eq!(
            fresh,
            [
                "GRANT SELECT, SHOW VIEW ON `shop`.* TO 'o\\'hara'@'%'",
                "GRANT CREATE, SELECT ON `vitrail`.`commit_gate` TO 'o\\'hara'@'%'",
                "REVOKE CREATE ON `vitrail`.`commit_gate` FROM 'o\\'hara'@'%'",
            ]
        );
        let held = Held {
            everywhere: reader.everywhere.clone(),
            schemas: reader.schemas.clone(),
            tables: reader.tables.clone(),
        };
        assert!(reader.is_as(&held) && reader.grants(&held).is_empty());
        let moved = account("o'hara", &[("*", "read"), ("other", "read")]);
        assert_eq!(
            moved.grants(&held),
            [
                "GRANT SELECT, SHOW VIEW ON *.* TO 'o\\'hara'@'%'",
                "REVOKE SELECT, SHOW VIEW ON `mysql`.* FROM 'o\\'hara'@'%'",
                "REVOKE SELECT, SHOW VIEW ON `sys`.* FROM 'o\\'hara'@'%'",
                "REVOKE SELECT, SHOW VIEW ON `vitrail`.* FROM 'o\\'hara'@'%'",
                "GRANT SELECT, SHOW VIEW ON `other`.* TO 'o\\'hara'@'%'",
                "REVOKE SELECT, SHOW VIEW ON `shop`.* FROM 'o\\'hara'@'%'",
            ]
        );
        assert_ne!(reader.print(), moved.print());
        assert_ne!(reader.password("secret"), moved.password("secret"));
    }

    #[test]
    fn the_agents_accounts_are_no_users() {
        // In the order of a snapshot.
        let names = [
            "VT_admin",
            "app",
            "mysql.sys",
            "vt_app",
            "vt_clone",
            "vt_job",
            "vtr_z-1",
            "vtx",
        ];
        let users = names.map(|name| {
            let user = User {
                name: name.parse().unwrap(),
                password: PasswordHashes::HIDDEN,
                grants: BTreeMap::new(),
                connections_max: None,
                statements_per_second_max: None,
                certificate: None,
            };
            Arc::new(user)
        });
        let snapshot = RoutingSnapshot {
            users: users.into(),
            ..RoutingSnapshot::default()
        };
        let known: Vec<String> = accounts(&snapshot, &snapshot.users)
            .into_iter()
            .map(|it| it.name)
            .collect();
        assert_eq!(known, ["app", "vt_job", "vtx"]);
    }
}
