//! Checks the stopwords of a table's FULLTEXT indexes, so that a search finds the same rows in a copy.

use vt_backup::{stopwords::Stopwords, tables::Table};
use vt_sql::ddl::Divergence;

use super::session::Session;
use crate::error::{Error, Result};
use crate::plan::table::Name;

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
        let table = Table {
            schema: name.schema.clone(),
            name: name.table.clone(),
        };
        let Some(found) = Stopwords::of_table(&mut self.connection, &table).await? else {
            return Ok(None);
        };
        let usual = Stopwords::of_session(&mut self.connection).await?;
        match &found[..] {
            [] => Err(Error::Temporary(format!(
                "the stopwords of table {name} cannot be read at present"
            ))),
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
        if own.choose(&mut self.connection).await? {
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
}
