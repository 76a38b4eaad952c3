//! The `information_schema` tables that cover all schemas, and their columns that hold schema names.

use vt_sql::syntax::names::Columns;

pub struct Listed {
    pub name: &'static str,
    /// The column or expression that gives a row's schema.
    pub owner: &'static str,
    /// Whether the schema name in `owner` is in MySQL's file name encoding, which escapes some characters.
    pub is_of_file: bool,
    /// The columns that hold schema names.
    columns: &'static [&'static str],
}

const fn listed(name: &'static str, columns: &'static [&'static str]) -> Listed {
    Listed {
        name,
        owner: columns[0],
        is_of_file: false,
        columns,
    }
}

const fn of_file(name: &'static str, owner: &'static str) -> Listed {
    Listed {
        name,
        owner,
        is_of_file: true,
        columns: &[],
    }
}

#[rustfmt::skip]
const TABLES: [Listed; 41] = [
    listed("CHECK_CONSTRAINTS", &["CONSTRAINT_SCHEMA"]),
    listed("COLUMNS", &["TABLE_SCHEMA"]),
    listed("COLUMNS_EXTENSIONS", &["TABLE_SCHEMA"]),
    listed("COLUMN_PRIVILEGES", &["TABLE_SCHEMA"]),
    listed("COLUMN_STATISTICS", &["SCHEMA_NAME"]),
    listed("EVENTS", &["EVENT_SCHEMA"]),
    listed("JSON_DUALITY_VIEWS", &["TABLE_SCHEMA", "ROOT_TABLE_SCHEMA"]),
    listed("JSON_DUALITY_VIEW_COLUMNS", &["TABLE_SCHEMA", "REFERENCED_TABLE_SCHEMA"]),
    listed("JSON_DUALITY_VIEW_LINKS", &["TABLE_SCHEMA", "PARENT_TABLE_SCHEMA", "CHILD_TABLE_SCHEMA"]),
    listed("JSON_DUALITY_VIEW_TABLES", &["TABLE_SCHEMA", "REFERENCED_TABLE_SCHEMA"]),
    listed("KEY_COLUMN_USAGE", &["TABLE_SCHEMA", "CONSTRAINT_SCHEMA", "REFERENCED_TABLE_SCHEMA"]),
    listed("LIBRARIES", &["LIBRARY_SCHEMA"]),
    listed("PARAMETERS", &["SPECIFIC_SCHEMA"]),
    listed("PARTITIONS", &["TABLE_SCHEMA"]),
    Listed { name: "PROCESSLIST", owner: "IFNULL(DB, '')", is_of_file: false, columns: &["DB"] },
    listed("REFERENTIAL_CONSTRAINTS", &["CONSTRAINT_SCHEMA", "UNIQUE_CONSTRAINT_SCHEMA"]),
    listed("ROLE_COLUMN_GRANTS", &["TABLE_SCHEMA"]),
    listed("ROLE_ROUTINE_GRANTS", &["ROUTINE_SCHEMA", "SPECIFIC_SCHEMA"]),
    listed("ROLE_TABLE_GRANTS", &["TABLE_SCHEMA"]),
    listed("ROUTINES", &["ROUTINE_SCHEMA"]),
    listed("ROUTINE_LIBRARIES", &["ROUTINE_SCHEMA", "LIBRARY_SCHEMA"]),
    listed("SCHEMATA", &["SCHEMA_NAME"]),
    listed("SCHEMATA_EXTENSIONS", &["SCHEMA_NAME"]),
    listed("SCHEMA_PRIVILEGES", &["TABLE_SCHEMA"]),
    listed("STATISTICS", &["TABLE_SCHEMA", "INDEX_SCHEMA"]),
    listed("ST_GEOMETRY_COLUMNS", &["TABLE_SCHEMA"]),
    listed("TABLES", &["TABLE_SCHEMA"]),
    listed("TABLES_EXTENSIONS", &["TABLE_SCHEMA"]),
    listed("TABLE_CONSTRAINTS", &["TABLE_SCHEMA", "CONSTRAINT_SCHEMA"]),
    listed("TABLE_CONSTRAINTS_EXTENSIONS", &["CONSTRAINT_SCHEMA"]),
    listed("TABLE_PRIVILEGES", &["TABLE_SCHEMA"]),
    listed("TRIGGERS", &["TRIGGER_SCHEMA", "EVENT_OBJECT_SCHEMA"]),
    listed("VIEWS", &["TABLE_SCHEMA"]),
    listed("VIEW_ROUTINE_USAGE", &["TABLE_SCHEMA", "SPECIFIC_SCHEMA"]),
    listed("VIEW_TABLE_USAGE", &["VIEW_SCHEMA", "TABLE_SCHEMA"]),
    of_file("FILES", "SUBSTRING_INDEX(SUBSTRING_INDEX(FILE_NAME, '/', -2), '/', 1)"),
    of_file("INNODB_DATAFILES", "SUBSTRING_INDEX(SUBSTRING_INDEX(PATH, '/', -2), '/', 1)"),
    of_file("INNODB_TABLES", "SUBSTRING_INDEX(NAME, '/', 1)"),
    of_file("INNODB_TABLESPACES", "SUBSTRING_INDEX(NAME, '/', 1)"),
    of_file("INNODB_TABLESPACES_BRIEF", "SUBSTRING_INDEX(NAME, '/', 1)"),
    of_file("INNODB_TABLESTATS", "SUBSTRING_INDEX(NAME, '/', 1)"),
];

impl Listed {
    pub fn of(schema: Option<&[u8]>, name: &[u8]) -> Option<&'static Listed> {
        if !schema?.eq_ignore_ascii_case(b"information_schema") {
            return None;
        }
        let is_it = |it: &&Listed| it.name.as_bytes().eq_ignore_ascii_case(name);
        TABLES.iter().find(is_it)
    }

    /// Whether it has a row for every table, with the column TABLE_NAME.
    pub fn lists_tables(&self) -> bool {
        const ALL: &str = "TABLES TABLES_EXTENSIONS COLUMNS COLUMNS_EXTENSIONS STATISTICS KEY_COLUMN_USAGE TABLE_CONSTRAINTS \
                           TABLE_CONSTRAINTS_EXTENSIONS PARTITIONS";
        ALL.split(' ').any(|it| it == self.name)
    }

    pub fn names_schema(&self, column: &[u8]) -> bool {
        let is_it = |it: &&str| it.as_bytes().eq_ignore_ascii_case(column);
        self.columns.iter().any(is_it)
    }
}

/// Whether a column with this name holds schema names in any `information_schema` table.
pub fn may_name_schema(column: &[u8]) -> bool {
    TABLES.iter().any(|table| table.names_schema(column))
}

/// Tells name resolution which `information_schema` tables have which schema name columns.
pub struct SchemaColumns;

impl Columns for SchemaColumns {
    fn has(&self, schema: Option<&[u8]>, table: &[u8], column: &[u8]) -> Option<bool> {
        let table = Listed::of(schema, table)?;
        // Answer only for columns that may hold a schema name. Nothing is known about the others.
        may_name_schema(column).then(|| table.names_schema(column))
    }
}

/// A schema's name in MySQL's file name encoding.
pub fn file_name(schema: &str) -> String {
    let character = |it: char| {
        if it.is_ascii_alphanumeric() || it == '_' {
            it.to_string()
        } else {
            format!("@{:04x}", u32::from(it))
        }
    };
    schema.chars().map(character).collect()
}
