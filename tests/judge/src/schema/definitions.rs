//! Generated DDL, vschema changes, triggers and views. Many would hide rows: the router may refuse any of them, but
//! what it accepts must work.

use anyhow::Result;

use super::sessions::{Run, WRITER};

const DEFINITION: &str = "(id BIGINT AUTO_INCREMENT PRIMARY KEY, tenant INT NOT NULL, code VARCHAR(12) NOT NULL, tag VARCHAR(12), n INT, \
                          UNIQUE KEY code (code))";
const PRIMARY_VINDEXES: [&str; 6] = [
    "hash(id) USING hash",
    "hash(id) USING hash",
    "hash(tenant) USING hash",
    "xxhash(id) USING xxhash",
    "xxhash(tenant) USING xxhash",
    "unicode_loose_xxhash(code) USING unicode_loose_xxhash",
];
const LOOKUPS: [(&str, &str); 5] = [
    ("code", "consistent_lookup_unique"),
    ("code", "consistent_lookup_unique"),
    ("code", "lookup_unique"),
    ("tag", "consistent_lookup"),
    ("tag", "lookup"),
];
const ALTERATIONS: [&str; 16] = [
    "MODIFY tenant BIGINT NOT NULL",
    "MODIFY tenant INT NOT NULL",
    "MODIFY tenant VARCHAR(9) NOT NULL",
    "MODIFY code VARCHAR(40) NOT NULL",
    "MODIFY code VARCHAR(40) NOT NULL",
    "MODIFY code VARCHAR(40) COLLATE utf8mb4_bin NOT NULL",
    "MODIFY tag VARCHAR(30) COLLATE utf8mb4_bin",
    "MODIFY tag VARCHAR(30)",
    "CONVERT TO CHARACTER SET latin1",
    "CONVERT TO CHARACTER SET utf8mb4",
    "ADD extra INT DEFAULT 5 FIRST",
    "DROP extra",
    "ADD KEY tag (tag)",
    "DROP tag, ADD tag VARCHAR(12) DEFAULT 'new'",
    "RENAME COLUMN tenant TO n, RENAME COLUMN n TO tenant, MODIFY id BIGINT AUTO_INCREMENT",
    "AUTO_INCREMENT = 1000",
];
const ASSIGNMENTS: [&str; 4] = [
    "NEW.n = NEW.n + 10",
    "NEW.tenant = NEW.tenant + 1",
    "NEW.tag = UPPER(NEW.tag)",
    "NEW.code = UPPER(NEW.code)",
];

impl Run<'_> {
    /// Runs an ALTER VSCHEMA. It may fail with any error, as long as no row is hidden afterwards.
    async fn alter_vschema(&mut self, kind: &'static str, rest: &str) -> Result<()> {
        let sql = format!("ALTER VSCHEMA {rest}");
        let found = self.at_router(WRITER, &sql).await?;
        match found.code() {
            Some(_) => self.report.add_refused(kind, &sql),
            None => self.count(kind, &found),
        }
        Ok(())
    }

    async fn add_primary_vindex(&mut self, table: &str) -> Result<()> {
        let rest = format!(
            "ON {table} ADD VINDEX {}",
            self.dice.word(&PRIMARY_VINDEXES)
        );
        self.alter_vschema("a vindex", &rest).await
    }

    async fn add_lookup(&mut self, table: &str) -> Result<()> {
        let ((column, kind), number) = (*self.dice.pick(&LOOKUPS), self.number());
        let rest = format!(
            "ON {table} ADD VINDEX by_{column}_{}_{number}({column}) USING {kind}",
            self.seed
        );
        self.alter_vschema("a lookup vindex", &rest).await
    }

    async fn drop_vindex(&mut self, table: &str) -> Result<()> {
        let rows = self
            .at_router(WRITER, &format!("SHOW VSCHEMA VINDEXES ON {table}"))
            .await?
            .into_rows();
        if rows.is_empty() {
            return Ok(());
        }
        let name = self.dice.pick(&rows)[1].clone().unwrap_or_default();
        let rest = format!("ON {table} DROP VINDEX {}", String::from_utf8_lossy(&name));
        self.alter_vschema("dropping a vindex", &rest).await
    }

    async fn create(&mut self, table: &str) -> Result<()> {
        if self.dice.chance(50) {
            self.alter_vschema("dropping an entry", &format!("DROP TABLE {table}"))
                .await?;
        }
        self.change(
            WRITER,
            "CREATE TABLE",
            &format!("CREATE TABLE {table} {DEFINITION}"),
        )
        .await?;
        if self.dice.chance(90) {
            self.add_primary_vindex(table).await?;
            for _ in 0..self.dice.below(3) {
                self.add_lookup(table).await?;
            }
        }
        if self.dice.chance(70) {
            self.insert(table).await?;
        }
        Ok(())
    }

    /// Replaces a table by a copy, as online schema migration tools do.
    async fn replace_by_copy(&mut self, table: &str) -> Result<()> {
        self.change(
            WRITER,
            "CREATE TABLE",
            &format!("CREATE TABLE spare LIKE {table}"),
        )
        .await?;
        self.alter_vschema("dropping an entry", "DROP TABLE spare")
            .await?;
        match self.dice.below(3) {
            0 => self.add_primary_vindex("spare").await?,
            1 => {
                self.alter_vschema(
                    "copying an entry",
                    &format!("COPY TABLE {table} TO spare WITHOUT LOOKUPS"),
                )
                .await?
            }
            _ => {}
        }
        if self
            .change(
                WRITER,
                "INSERT ... SELECT",
                &format!("INSERT INTO spare SELECT * FROM {table}"),
            )
            .await?
        {
            let sql = format!("RENAME TABLE {table} TO parked, spare TO {table}, parked TO spare");
            self.change(WRITER, "a swap by RENAME", &sql).await?;
        }
        self.change(WRITER, "DROP TABLE", "DROP TABLE spare")
            .await
            .map(drop)
    }

    fn view(&mut self, table: &str, other: &str) -> String {
        let query = match self.dice.below(4) {
            0 => format!("SELECT id, code FROM {table} WHERE tenant > 2"),
            1 => format!(
                "SELECT tenant, COUNT(*) AS rows_, MAX(id) AS last FROM {table} GROUP BY tenant"
            ),
            2 => {
                format!("SELECT a.id, b.id AS partner FROM {table} a JOIN {other} b USING (tenant)")
            }
            _ => format!("SELECT id FROM {table} ORDER BY id DESC LIMIT 2"),
        };
        format!("CREATE OR REPLACE VIEW {} AS {query}", self.any_view())
    }

    pub(super) async fn define(&mut self, table: &str) -> Result<()> {
        let (other, trigger) = (self.any_table(), self.dice.below(3));
        let is_missing = self.columns(table).await?.is_empty();
        let statement = match self.dice.below(22) {
            _ if is_missing => self.create(table).await.map(|()| None)?,
            0 => self.add_primary_vindex(table).await.map(|()| None)?,
            1 | 2 => self.add_lookup(table).await.map(|()| None)?,
            3 => self.drop_vindex(table).await.map(|()| None)?,
            4 => {
                self.alter_vschema("dropping an entry", &format!("DROP TABLE {table}"))
                    .await?;
                self.check_everything().await?;
                self.add_primary_vindex(table).await.map(|()| None)?
            }
            5 | 6 => self.replace_by_copy(table).await.map(|()| None)?,
            7 => Some(("TRUNCATE", format!("TRUNCATE {table}"))),
            8 | 9 => {
                let is_dropped = self
                    .change(WRITER, "DROP TABLE", &format!("DROP TABLE {table}"))
                    .await?;
                (is_dropped && self.dice.chance(50))
                    .then(|| ("RENAME", format!("RENAME TABLE {other} TO {table}")))
            }
            10 | 11 => {
                let (event, assignment) = (
                    self.dice.word(&["INSERT", "UPDATE"]),
                    self.dice.word(&ASSIGNMENTS),
                );
                Some((
                    "CREATE TRIGGER",
                    format!(
                        "CREATE TRIGGER g{trigger} BEFORE {event} ON {table} FOR EACH ROW SET {assignment}"
                    ),
                ))
            }
            12 => Some(("DROP TRIGGER", format!("DROP TRIGGER g{trigger}"))),
            13..=15 => Some(("CREATE VIEW", self.view(table, &other))),
            _ => Some((
                "ALTER TABLE",
                format!("ALTER TABLE {table} {}", self.dice.word(&ALTERATIONS)),
            )),
        };
        if let Some((kind, sql)) = statement {
            self.change(WRITER, kind, &sql).await?;
        }
        self.check_everything().await
    }
}
