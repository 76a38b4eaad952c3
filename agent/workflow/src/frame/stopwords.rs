//! Reads the stopwords of a table's FULLTEXT indexes, so that a search finds the same rows in a copy.

use vt_sql::ddl::Divergence;

use super::dictionary::is_named;
use super::session::Session;
use crate::error::{Error, Result};
use crate::plan::{
    stopwords::{Stopwords, file_names_query},
    table::{Name, literal},
};

/// InnoDB reports on the one table that a global variable names, so workflows take turns.
const LOCK: &str = "'vitrail$stopwords'";
const WRONG_VALUE_FOR_VARIABLE: u16 = 1231;
const OF_SESSION: &str = "SELECT @@innodb_ft_enable_stopword, COALESCE(@@innodb_ft_user_stopword_table, @@innodb_ft_server_stopword_table)";
const OF_CHOSEN_TABLE: &str = "SELECT MAX(IF(`key` = 'use_stopword', value, NULL)), MAX(IF(`key` = 'stopword_table_name', value, NULL)) \
    FROM information_schema.innodb_ft_config";

impl Session {
    /// Fails if a copy with this table's stopwords would have other ones on replicas, or on another replica set.
    pub async fn check_stopwords(&mut self, name: &Name) -> Result<()> {
        match self.own_stopwords(name).await? {
            None => Ok(()),
            Some(_) => Err(Error::Stop(format!(
                "a copy of table {} would lose its stopwords, which are not the server's. {}",
                name.table,
                Divergence::STOPWORD_ADVICE
            ))),
        }
    }

    /// The table's stopwords, if it has a FULLTEXT index and they are not those that this session would give it.
    async fn own_stopwords(&mut self, name: &Name) -> Result<Option<Stopwords>> {
        let sql = format!(
            "SELECT COUNT(*) FROM information_schema.statistics WHERE {} AND index_type = 'FULLTEXT'",
            is_named(name)
        );
        if self.number(&sql).await? == 0 {
            return Ok(None);
        }
        let unreadable = || {
            Error::Temporary(format!(
                "the stopwords of table {name} cannot be read at present"
            ))
        };
        let files = self.column(&file_names_query(name)).await?;
        if self.number(&format!("SELECT GET_LOCK({LOCK}, 10)")).await? != 1 {
            return Err(unreadable());
        }
        let found = self.stopwords_of_files(&files).await;
        self.run(&format!("DO RELEASE_LOCK({LOCK})")).await?;
        let usual = self.stopwords(OF_SESSION).await?;
        match &found?[..] {
            [] => Err(unreadable()),
            [one] => Ok(Some(one.clone()).filter(|it| *it != usual)),
            _ => Err(Error::Stop(format!(
                "table {name} cannot be told from one with a similar name whose FULLTEXT index has other stopwords; rename one of them"
            ))),
        }
    }

    /// Makes this session build indexes with the table's stopwords. Returns whether that has changed its settings.
    pub async fn use_stopwords_of(&mut self, name: &Name) -> Result<bool> {
        let Some(own) = self.own_stopwords(name).await? else {
            return Ok(false);
        };
        if self.accepts(&own.setting()).await? && self.stopwords(OF_SESSION).await? == own {
            return Ok(true);
        }
        self.use_stopwords_of_server().await?;
        Err(Error::Stop(format!(
            "the FULLTEXT index of table {name} has stopwords that this server no longer offers; drop the index and add it again"
        )))
    }

    pub async fn use_stopwords_of_server(&mut self) -> Result<()> {
        let sql =
            "SET innodb_ft_enable_stopword = DEFAULT, innodb_ft_user_stopword_table = DEFAULT";
        self.run(sql).await.map(drop)
    }

    /// The different stopwords among those of these files that have a FULLTEXT index.
    async fn stopwords_of_files(&mut self, files: &[String]) -> Result<Vec<Stopwords>> {
        let choose = |value: &str| format!("SET GLOBAL innodb_ft_aux_table = {value}");
        let before = self.column("SELECT @@innodb_ft_aux_table").await?.concat();
        let mut found = Vec::new();
        for file in files {
            if self.accepts(&choose(&literal(file))).await? {
                found.push(self.stopwords(OF_CHOSEN_TABLE).await?);
            }
        }
        if before.is_empty() || !self.accepts(&choose(&literal(&before))).await? {
            self.run(&choose("NULL")).await?;
        }
        found.dedup();
        Ok(found)
    }

    async fn stopwords(&mut self, query: &str) -> Result<Stopwords> {
        let [is_enabled, table] = self.texts(query).await?.pop().unwrap_or_default();
        Ok(Stopwords::of(&is_enabled, &table))
    }

    /// Runs a SET of a variable that names a table. Returns false if there is no suitable table of that name.
    async fn accepts(&mut self, setting: &str) -> Result<bool> {
        match self.run(setting).await {
            Err(error) if error.code() == Some(WRONG_VALUE_FOR_VARIABLE) => Ok(false),
            other => other.map(|_| true),
        }
    }
}
