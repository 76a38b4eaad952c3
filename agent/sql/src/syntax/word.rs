//! The keywords of MySQL's query language: which ones the grammar uses, and which may also be identifiers. The
//! classifier has a separate table, because it needs to distinguish only a few of them.

/// No keyword in the table is longer than this.
const LENGTH_MAX: usize = 24;

/// Whether a word without quotes may be a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Use {
    Name,
    /// A reserved word that is valid only as a function name, before a parenthesis.
    Function,
    Reserved,
}

macro_rules! words {
    (
        names { $($name:ident $name_text:literal,)* }
        functions { $($function:ident $function_text:literal,)* }
        reserved { $($reserved:ident $reserved_text:literal,)* }
        other_functions { $($other_function:literal)* }
        other_reserved { $($other:literal)* }
    ) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(super) enum Word {
            /// An identifier that is not a keyword.
            None,
            /// A reserved word that the grammar of queries does not have.
            Other,
            OtherFunction,
            $($name,)*
            $($function,)*
            $($reserved,)*
        }

        impl Word {
            pub fn usage(self) -> Use {
                match self {
                    Word::None $(| Word::$name)* => Use::Name,
                    Word::OtherFunction $(| Word::$function)* => Use::Function,
                    Word::Other $(| Word::$reserved)* => Use::Reserved,
                }
            }
        }

        fn find(upper: &[u8]) -> Word {
            match upper {
                $($name_text => Word::$name,)*
                $($function_text => Word::$function,)*
                $($reserved_text => Word::$reserved,)*
                $($other_function)|* => Word::OtherFunction,
                $($other)|* => Word::Other,
                _ => Word::None,
            }
        }
    };
}

// The reserved words are those in MySQL 9.7's `information_schema.keywords`, except those that 8.0 allows as names.
words! {
    names {
        Adddate b"ADDDATE", Against b"AGAINST", Any b"ANY", AnyValue b"ANY_VALUE", At b"AT", Avg b"AVG",
        BitAnd b"BIT_AND", BitOr b"BIT_OR", BitXor b"BIT_XOR", Boolean b"BOOLEAN", Cast b"CAST", Count b"COUNT",
        Current b"CURRENT", Date b"DATE", DateAdd b"DATE_ADD", DateSub b"DATE_SUB", Dumpfile b"DUMPFILE",
        Duplicate b"DUPLICATE", End b"END", Error b"ERROR", Escape b"ESCAPE", Expansion b"EXPANSION",
        Extract b"EXTRACT", First b"FIRST", Following b"FOLLOWING", GetFormat b"GET_FORMAT",
        GroupConcat b"GROUP_CONCAT", JsonArrayagg b"JSON_ARRAYAGG", JsonObjectagg b"JSON_OBJECTAGG",
        JsonValue b"JSON_VALUE", Language b"LANGUAGE", Last b"LAST", Locked b"LOCKED", Max b"MAX", Member b"MEMBER",
        Mid b"MID", Min b"MIN", Mode b"MODE", Next b"NEXT", Nowait b"NOWAIT", Nulls b"NULLS", Offset b"OFFSET", Oj b"OJ",
        Position b"POSITION", Preceding b"PRECEDING", Qualify b"QUALIFY", Query b"QUERY", Quick b"QUICK", Respect b"RESPECT",
        Returning b"RETURNING", Rollup b"ROLLUP", Share b"SHARE", Skip b"SKIP", Some b"SOME", Sounds b"SOUNDS",
        SqlBufferResult b"SQL_BUFFER_RESULT", SqlNoCache b"SQL_NO_CACHE", StCollect b"ST_COLLECT", Std b"STD",
        Stddev b"STDDEV", StddevPop b"STDDEV_POP", StddevSamp b"STDDEV_SAMP", Subdate b"SUBDATE",
        Substr b"SUBSTR", Substring b"SUBSTRING", Sum b"SUM", Tablesample b"TABLESAMPLE", Time b"TIME", Timestamp b"TIMESTAMP",
        Timestampadd b"TIMESTAMPADD", Timestampdiff b"TIMESTAMPDIFF", Trim b"TRIM", Unbounded b"UNBOUNDED",
        Unknown b"UNKNOWN", Value b"VALUE", VarPop b"VAR_POP", VarSamp b"VAR_SAMP", Variance b"VARIANCE",
        WeightString b"WEIGHT_STRING", Zone b"ZONE",
    }
    functions {
        Char b"CHAR", Convert b"CONVERT", CurrentDate b"CURRENT_DATE", CurrentTime b"CURRENT_TIME",
        CurrentTimestamp b"CURRENT_TIMESTAMP", CurrentUser b"CURRENT_USER", Default b"DEFAULT", Grouping b"GROUPING",
        Interval b"INTERVAL", Localtime b"LOCALTIME", Localtimestamp b"LOCALTIMESTAMP", UtcDate b"UTC_DATE",
        UtcTime b"UTC_TIME", UtcTimestamp b"UTC_TIMESTAMP", Values b"VALUES", FirstValue b"FIRST_VALUE", Lag b"LAG",
        LastValue b"LAST_VALUE", Lead b"LEAD", NthValue b"NTH_VALUE",
        Left b"LEFT", Right b"RIGHT", Replace b"REPLACE", Insert b"INSERT", Mod b"MOD",
    }
    reserved {
        All b"ALL", And b"AND", As b"AS", Asc b"ASC", Between b"BETWEEN", Binary b"BINARY", Both b"BOTH", By b"BY",
        Case b"CASE", Character b"CHARACTER", Collate b"COLLATE", Cross b"CROSS", Delayed b"DELAYED",
        Delete b"DELETE", Desc b"DESC", Distinct b"DISTINCT", Distinctrow b"DISTINCTROW", Div b"DIV", Dual b"DUAL",
        Else b"ELSE", Except b"EXCEPT", Exists b"EXISTS", False b"FALSE", For b"FOR", Force b"FORCE", From b"FROM",
        Group b"GROUP", Groups b"GROUPS", Having b"HAVING", HighPriority b"HIGH_PRIORITY", Ignore b"IGNORE",
        In b"IN", Index b"INDEX", Inner b"INNER", Intersect b"INTERSECT", Into b"INTO", Is b"IS", Join b"JOIN",
        JsonTable b"JSON_TABLE", Key b"KEY", Lateral b"LATERAL", Leading b"LEADING", Like b"LIKE", Limit b"LIMIT",
        Lock b"LOCK", LowPriority b"LOW_PRIORITY", Match b"MATCH", Natural b"NATURAL", Not b"NOT", Null b"NULL",
        Of b"OF", On b"ON", Or b"OR", Order b"ORDER", Outer b"OUTER", Outfile b"OUTFILE", Over b"OVER",
        Partition b"PARTITION", Range b"RANGE", Recursive b"RECURSIVE", Regexp b"REGEXP",
        Rlike b"RLIKE", Row b"ROW", Rows b"ROWS", Select b"SELECT", Separator b"SEPARATOR", Set b"SET",
        SqlBigResult b"SQL_BIG_RESULT", SqlCalcFoundRows b"SQL_CALC_FOUND_ROWS", SqlSmallResult b"SQL_SMALL_RESULT",
        StraightJoin b"STRAIGHT_JOIN", Table b"TABLE", Then b"THEN", Trailing b"TRAILING", True b"TRUE",
        Union b"UNION", Update b"UPDATE", Use b"USE", Using b"USING", When b"WHEN", Where b"WHERE",
        Window b"WINDOW", With b"WITH", Xor b"XOR",
    }
    other_functions {
        b"CUME_DIST" b"DATABASE" b"DENSE_RANK" b"IF" b"NTILE" b"PERCENT_RANK" b"RANK" b"REPEAT" b"ROW_NUMBER" b"SCHEMA"
    }
    other_reserved {
        b"ACCESSIBLE" b"ADD" b"ALTER" b"ANALYZE" b"ASENSITIVE" b"BEFORE" b"BIGINT" b"BLOB" b"CALL" b"CASCADE" b"CHANGE"
        b"CHECK" b"COLUMN" b"CONDITION" b"CONSTRAINT" b"CONTINUE" b"CREATE" b"CUBE" b"CURSOR" b"DATABASES" b"DAY_HOUR"
        b"DAY_MICROSECOND" b"DAY_MINUTE" b"DAY_SECOND" b"DEC" b"DECIMAL" b"DECLARE" b"DESCRIBE" b"DETERMINISTIC"
        b"DOUBLE" b"DROP" b"EACH" b"ELSEIF" b"EMPTY" b"ENCLOSED" b"ESCAPED" b"EXIT" b"EXPLAIN" b"FETCH" b"FLOAT"
        b"FLOAT4" b"FLOAT8" b"FOREIGN" b"FULLTEXT" b"FUNCTION" b"GENERATED" b"GET" b"GRANT" b"HOUR_MICROSECOND"
        b"HOUR_MINUTE" b"HOUR_SECOND" b"INFILE" b"INOUT" b"INSENSITIVE" b"INT" b"INT1" b"INT2" b"INT3" b"INT4" b"INT8"
        b"INTEGER" b"IO_AFTER_GTIDS" b"IO_BEFORE_GTIDS" b"ITERATE" b"KEYS" b"KILL" b"LEAVE" b"LINEAR" b"LINES" b"LOAD"
        b"LONG" b"LONGBLOB" b"LONGTEXT" b"LOOP" b"MAXVALUE" b"MEDIUMBLOB" b"MEDIUMINT" b"MEDIUMTEXT" b"MIDDLEINT"
        b"MINUTE_MICROSECOND" b"MINUTE_SECOND" b"MODIFIES" b"NO_WRITE_TO_BINLOG" b"NUMERIC" b"OPTIMIZE"
        b"OPTIMIZER_COSTS" b"OPTION" b"OPTIONALLY" b"OUT" b"PRECISION" b"PRIMARY" b"PROCEDURE" b"PURGE" b"READ" b"READS"
        b"READ_WRITE" b"REAL" b"REFERENCES" b"RELEASE" b"RENAME" b"REQUIRE" b"RESIGNAL" b"RESTRICT" b"RETURN" b"REVOKE"
        b"SCHEMAS" b"SECOND_MICROSECOND" b"SENSITIVE" b"SHOW" b"SIGNAL" b"SMALLINT" b"SPATIAL" b"SPECIFIC" b"SQL"
        b"SQLEXCEPTION" b"SQLSTATE" b"SQLWARNING" b"SSL" b"STARTING" b"STORED" b"SYSTEM" b"TERMINATED" b"TINYBLOB"
        b"TINYINT" b"TINYTEXT" b"TO" b"TRIGGER" b"UNDO" b"UNIQUE" b"UNLOCK" b"UNSIGNED" b"USAGE" b"VARBINARY"
        b"VARCHAR" b"VARCHARACTER" b"VARYING" b"VIRTUAL" b"WHILE" b"WRITE" b"YEAR_MONTH" b"ZEROFILL"
    }
}

/// Looks up a keyword, ignoring case. `Word::None` if it is not in the table.
#[inline]
pub(super) fn word(text: &[u8]) -> Word {
    if text.len() < 2 || text.len() > LENGTH_MAX {
        return Word::None;
    }
    let mut upper = [0; LENGTH_MAX];
    let upper = &mut upper[..text.len()];
    for (to, from) in upper.iter_mut().zip(text) {
        *to = from.to_ascii_uppercase();
    }
    find(upper)
}
