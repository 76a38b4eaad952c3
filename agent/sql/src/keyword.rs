//! The keywords that the classifier needs. Every other word is `Keyword::None`. This module has no grammar.

/// No keyword that the classifier knows is longer than this.
const LENGTH_MAX: usize = 24;
/// No keyword that the classifier knows is shorter than this.
const LENGTH_MIN: usize = 2;

macro_rules! keywords {
    ($($name:ident $text:literal,)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Keyword {
            None,
            $($name,)*
        }

        fn find(upper: &[u8]) -> Keyword {
            match upper {
                $($text => Keyword::$name,)*
                _ => Keyword::None,
            }
        }
    };
}

keywords! {
    All b"ALL", Alter b"ALTER", Analyze b"ANALYZE", And b"AND", As b"AS", At b"AT", Begin b"BEGIN",
    Between b"BETWEEN", Binary b"BINARY", Binlog b"BINLOG", Both b"BOTH", By b"BY", Cache b"CACHE",
    Call b"CALL", Case b"CASE", Chain b"CHAIN", Change b"CHANGE", Char b"CHAR", Character b"CHARACTER",
    Charset b"CHARSET", Check b"CHECK", Checksum b"CHECKSUM", Clone b"CLONE", Collate b"COLLATE",
    Columns b"COLUMNS", Commit b"COMMIT", ConnectionId b"CONNECTION_ID", ConnectionWord b"CONNECTION",
    Consistent b"CONSISTENT", Count b"COUNT", Create b"CREATE", Database b"DATABASE", Databases b"DATABASES",
    Deallocate b"DEALLOCATE", Default b"DEFAULT", Definer b"DEFINER", Delayed b"DELAYED", Delete b"DELETE",
    Desc b"DESC", Describe b"DESCRIBE", Diagnostics b"DIAGNOSTICS", Distinct b"DISTINCT",
    Distinctrow b"DISTINCTROW", Div b"DIV", Do b"DO", Drop b"DROP", Dumpfile b"DUMPFILE", Else b"ELSE",
    Elseif b"ELSEIF", End b"END", Engine b"ENGINE", Ends b"ENDS", Errors b"ERRORS", Escape b"ESCAPE", Event b"EVENT",
    Events b"EVENTS", Every b"EVERY", Execute b"EXECUTE", Exists b"EXISTS", Explain b"EXPLAIN",
    Export b"EXPORT", Extended b"EXTENDED", Fields b"FIELDS", Flush b"FLUSH", For b"FOR", Format b"FORMAT",
    FoundRows b"FOUND_ROWS", From b"FROM", Full b"FULL", Function b"FUNCTION", Get b"GET", GetLock b"GET_LOCK",
    Global b"GLOBAL", Grant b"GRANT", Grants b"GRANTS", Group b"GROUP", Handler b"HANDLER", Having b"HAVING",
    HighPriority b"HIGH_PRIORITY", If b"IF", Ignore b"IGNORE", Import b"IMPORT", In b"IN", Index b"INDEX",
    Indexes b"INDEXES", Infile b"INFILE", Insert b"INSERT", Install b"INSTALL", Instance b"INSTANCE",
    Interval b"INTERVAL", Into b"INTO", IsFreeLock b"IS_FREE_LOCK", Isolation b"ISOLATION",
    IsUsedLock b"IS_USED_LOCK", Join b"JOIN", Key b"KEY", Keys b"KEYS",
    Kill b"KILL", LastInsertId b"LAST_INSERT_ID", Lateral b"LATERAL", Leading b"LEADING", Library b"LIBRARY",
    Like b"LIKE", Limit b"LIMIT", Load b"LOAD", Local b"LOCAL", Lock b"LOCK", Logfile b"LOGFILE", Loop b"LOOP",
    LowPriority b"LOW_PRIORITY", Match b"MATCH", Mod b"MOD", Mode b"MODE", Names b"NAMES", No b"NO", Not b"NOT",
    Of b"OF", Oj b"OJ", On b"ON", Only b"ONLY", Open b"OPEN", Optimize b"OPTIMIZE", Or b"OR", Order b"ORDER",
    Outfile b"OUTFILE", Partition b"PARTITION", Password b"PASSWORD", Persist b"PERSIST",
    PersistOnly b"PERSIST_ONLY", Prepare b"PREPARE", Procedure b"PROCEDURE", Processlist b"PROCESSLIST",
    Purge b"PURGE", Qualify b"QUALIFY", Queries b"QUERIES", Query b"QUERY", Quick b"QUICK", Read b"READ",
    References b"REFERENCES", Regexp b"REGEXP", Release b"RELEASE",
    ReleaseLock b"RELEASE_LOCK", Rename b"RENAME", Repair b"REPAIR",
    Repeat b"REPEAT", Replace b"REPLACE", Reset b"RESET", Resignal b"RESIGNAL", Resource b"RESOURCE",
    Restart b"RESTART", Return b"RETURN", Revoke b"REVOKE", Rlike b"RLIKE", Role b"ROLE", Rollback b"ROLLBACK",
    Row b"ROW", RowCount b"ROW_COUNT", Savepoint b"SAVEPOINT", Schema b"SCHEMA", Schemas b"SCHEMAS",
    Select b"SELECT", Server b"SERVER", Session b"SESSION", Sessions b"SESSIONS", Set b"SET", Share b"SHARE",
    Show b"SHOW", Shutdown b"SHUTDOWN", Signal b"SIGNAL", Sleep b"SLEEP", Snapshot b"SNAPSHOT",
    Spatial b"SPATIAL",
    SqlBigResult b"SQL_BIG_RESULT", SqlBufferResult b"SQL_BUFFER_RESULT",
    SqlCalcFoundRows b"SQL_CALC_FOUND_ROWS", SqlNoCache b"SQL_NO_CACHE", SqlSmallResult b"SQL_SMALL_RESULT",
    Stacked b"STACKED", Start b"START", Starts b"STARTS", Status b"STATUS", Stop b"STOP",
    StraightJoin b"STRAIGHT_JOIN", Table b"TABLE", Tables b"TABLES", Tablespace b"TABLESPACE",
    Temporary b"TEMPORARY", Then b"THEN", To b"TO", Trailing b"TRAILING", Transaction b"TRANSACTION",
    Trigger b"TRIGGER", Triggers b"TRIGGERS", Truncate b"TRUNCATE", Undo b"UNDO", Uninstall b"UNINSTALL",
    Union b"UNION", Unlock b"UNLOCK", Until b"UNTIL", Update b"UPDATE", Use b"USE", User b"USER",
    Using b"USING", Values b"VALUES", Variables b"VARIABLES", Vexplain b"VEXPLAIN", View b"VIEW",
    Vitrail b"VITRAIL", Warnings b"WARNINGS", When b"WHEN", Where b"WHERE", While b"WHILE", Window b"WINDOW",
    With b"WITH", Work b"WORK", Write b"WRITE", Xa b"XA", Xml b"XML", Xor b"XOR",
    CurrentUser b"CURRENT_USER", Next b"NEXT", SessionUser b"SESSION_USER", SystemUser b"SYSTEM_USER",
}

impl Keyword {
    /// Whether a column name may directly follow this keyword. After any other, `a.b` is a table or a routine.
    #[inline]
    pub fn precedes_column(self) -> bool {
        use Keyword as K;
        matches!(
            self,
            K::All
                | K::And
                | K::At
                | K::Between
                | K::Binary
                | K::Both
                | K::By
                | K::Case
                | K::Distinct
                | K::Distinctrow
                | K::Div
                | K::Do
                | K::Else
                | K::Elseif
                | K::Ends
                | K::Escape
                | K::Every
                | K::For
                | K::From
                | K::Having
                | K::HighPriority
                | K::If
                | K::In
                | K::Interval
                | K::Leading
                | K::Like
                | K::Match
                | K::Mod
                | K::Not
                | K::On
                | K::Or
                | K::Qualify
                | K::Regexp
                | K::Return
                | K::Rlike
                | K::Select
                | K::Set
                | K::SqlBigResult
                | K::SqlBufferResult
                | K::SqlCalcFoundRows
                | K::SqlNoCache
                | K::SqlSmallResult
                | K::Starts
                | K::StraightJoin
                | K::Then
                | K::Trailing
                | K::Until
                | K::Update
                | K::When
                | K::Where
                | K::While
                | K::Xor
        )
    }
}

/// The keyword of a word without quotes, in any case.
#[inline]
pub fn keyword(word: &[u8]) -> Keyword {
    if word.len() < LENGTH_MIN || word.len() > LENGTH_MAX {
        return Keyword::None;
    }
    let mut upper = [0; LENGTH_MAX];
    let upper = &mut upper[..word.len()];
    for (to, from) in upper.iter_mut().zip(word) {
        *to = from.to_ascii_uppercase();
    }
    find(upper)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keywords_match_in_any_case_and_other_words_do_not() {
        assert_eq!(keyword(b"Select"), Keyword::Select);
        assert_eq!(keyword(b"SQL_CALC_FOUND_ROWS"), Keyword::SqlCalcFoundRows);
        assert_eq!(keyword(b"selects"), Keyword::None);
        assert_eq!(keyword(b"x"), Keyword::None);
        assert_eq!(keyword(&[b'A'; 100]), Keyword::None);
    }
}
