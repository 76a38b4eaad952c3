//! Turns a CLONE of a server outside the cluster into a tablet's data: replaces that server's plugins, replication
//! channels and accounts with Vitrail's.

use std::{fs, io, path::PathBuf};

use vt_proto::follow::Follow;

use super::{
    DEFINERS, Layout, OWNER_FILE, accounts,
    init::{Init, InitError},
    my_cnf::Settings,
    staged::Staged,
};
use crate::guard::{sync_parent, write_durably};

/// Selects the roles that definers may have.
const ROLES: &str =
    "SELECT CAST(CONCAT(from_user, '@', from_host) AS BINARY) FROM mysql.role_edges";
const FOREIGN: &str = "user NOT LIKE 'mysql.%' AND (user, host) <> ('root', 'localhost')";
/// The hash that MySQL gives its own system accounts. No password matches it.
const NO_PASSWORD: &str = "$A$005$THISISACOMBINATIONOFINVALIDSALTANDPASSWORDTHATMUSTNEVERBRBEUSED";

/// The statements for the first start on the cloned data. The last one shuts the server down.
fn cleaning(follow: &Follow) -> String {
    let followed = Vec::from_iter(follow.databases.iter().map(|it| format!("'{it}'"))).join(", ");
    [
        // Remove cloned components, e.g. a password policy that rejects our passwords. my.cnf loads our plugins.
        "DELETE FROM mysql.component".to_owned(),
        "DELETE FROM mysql.plugin".to_owned(),
        "RESET REPLICA ALL".to_owned(),
        "SET SESSION group_concat_max_len = 16777216".to_owned(),
        format!(
            "SET @accounts = (SELECT COALESCE(CONCAT('DROP USER ', GROUP_CONCAT(QUOTE(user), '@', QUOTE(host))), 'DO 0') \
             FROM mysql.user WHERE {FOREIGN} AND CAST(CONCAT(user, '@', host) AS BINARY) NOT IN ({DEFINERS} UNION {ROLES}))"
        ),
        "PREPARE accounts FROM @accounts".to_owned(),
        "EXECUTE accounts".to_owned(),
        format!(
            "UPDATE mysql.user SET account_locked = 'Y', plugin = 'caching_sha2_password', authentication_string = '{NO_PASSWORD}', \
             user_attributes = JSON_REMOVE(user_attributes, '$.additional_password') WHERE {FOREIGN}"
        ),
        // Tablets have `partial_revokes`, under which a granted name has no wildcards. Of several patterns the narrowest counts.
        format!(
            "CREATE TEMPORARY TABLE mysql.expanded ENGINE = InnoDB SELECT d.*, s.schema_name AS name FROM mysql.db AS d \
             JOIN information_schema.schemata AS s ON s.schema_name LIKE d.db WHERE s.schema_name IN ({followed}) ORDER BY LENGTH(d.db) DESC"
        ),
        "UPDATE mysql.expanded SET db = name".to_owned(),
        "ALTER TABLE mysql.expanded DROP name".to_owned(),
        "INSERT IGNORE INTO mysql.db TABLE mysql.expanded".to_owned(),
        format!("SET GLOBAL gtid_purged = '+{}'", follow.base),
        "SHUTDOWN".to_owned(),
    ]
    .map(|line| line + ";\n")
    .concat()
}

impl Init<'_> {
    /// The directory in which CLONE creates its copy. mysqld may lack permission to create one next to its data.
    fn yard(&self) -> PathBuf {
        self.settings.layout.mysql_dir.with_added_extension("copy")
    }

    fn at(&self, mysql_dir: PathBuf) -> Settings {
        let layout = Layout {
            mysql_dir,
            ..self.settings.layout.clone()
        };
        Settings {
            layout,
            ..self.settings.clone()
        }
    }

    fn staged(&self, follow: &Follow) -> Staged {
        Staged::new(&self.settings.layout, &format!("follow-{}", follow.id))
    }

    /// Prepares the parent directory for a clone, and returns the new directory that CLONE is to create.
    pub async fn make_room(&self, follow: &Follow) -> Result<PathBuf, InitError> {
        let (yard, dir) = (self.yard(), self.yard().join("data"));
        self.staged(follow)
            .prepare()
            .map_err(InitError::io("cannot make room for", &yard))?;
        if dir.exists() {
            let settings = &self.at(dir.clone());
            Init { settings, ..*self }.clear_half_made().await?;
            fs::remove_dir_all(&yard).map_err(InitError::io("cannot remove", &yard))?;
        }
        let settings = &self.at(yard);
        Init { settings, ..*self }.make_directory()?;
        Ok(dir)
    }

    /// Replaces the tablet's data with the clone, and keeps the old data aside. The tablet's mysqld must be down.
    pub async fn adopt(&self, follow: &Follow) -> Result<(), InitError> {
        let (live, dir) = (&self.settings.layout.mysql_dir, self.yard().join("data"));
        let settings = &self.at(dir.clone());
        let copy = Init { settings, ..*self };
        copy.make_accounts(&cleaning(follow)).await?;
        let root = "CREATE USER IF NOT EXISTS 'root'@'localhost';\n";
        copy.make_accounts(&(root.to_owned() + &accounts::statements(self.passwords)?))
            .await?;
        let move_in = || -> io::Result<()> {
            write_durably(&dir.join(OWNER_FILE), self.owner.as_bytes())?;
            self.staged(follow).set_aside()?;
            fs::rename(&dir, live)?;
            sync_parent(live)?;
            fs::remove_dir_all(self.yard())
        };
        move_in().map_err(InitError::io("cannot move the copy to", live))
    }
}
