//! Users created with `vtctl user` can log in at every router, privilege changes apply to their open sessions, and no
//! password hash is shown.

use std::{fs, io::Write as _, os::unix::fs::OpenOptionsExt as _, path::PathBuf};

use anyhow::{Context as _, bail, ensure};
use mysql_async::{Conn, prelude::Queryable};
use vt_kit::eventually_ok;
use vt_tests::cluster::{
    local::{LocalCluster, REPLICA_SET},
    login::Login,
};

use super::{KEYSPACE, primary};

const USER: &str = "app-2";
const OTHER: &str = "second";
const PASSWORD: &str = "correct horse";
const TABLE_ACCESS_DENIED: u16 = 1142;
const ACCESS_DENIED: u16 = 1045;
const NO_SUCH_THREAD: u16 = 1094;
const ASLEEP: &str = "SELECT id FROM information_schema.processlist WHERE state = 'User sleep'";

pub async fn come_and_go(cluster: &LocalCluster) -> anyhow::Result<()> {
    let sql = "CREATE TABLE product (id BIGINT PRIMARY KEY AUTO_INCREMENT, name VARCHAR(100))";
    let apply = ["schema", "apply", "--keyspace", KEYSPACE, "--sql", sql];
    cluster.vtctl(&apply).await?;
    let file = secret_file(cluster, "password-of-app", PASSWORD)?;
    let file = file.to_str().context("a path of ASCII")?;
    let grant = format!("read:{KEYSPACE}");
    let create = [
        "user",
        "create",
        USER,
        "--grant",
        &grant,
        "--password-file",
        file,
    ];
    cluster.vtctl(&create).await?;

    let mut sessions = Vec::new();
    for router in cluster.routers().await? {
        sessions
            .push(eventually_ok("the new user logs in", async || connect(&router).await).await?);
    }
    for session in &mut sessions {
        ensure!(insert(session).await == Some(TABLE_ACCESS_DENIED));
    }
    cluster
        .vtctl(&["user", "grant", USER, "write", KEYSPACE])
        .await?;
    for session in &mut sessions {
        eventually_ok("the grant is in force", async || {
            match insert(session).await {
                None => Ok(()),
                Some(code) => bail!("error {code}"),
            }
        })
        .await?;
    }
    cluster
        .vtctl(&["user", "revoke", USER, "write", KEYSPACE])
        .await?;
    for session in &mut sessions {
        eventually_ok("the revoke is in force", async || {
            match insert(session).await {
                Some(TABLE_ACCESS_DENIED) => Ok(()),
                other => bail!("{other:?}"),
            }
        })
        .await?;
    }
    at_the_servers(cluster, &mut sessions).await?;
    hidden(cluster).await?;
    what_they_ran(cluster, sessions.len() as u64).await?;
    from_another_router(cluster, &mut sessions).await?;
    drop_it(cluster, sessions).await
}

/// Each user has a MySQL account, so the servers refuse forbidden statements that the router cannot see.
async fn at_the_servers(cluster: &LocalCluster, sessions: &mut [Conn]) -> anyhow::Result<()> {
    let create = ["keyspace", "create", OTHER, "--replica-set", REPLICA_SET];
    cluster.vtctl(&create).await?;
    let sql = "CREATE TABLE other (id INT PRIMARY KEY)";
    let apply = ["schema", "apply", "--keyspace", OTHER, "--sql", sql];
    cluster.vtctl(&apply).await?;
    let _hindrance = grant_past_a_replica(cluster).await?;
    let mut sessions = sessions.iter_mut();
    let session = sessions.next().context("a session")?;
    eventually_ok("the procedure is created", async || {
        session.query_drop("CREATE PROCEDURE own() DO 1").await
    })
    .await?;
    let procedure = "CREATE PROCEDURE run(text VARCHAR(200)) SQL SECURITY INVOKER BEGIN SET @s = text; PREPARE p FROM @s; EXECUTE p; END";
    ensure!(
        session
            .query_drop(procedure)
            .await
            .is_err_and(|it| it.to_string().contains("admin in '*'"))
    );
    let overview = cluster.overview().await?;
    let mut server = Conn::new(cluster.admin(&primary(&overview).0, KEYSPACE)?).await?;
    server.query_drop(procedure).await?;
    for (text, is_allowed) in [
        ("INSERT INTO commerce.product (name) VALUES (USER())", true),
        ("DROP TABLE second.other", false),
        ("DROP DATABASE second", false),
        ("ALTER USER vt_app IDENTIFIED BY 'mine'", false),
        ("ALTER USER USER() IDENTIFIED BY 'mine'", false),
    ] {
        let called = session.exec_drop("CALL run(?)", (text,)).await;
        ensure!(called.is_ok() == is_allowed, "{text}: {called:?}");
    }
    let definer = "SELECT CONCAT(definer, ' ', (SELECT MAX(name) FROM product WHERE name LIKE '%@%')) \
         FROM information_schema.routines WHERE routine_name = 'own'";
    let names: Option<String> = session.query_first(definer).await?;
    let names = names.context("a definer")?;
    ensure!(names.starts_with(&format!("{USER}@% {USER}@")), "{names}");
    for rights in ["write", "ddl", "admin"] {
        let revoke = ["user", "revoke", USER, rights, KEYSPACE];
        cluster.vtctl(&revoke).await?;
    }
    Ok(())
}

/// Grants rights while one replica cannot update its MySQL accounts. Routers must not fall back to their own account.
async fn grant_past_a_replica(cluster: &LocalCluster) -> anyhow::Result<Conn> {
    let overview = cluster.overview().await?;
    let (primary, _) = primary(&overview);
    let mut aliases = overview.agents().filter_map(|it| it.tablet.as_deref());
    let replica = aliases.find(|it| *it != primary).context("a replica")?;
    let mut hindrance = Conn::new(cluster.admin(replica, "mysql")?).await?;
    let take = "SELECT GET_LOCK('vitrail_accounts', 60)";
    ensure!(hindrance.query_first(take).await? == Some(1));
    let name = &overview.agent(replica).name;
    let log = cluster.dir().join(format!("log/{name}.log"));
    let failures = || {
        let text = fs::read_to_string(&log)?;
        anyhow::Ok(text.matches("an earlier account statement").count())
    };
    let before = failures()?;
    for rights in ["write", "ddl", "admin"] {
        let grant = ["user", "grant", USER, rights, KEYSPACE];
        cluster.vtctl(&grant).await?;
    }
    // Wait for the agent's third failure to update accounts; by then the routers know of the first.
    eventually_ok("the replica is hindered", async || {
        ensure!(failures()? >= before + 3, "{replica} is not hindered");
        Ok(())
    })
    .await?;
    Ok(hindrance)
}

async fn drop_it(cluster: &LocalCluster, sessions: Vec<Conn>) -> anyhow::Result<()> {
    cluster.vtctl(&["user", "drop", USER]).await?;
    for mut session in sessions {
        eventually_ok("the session ends", async || {
            match session.query_drop("DO 1").await {
                Ok(()) => bail!("a session of nobody goes on"),
                Err(_) => Ok(()),
            }
        })
        .await?;
    }
    for router in cluster.routers().await? {
        // Retry, because a router may not have learned of the dropped user yet, even if its session has ended.
        eventually_ok("the login is refused", async || {
            match connect(&router).await {
                Err(error) if code(&error) == Some(ACCESS_DENIED) => Ok(()),
                other => bail!("a login of nobody: {:?}", other.map(drop)),
            }
        })
        .await?;
    }
    let events = cluster
        .vtctl(&["events", "--subject", &format!("user/{USER}")])
        .await?;
    for word in ["user.created", "user.changed", "user.dropped"] {
        ensure!(events.contains(word), "{word} in {events}");
    }
    Ok(())
}

/// Checks that `queries top` merges the same statement from several routers into one line.
async fn what_they_ran(cluster: &LocalCluster, routers: u64) -> anyhow::Result<()> {
    let client = format!("[client]\nuser = {USER}\npassword = {PASSWORD}");
    let file = secret_file(cluster, "client-of-app", &client)?;
    let file = file.to_str().context("a path of ASCII")?;
    let top = ["queries", "top", "--defaults-file", file];
    let found = cluster.vtctl(&[&top[..], &["-o", "json"]].concat()).await?;
    let found: serde_json::Value = serde_json::from_str(&found)?;
    let asked = found["routers"].as_array().context("routers")?;
    ensure!(asked.len() as u64 == routers, "{found}");
    let queries = found["queries"].as_array().context("queries")?;
    let inserts: Vec<_> = queries
        .iter()
        .filter(|it| it["query"].as_str().is_some_and(|it| it.contains("INSERT")))
        .collect();
    let [insert] = inserts.as_slice() else {
        bail!("{found}");
    };
    ensure!(insert["user"] == USER && insert["affected_rows"].as_u64() >= Some(routers));
    ensure!(insert["shards"] == insert["count"] && insert["advice"].is_null());
    let table = cluster.vtctl(&top).await?;
    ensure!(table.contains("INSERT") && table.contains("P99"), "{table}");
    who_is_there(cluster, file).await
}

/// Checks that `session list` shows the sessions of several routers, and that one of them can be killed.
async fn who_is_there(cluster: &LocalCluster, file: &str) -> anyhow::Result<()> {
    let login = ["--defaults-file", file];
    let list = [&["session", "list", "--of", USER, "-o", "json"][..], &login].concat();
    let sessions = async || {
        let found: serde_json::Value = serde_json::from_str(&cluster.vtctl(&list).await?)?;
        let sessions = found["sessions"].as_array().context("sessions")?.clone();
        anyhow::Ok(sessions)
    };
    let routers = cluster.routers().await?;
    let mut open = connect(routers.last().context("a router")?).await?;
    open.query_drop("BEGIN").await?;
    // Retry, because the session list is updated only after the client has its response.
    let first = eventually_ok("the session is listed", async || {
        let first = sessions().await?.into_iter().next();
        let first = first.context("nobody is there")?;
        ensure!(
            first["id"] == open.id() && first["kept_for"] == "an open transaction",
            "{first}"
        );
        Ok(first)
    })
    .await?;
    let (router, id) = (
        first["router"].as_str().context("router")?,
        open.id().to_string(),
    );
    let kill = [&["session", "kill", router, &id][..], &login].concat();
    cluster.vtctl(&kill).await?;
    ensure!(open.query_drop("SELECT 1").await.is_err());
    eventually_ok("the killed session is gone", async || {
        let left = sessions().await?;
        let is_killed = |it: &serde_json::Value| it["id"] == open.id() && it["router"] == router;
        ensure!(!left.iter().any(is_killed), "{left:?}");
        Ok(())
    })
    .await?;
    let again = cluster.vtctl(&kill).await;
    ensure!(again.is_err_and(|error| format!("{error:#}").contains("Unknown thread id")));
    Ok(())
}

/// A session of one router can be listed and killed from another router.
async fn from_another_router(cluster: &LocalCluster, sessions: &mut [Conn]) -> anyhow::Result<()> {
    let [first, .., last] = sessions else {
        bail!("two routers are needed");
    };
    let id = last.id();
    let show = "SHOW PROCESSLIST";
    eventually_ok("the other router lists it", async || {
        let rows: Vec<mysql_async::Row> = first.query(show).await?;
        let mut seen = rows.iter().filter_map(|row| row.get::<u32, _>("Id"));
        ensure!(seen.any(|seen| seen == id), "{id} is not in {rows:?}");
        Ok(())
    })
    .await?;

    let (alias, _) = primary(&cluster.overview().await?);
    let mut server = Conn::new(cluster.admin(&alias, KEYSPACE)?).await?;
    let sleeps = last.query_first("SELECT SLEEP(60)");
    let (slept, ended) = tokio::join!(sleeps, async {
        eventually_ok("the statement sleeps", async || {
            let rows: Vec<mysql_async::Row> = first.query(show).await?;
            let text = |row: &mysql_async::Row| row.get::<Option<String>, _>("Info").flatten();
            let sleeps = |row| text(row).is_some_and(|text| text.contains("SLEEP"));
            ensure!(rows.iter().any(sleeps), "nobody sleeps: {rows:?}");
            // Wait until MySQL runs the SLEEP: routers list it sooner, and a KILL before that gives error 1317.
            let asleep: Option<u64> = server.query_first(ASLEEP).await?;
            ensure!(asleep.is_some(), "the server has not begun to sleep");
            Ok(())
        })
        .await?;
        first
            .query_drop(format!("KILL QUERY {id}"))
            .await
            .context("KILL QUERY")
    });
    ended?;
    // SLEEP returns 1 when it is interrupted.
    let woken: Option<u8> = slept.context("SELECT SLEEP")?;
    ensure!(woken == Some(1), "{woken:?}");
    last.query_drop("DO 1")
        .await
        .context("the session goes on")?;

    first.query_drop(format!("KILL {id}")).await?;
    ensure!(last.query_drop("DO 1").await.is_err());
    // Retry, because the router still knows the killed session until it has closed the client's connection.
    eventually_ok("the session is unknown", async || {
        match first.query_drop(format!("KILL {id}")).await {
            Err(error) if code(&error) == Some(NO_SUCH_THREAD) => Ok(()),
            other => bail!("a second KILL: {other:?}"),
        }
    })
    .await
}

/// Writes a file that only its owner can read.
fn secret_file(cluster: &LocalCluster, name: &str, text: &str) -> anyhow::Result<PathBuf> {
    let path = cluster.dir().join(name);
    let mut options = fs::OpenOptions::new();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&path)?;
    writeln!(file, "{text}")?;
    Ok(path)
}

/// Checks that `vtctl` output shows the user's privileges, but no password hash.
async fn hidden(cluster: &LocalCluster) -> anyhow::Result<()> {
    let shown = cluster.vtctl(&["user", "show", USER]).await?;
    ensure!(shown.contains(&format!("read in {KEYSPACE}")), "{shown}");
    for command in [["topology", "export"], ["user", "list"]] {
        let shown = cluster.vtctl(&command).await?;
        ensure!(shown.contains(USER) && !shown.contains("hash"), "{shown}");
    }
    Ok(())
}

async fn connect(router: &Login) -> Result<Conn, mysql_async::Error> {
    let login = Login {
        user: USER.to_owned(),
        password: PASSWORD.to_owned(),
        ..router.clone()
    };
    Conn::new(login.options(Some(KEYSPACE))).await
}

fn code(error: &mysql_async::Error) -> Option<u16> {
    match error {
        mysql_async::Error::Server(error) => Some(error.code),
        _ => None,
    }
}

/// Runs an INSERT, and returns its error code if it fails.
async fn insert(session: &mut Conn) -> Option<u16> {
    let written = session.query_drop("INSERT INTO product (name) VALUES ('a')");
    written.await.err().map(|error| code(&error).unwrap_or(0))
}
