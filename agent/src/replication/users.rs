//! Reconciles the accounts of the routers' users on a server: creates missing accounts and repairs changed ones,
//! including the agents' internal accounts. The statements are not written to the binary log, because an account
//! statement that waited for an acknowledgement would block the acker's login.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::Duration,
};

use tokio::time::Instant;
use vt_proto::user::{ALLOW_ANY_DEFINER, STREAM_USER, stream_password};

use super::{
    accounts::{AccountsError, be_alone},
    definers, fence, quoted,
};
use crate::config::PasswordFile;
use crate::mysqld::{
    ADMIN_USER, APP_TABLES, APP_USER, CLONE_USER, DEFINERS,
    admin_conn::{AdminConn, AdminError, QUERY_TIMEOUT},
    app_account, app_commit_grants, clone_account, passwords, stream_account,
    users::{Account, Held, MONITORING_SCHEMA},
};

/// The time budget of one call. It is short because the supervisor's other actions wait meanwhile.
const TURN: Duration = Duration::from_millis(1_000);
/// The fewest statements run for an account in one call, so that every call makes progress.
const STATEMENTS_MIN: usize = 50;
const LOGIN_LIMIT: Duration = Duration::from_millis(500);
/// The error codes of a refused login: wrong password, or an unknown, expired or locked account.
const NOT_LET_IN: [u16; 3] = [1045, 1862, 3118];
/// The error code for creating an account that is already the definer of a stored object.
const IS_DEFINER: u16 = 4006;

const ACCOUNTS: &str = "SELECT user, COALESCE(user_attributes->>'$.metadata.vitrail', ''), SHA2(authentication_string, 256), \
     account_locked = 'Y' FROM mysql.user WHERE host = '%'";
const OF_SCHEMAS: &str =
    "SELECT grantee, table_schema, privilege_type FROM information_schema.schema_privileges";
const OF_TABLES: &str = "SELECT grantee, table_schema, table_name, privilege_type FROM information_schema.table_privileges \
     WHERE privilege_type <> 'USAGE'";
const EVERYWHERE: &str = "SELECT grantee, privilege_type FROM information_schema.user_privileges \
     WHERE privilege_type <> 'USAGE'";

/// The passwords that accounts are made with.
pub struct Secrets<'a> {
    pub socket: &'a Path,
    /// The credentials file. Users' passwords are derived from that of the routers' own account.
    pub file: &'a PasswordFile,
}

/// Whether account changes remain to be made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Left {
    Nothing,
    /// Time ran out, or the agent has only just gained the necessary privileges.
    More,
}

/// An account as it currently exists on the server.
#[derive(Debug)]
struct StoredAccount {
    print: String,
    password: String,
    is_locked: bool,
    held: Held,
}

type Prints = BTreeMap<String, String>;

/// Makes the server's accounts match `wanted`. `known` remembers the password hashes as they were set. `conn` is a
/// dedicated session; `spare` is used to kill a slow SET of `super_read_only`.
pub async fn settle(
    mut conn: AdminConn,
    spare: &mut AdminConn,
    wanted: &[Account],
    secrets: &Secrets<'_>,
    known: &mut Prints,
) -> Result<Left, AccountsError> {
    be_alone(&mut conn).await?;
    let mut found = find(&mut conn).await?;
    let wanted = &spelled_for(&mut conn, wanted, &mut found).await?;
    let stale = passwords::due(&mut conn, secrets.file).await?;
    let is_due = |account: &&Account| match found.get(&account.name) {
        None => true,
        Some(found) => {
            let is_other = |before: &String| *before != found.password;
            found.is_locked
                || stale.users.contains(&account.name)
                || found.print != account.print()
                || !account.is_as(&found.held)
                || known.get(&account.name).is_some_and(is_other)
        }
    };
    let due: Vec<&Account> = wanted.iter().filter(is_due).collect();
    let is_wanted = |name: &str| wanted.iter().any(|account| account.name == name);
    let strangers = found
        .iter()
        .filter(|(name, found)| !found.print.is_empty() && !found.is_locked && !is_wanted(name));
    let strangers: Vec<&String> = strangers.map(|(name, _)| name).collect();
    let mut internal = internal(&mut conn, &found, secrets).await?;
    internal.extend(stale.statements);
    // A definer gets a stand-in only once all wanted accounts exist.
    let stand_ins = if due.is_empty() {
        definers::stand_ins(&mut conn).await?
    } else {
        Vec::new()
    };
    if due.is_empty() && strangers.is_empty() && internal.is_empty() && stand_ins.is_empty() {
        remember(known, &found, wanted);
        return Ok(Left::Nothing);
    }
    let flags: Vec<bool> = conn.rows("SELECT @@global.super_read_only").await?;
    let is_closed = flags == [true];
    if is_closed {
        // `read_only` stays on, so only this session can write, and its writes are not in the binary log.
        fence::open_for_agent(&mut conn).await?;
    }
    let mut changing = Changing {
        found: &found,
        known,
        secret: &secrets.file.app.used,
        file: secrets.file,
        stale: &stale.users,
        stand_ins: &stand_ins,
    };
    let changed = changing.all(&mut conn, &internal, &due, &strangers).await;
    if is_closed {
        fence::close(&mut conn, spare).await?;
    }
    let left = changed?;
    if left == Left::Nothing {
        remember(known, &find(&mut conn).await?, wanted);
        if !due.is_empty() && !definers::stand_ins(&mut conn).await?.is_empty() {
            return Ok(Left::More);
        }
    }
    Ok(left)
}

/// The wanted accounts as this server spells their tables. Where it ignores case, `found` is spelled alike.
async fn spelled_for<'a>(
    conn: &mut AdminConn,
    wanted: &'a [Account],
    found: &mut BTreeMap<String, StoredAccount>,
) -> Result<Cow<'a, [Account]>, AdminError> {
    let ignores_case: Vec<bool> = conn.rows("SELECT @@lower_case_table_names <> 0").await?;
    if ignores_case != [true] {
        return Ok(wanted.into());
    }
    let lower = Vec::from_iter(wanted.iter().map(Account::with_lower_case_tables));
    for account in &lower {
        if let Some(found) = found.get_mut(&account.name) {
            account.respell(&mut found.held);
        }
    }
    Ok(lower.into())
}

fn remember(known: &mut Prints, found: &BTreeMap<String, StoredAccount>, wanted: &[Account]) {
    let names = wanted.iter().map(|account| &account.name);
    *known = names
        .filter_map(|name| Some((name.clone(), found.get(name)?.password.clone())))
        .collect();
}

async fn find(conn: &mut AdminConn) -> Result<BTreeMap<String, StoredAccount>, AdminError> {
    let rows: Vec<(String, String, String, bool)> = conn.rows(ACCOUNTS).await?;
    let mut found: BTreeMap<String, StoredAccount> = rows
        .into_iter()
        .map(|(name, print, password, is_locked)| {
            let held = Held::default();
            let account = StoredAccount {
                print,
                password,
                is_locked,
                held,
            };
            (name, account)
        })
        .collect();
    let everywhere: Vec<(String, String)> = conn.rows(EVERYWHERE).await?;
    for (grantee, privilege) in everywhere {
        if let Some(account) = named(&grantee).and_then(|name| found.get_mut(name)) {
            account.held.everywhere.insert(privilege);
        }
    }
    let of_schemas: Vec<(String, String, String)> = conn.rows(OF_SCHEMAS).await?;
    for (grantee, schema, privilege) in of_schemas {
        if let Some(account) = named(&grantee).and_then(|name| found.get_mut(name)) {
            let held = account.held.schemas.entry(schema).or_default();
            held.insert(privilege);
        }
    }
    let of_tables: Vec<(String, String, String, String)> = conn.rows(OF_TABLES).await?;
    for (grantee, schema, table, privilege) in of_tables {
        if let Some(account) = named(&grantee).and_then(|name| found.get_mut(name)) {
            let held = account.held.tables.entry((schema, table)).or_default();
            held.insert(privilege);
        }
    }
    let restricted = format!(
        "SELECT user FROM mysql.user WHERE host = '%' AND JSON_CONTAINS(user_attributes->'$.Restrictions', \
         '{{\"Database\": \"{MONITORING_SCHEMA}\", \"Privileges\": [\"SELECT\"]}}')"
    );
    let restricted: Vec<String> = conn.rows(&restricted).await?;
    for name in restricted {
        if let Some(account) = found.get_mut(&name) {
            account.held.hides_monitoring = true;
        }
    }
    Ok(found)
}

/// Extracts the user name from a grantee such as `'app'@'%'`.
fn named(grantee: &str) -> Option<&str> {
    grantee.strip_prefix('\'')?.strip_suffix("'@'%'")
}

/// Returns the statements that repair the internal accounts. They contain passwords.
async fn internal(
    conn: &mut AdminConn,
    found: &BTreeMap<String, StoredAccount>,
    secrets: &Secrets<'_>,
) -> Result<Vec<String>, AdminError> {
    let mut statements = Vec::new();
    let (file, of_streams) = (secrets.file, secrets.file.app.map(stream_password));
    let accounts = [
        (STREAM_USER, &of_streams, stream_account(&of_streams.used)),
        (APP_USER, &file.app, app_account(&file.app.used)),
        (
            CLONE_USER,
            &file.replication,
            clone_account(&file.replication.used),
        ),
    ];
    for (user, password, makes) in accounts {
        let login =
            AdminConn::connect_as(secrets.socket, (user, &password.used), LOGIN_LIMIT).await;
        let code = login.err().and_then(|error| error.code());
        // A login to a missing account can fail with any error code.
        if !found.contains_key(user) || code.is_some_and(|code| NOT_LET_IN.contains(&code)) {
            tracing::warn!(%user, "recreating an internal account that is missing or refuses its login");
            statements.extend(makes.unwrap_or_default());
            let account = format!("'{user}'@'%'");
            statements.extend(passwords::set(&account, password, &file.print()));
            statements.push(format!("ALTER USER {account} ACCOUNT UNLOCK"));
        }
    }
    let query = format!(
        "SELECT COUNT(*) FROM mysql.global_grants WHERE user = '{APP_USER}' AND priv = 'XA_RECOVER_ADMIN'"
    );
    let asks: Vec<u64> = conn.rows(&query).await?;
    if asks == [0] {
        // Tablets created by the first version of Vitrail lack this privilege.
        statements.push(format!("GRANT XA_RECOVER_ADMIN ON *.* TO '{APP_USER}'@'%'"));
    }
    if found
        .get(APP_USER)
        .is_some_and(|it| it.held.tables.len() < APP_TABLES.len())
    {
        // Tablets that an earlier release has created lack some of these grants.
        statements.extend(app_commit_grants());
    }
    Ok(statements)
}

/// Gives the agent's account GRANT OPTION, which tablets of the first version lack. It applies from the next login.
async fn may_grant(conn: &mut AdminConn) -> Result<bool, AdminError> {
    let query = format!("SELECT grant_priv = 'Y' FROM mysql.user WHERE user = '{ADMIN_USER}'");
    let may: Vec<bool> = conn.rows(&query).await?;
    if may != [false] {
        return Ok(true);
    }
    let own = format!("user = '{ADMIN_USER}' AND host = 'localhost'");
    for statement in [
        format!("UPDATE mysql.user SET grant_priv = 'Y' WHERE {own}"),
        format!(
            "UPDATE mysql.global_grants SET with_grant_option = 'Y' WHERE {own} AND priv IN ('XA_RECOVER_ADMIN', 'BACKUP_ADMIN')"
        ),
        "FLUSH PRIVILEGES".to_owned(),
    ] {
        conn.execute(&statement).await?;
    }
    Ok(false)
}

struct Changing<'a> {
    found: &'a BTreeMap<String, StoredAccount>,
    known: &'a mut Prints,
    secret: &'a str,
    file: &'a PasswordFile,
    /// The users whose accounts lack the passwords that are derived from `file`.
    stale: &'a BTreeSet<String>,
    stand_ins: &'a [(String, String)],
}

impl Changing<'_> {
    async fn all(
        &mut self,
        conn: &mut AdminConn,
        internal: &[String],
        due: &[&Account],
        strangers: &[&String],
    ) -> Result<Left, AccountsError> {
        let until = Instant::now() + TURN;
        conn.execute("SET SESSION sql_log_bin = 0").await?;
        if !may_grant(conn).await? {
            return Ok(Left::More);
        }
        for statement in internal {
            conn.execute_secret("changing an internal account", statement, QUERY_TIMEOUT)
                .await?;
        }
        // An error on one account must not prevent creating or dropping the others.
        let (mut refusal, mut users) = (None, Vec::new());
        let mut go_on = |name: &str, done: Result<(), AdminError>| match done {
            Err(error) if !error.ends_connection() => {
                tracing::warn!(user = name, %error, "mysqld refuses to change an account");
                refusal.get_or_insert(error);
                users.push(name.to_owned());
                Ok(())
            }
            done => done,
        };
        for account in due {
            if Instant::now() >= until {
                return Ok(Left::More);
            }
            match self.make(conn, account, until).await {
                Ok(Left::More) => return Ok(Left::More),
                made => go_on(&account.name, made.map(drop))?,
            }
        }
        for name in strangers {
            if Instant::now() >= until {
                return Ok(Left::More);
            }
            go_on(name, drop_user(conn, name).await)?;
        }
        for (name, statement) in self.stand_ins {
            go_on(name, create_account(conn, statement).await)?;
            if Instant::now() >= until && statement.starts_with("GRANT") {
                return Ok(Left::More);
            }
        }
        refusal.map_or(Ok(Left::Nothing), |error| {
            Err(AccountsError::Refused { users, error })
        })
    }

    async fn make(
        &mut self,
        conn: &mut AdminConn,
        account: &Account,
        until: Instant,
    ) -> Result<Left, AdminError> {
        let nothing = Held::default();
        let (first, held) = match self.found.get(&account.name) {
            None => (vec![account.create(self.secret)], &nothing),
            Some(found) if found.print.is_empty() => {
                (account.take_over(self.secret).into(), &nothing)
            }
            Some(found) => (Vec::new(), &found.held),
        };
        for statement in first {
            create_account(conn, &statement).await?;
        }
        for (index, statement) in account.grants(held).iter().enumerate() {
            // Grants on many tables in many shards take thousands of statements. The next call does the rest.
            if index >= STATEMENTS_MIN
                && statement.starts_with("GRANT CREATE")
                && Instant::now() >= until
            {
                return Ok(Left::More);
            }
            conn.execute(statement).await?;
        }
        let mut last = vec![account.seal(self.secret)];
        // The secondary password normally serves routers that know only the user's previous rights. A password change
        // needs that slot, so those routers must wait until they learn the new rights.
        if self.file.is_changing() || self.stale.contains(&account.name) {
            let name = format!("'{}'@'%'", quoted(&account.name));
            let unknown = passwords::attribute(passwords::UNKNOWN);
            let password = self.file.app.map(|secret| account.password(secret));
            last.insert(0, format!("ALTER USER {name} {unknown}"));
            last.extend(passwords::set(&name, &password, &self.file.print()));
        }
        for statement in last {
            conn.execute_secret("ALTER USER", &statement, QUERY_TIMEOUT)
                .await?;
        }
        // The hash now has a new salt. Forget the old one, or after a failure the retry would take that for tampering.
        self.known.remove(&account.name);
        Ok(Left::Nothing)
    }
}

/// Drops the account. If it is the definer of stored objects, it is locked instead, so that they keep working. MySQL would not
/// refuse to drop it once the agent may name any definer. A replica that is behind may yet get such objects.
async fn drop_user(conn: &mut AdminConn, name: &str) -> Result<(), AdminError> {
    let name = quoted(name);
    let named = format!(
        "SELECT 1 FROM ({DEFINERS}) AS named (definer) WHERE definer = CAST('{name}@%' AS BINARY)"
    );
    let statement =
        if !definers::is_behind(conn).await? && conn.rows::<u8>(&named).await?.is_empty() {
            format!("DROP USER IF EXISTS '{name}'@'%'")
        } else {
            format!("ALTER USER '{name}'@'%' ACCOUNT LOCK")
        };
    conn.execute(&statement).await
}

/// A replica can have applied a user's views before it has the account.
async fn create_account(conn: &mut AdminConn, statement: &str) -> Result<(), AdminError> {
    let what = "creating an account";
    match conn.execute_secret(what, statement, QUERY_TIMEOUT).await {
        Err(error) if error.code() == Some(IS_DEFINER) => {
            for statement in ALLOW_ANY_DEFINER {
                conn.execute(statement).await?;
            }
            conn.execute_secret(what, statement, QUERY_TIMEOUT).await
        }
        created => created,
    }
}

#[cfg(test)]
mod tests;
