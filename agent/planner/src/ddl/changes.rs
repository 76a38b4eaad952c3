//! Extracts the effects of a DDL statement that matter for sharding: columns, keys, names, triggers and emptied tables.

use vt_sql::ddl::{
    Action, ColumnDefinition, DdlStatement, Encoding, ForeignKey, ItemKind, KeyPart, ObjectKind,
    OnChange, Operation, TableItem, Words,
};
use vt_sql::{LexOptions, cursor::Cursor};
use vt_vschema::CompiledKeyspace;

use super::functions::varying_call;
use super::programs::Program;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Verb {
    CreateTable,
    /// ALTER TABLE, CREATE INDEX, DROP INDEX or CREATE TRIGGER.
    AlterTable,
    /// DROP TABLE and TRUNCATE.
    RemoveRows,
    #[default]
    Other,
}

/// The effects of one DDL statement. Column names are in lower case.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Changes {
    pub verb: Verb,
    /// The affected tables. Only [`Verb::RemoveRows`] has more than one.
    pub tables: Vec<Vec<u8>>,
    /// Renamed tables, as pairs of the name before and the name after the whole statement.
    pub renames: Vec<(Vec<u8>, Vec<u8>)>,
    /// The unique keys that the statement adds. A part is `None` if it is an expression.
    pub unique_keys: Vec<Vec<Option<KeyPart>>>,
    /// The value of the table option `AUTO_INCREMENT = n`.
    pub next_id: Option<u64>,
    /// Whether the statement is DROP TABLE.
    pub drops: bool,
    /// Whether the statement is CREATE TABLE .. SELECT.
    pub has_query: bool,
    /// The trigger, routine or view that the statement defines.
    pub program: Option<Program>,
    /// The names of the indexes and constraints that the statement drops.
    pub(super) dropped_keys: Vec<String>,
    /// Whether `columns` lists every column of the table.
    pub(super) has_all_columns: bool,
    pub(super) columns: Vec<ColumnDefinition>,
    /// The columns that are dropped or renamed.
    pub(super) gone_columns: Vec<String>,
    /// The collation that CONVERT TO CHARACTER SET converts to.
    pub(super) converts_to: Option<String>,
    /// The table's default collation if ALTER TABLE sets it. It already applies to the columns in the same statement.
    pub(super) collation: Option<String>,
    /// All clauses of the statement, for the checks that need more than the other fields.
    pub(super) actions: Vec<Action>,
    pub(super) cascades: Vec<Cascade>,
    /// The columns that a new trigger assigns.
    pub(super) trigger_sets: Vec<String>,
    /// A function that the new trigger calls, and that returns a different value in each shard.
    pub(super) trigger_varies: Option<String>,
    /// For each unnamed new index or constraint, a substring of the name that MySQL will generate for it.
    unnamed: Vec<String>,
}

/// A foreign key with an action, such as CASCADE, by which MySQL itself changes or deletes rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cascade {
    pub columns: Vec<String>,
    pub parent: Vec<u8>,
    pub deletes_rows: bool,
    pub copies_updates: bool,
    pub sets_null: bool,
}

/// The column's type as `information_schema` names it. MySQL accepts synonyms for most types.
pub(super) fn data_type(column: &ColumnDefinition) -> String {
    let written = column.type_name.to_lowercase();
    let name = match written.as_str() {
        "int1" | "bool" | "boolean" => "tinyint",
        "int2" => "smallint",
        "int3" | "middleint" => "mediumint",
        "int4" | "integer" => "int",
        "int8" | "serial" => "bigint",
        "dec" | "fixed" | "numeric" => "decimal",
        "float4" => "float",
        "float8" => "double",
        "character" => "char",
        "varcharacter" => "varchar",
        other => other,
    };
    name.to_owned()
}

impl Changes {
    pub fn retypes(&self, column: &str) -> bool {
        self.converts_to.is_some() || self.column(column).is_some()
    }

    pub(super) fn column(&self, name: &str) -> Option<&ColumnDefinition> {
        self.columns.iter().find(|it| it.name.lowercase() == name)
    }

    /// Whether the statement may set the type or collation of a column.
    pub fn sets_types(&self) -> bool {
        self.verb == Verb::CreateTable || !self.columns.is_empty() || self.converts_to.is_some()
    }

    pub fn read(sql: &[u8], options: &LexOptions) -> Self {
        Self::read_in(&CompiledKeyspace::default(), sql, options)
    }

    /// Like `read`, but returns table names as the vschema spells them.
    pub fn read_in(vschema: &CompiledKeyspace, sql: &[u8], options: &LexOptions) -> Self {
        Self::of(&DdlStatement::parse(sql, options), vschema, options)
    }

    pub fn of(
        statement: &DdlStatement<'_>,
        vschema: &CompiledKeyspace,
        options: &LexOptions,
    ) -> Self {
        use ObjectKind::{Index, Table, Trigger};
        use Operation::{Alter, Create, Drop, Rename, Truncate};
        let mut ids = statement.options().filter(|it| it.name == "AUTO_INCREMENT");
        let mut changes = Changes {
            tables: Vec::from_iter(statement.targets().iter().map(|it| it.name.bytes.clone())),
            next_id: ids.find_map(|it| it.value.text().parse().ok()),
            drops: (statement.operation, statement.object) == (Drop, Table),
            has_query: statement.query.is_some(),
            actions: statement.actions().cloned().collect(),
            program: Program::of(statement),
            dropped_keys: dropped_keys(statement),
            ..Changes::default()
        };
        match (statement.operation, statement.object) {
            (Create, Table) => {
                changes.verb = Verb::CreateTable;
                let has_list = matches!(statement.actions().next(), Some(Action::Add(_)));
                changes.has_all_columns = has_list && !changes.has_query;
            }
            (Alter, Table) | (Create | Drop, Index) => changes.verb = Verb::AlterTable,
            (Create, Trigger) => {
                changes.verb = Verb::AlterTable;
                let sql = statement.words().sql;
                changes.trigger_sets = assigned_by_trigger(sql, options);
                changes.trigger_varies = varying_call(sql, options);
            }
            (Drop | Truncate, Table) => changes.verb = Verb::RemoveRows,
            (Rename, Table) => {
                for pair in std::mem::take(&mut changes.tables).as_chunks::<2>().0 {
                    changes.rename(&vschema.spelling(&pair[0]), &vschema.spelling(&pair[1]));
                }
            }
            _ => {}
        }
        statement.actions().for_each(|it| changes.follow(it));
        let renamed = changes.renames.iter_mut().flat_map(|(from, to)| [from, to]);
        for name in renamed.chain(&mut changes.tables) {
            *name = vschema.spelling(name).into_owned();
        }
        changes.renames.retain(|(from, to)| from != to);
        changes
    }

    /// Whether MySQL may run the ALTER by copying the rows into a new table, for which it checks their foreign keys.
    pub fn may_copy_rows(&self) -> bool {
        self.actions.iter().any(|action| match action {
            Action::Redefine(..) | Action::Convert(_) | Action::OrderBy => true,
            Action::Algorithm(name) => name.lowercase() == "copy",
            Action::Add(items) => items.iter().any(|it| {
                it.kind == ItemKind::Check || it.column().is_some_and(|it| it.is_generated)
            }),
            _ => false,
        })
    }

    pub fn adds_keys(&self) -> bool {
        !self.unique_keys.is_empty()
            || self
                .actions
                .iter()
                .flat_map(Action::foreign_keys)
                .next()
                .is_some()
    }

    pub(super) fn added_items(&self) -> impl Iterator<Item = &TableItem> {
        self.actions.iter().flat_map(|action| match action {
            Action::Add(items) => &items[..],
            _ => &[],
        })
    }

    pub(super) fn added_column(&self, name: &str) -> Option<&ColumnDefinition> {
        let mut columns = self.added_items().filter_map(TableItem::column);
        columns.find(|it| it.name.lowercase() == name)
    }

    /// Whether the statement is EXCHANGE PARTITION, which a second run takes back.
    pub fn swaps_rows(&self) -> bool {
        self.actions
            .iter()
            .any(|it| matches!(it, Action::ExchangePartition(_)))
    }

    /// Whether the statement drops or renames a column.
    pub fn removes_columns(&self) -> bool {
        !self.gone_columns.is_empty()
    }

    pub fn has_unnamed_keys(&self) -> bool {
        self.verb == Verb::AlterTable && !self.unnamed.is_empty()
    }

    /// Whether `name` may be the name that MySQL generates for an index or constraint that the statement adds. A shard
    /// with such a name that the last shard lacks has already run the statement, and would add a duplicate.
    pub fn is_done_by(&self, name: &str) -> bool {
        self.unnamed
            .iter()
            .any(|it| name.to_lowercase().contains(it))
    }

    fn rename(&mut self, from: &[u8], to: &[u8]) {
        match self.renames.iter_mut().find(|it| it.1 == from) {
            Some(earlier) => earlier.1 = to.to_vec(),
            None => self.renames.push((from.to_vec(), to.to_vec())),
        }
    }

    fn follow(&mut self, action: &Action) {
        match action {
            Action::Add(items) => items.iter().for_each(|it| self.add_item(it)),
            Action::Redefine(old_name, column) => {
                let old_name = old_name.iter().map(|it| it.lowercase());
                self.gone_columns
                    .extend(old_name.filter(|it| *it != column.name.lowercase()));
                self.add_column(column);
            }
            Action::DropColumn(name) => self.gone_columns.push(name.lowercase()),
            Action::RenameColumn(from, to) if from.lowercase() != to.lowercase() => {
                self.gone_columns.push(from.lowercase());
            }
            Action::RenameTable(to) => {
                let from = self.tables.first().cloned();
                self.renames
                    .extend(from.map(|it| (it, to.name.bytes.clone())));
            }
            Action::Convert(encoding) => self.converts_to = collation(encoding),
            // CHARSET does not override an earlier COLLATE: in `COLLATE = x, CHARSET = y` the collation is x.
            Action::SetDefaults(encoding)
                if self.verb == Verb::AlterTable
                    && (encoding.collation.is_some() || self.collation.is_none()) =>
            {
                self.collation = collation(encoding);
            }
            _ => {}
        }
    }

    fn add_item(&mut self, item: &TableItem) {
        let hint = match &item.kind {
            ItemKind::Column(column) => return self.add_column(column),
            ItemKind::ForeignKey(key) => {
                self.cascades.extend(cascade(key));
                Some("_ibfk_".to_owned())
            }
            ItemKind::Check => Some("_chk_".to_owned()),
            ItemKind::Index {
                is_primary,
                is_unique,
                parts,
            } => {
                self.unique_keys
                    .extend((*is_unique && !parts.is_empty()).then(|| parts.clone()));
                let parts: Option<Vec<KeyPart>> = parts.iter().cloned().collect();
                let first = parts.and_then(|it| Some(it.first()?.column.clone()));
                (!is_primary).then(|| first.unwrap_or("functional_index".to_owned()))
            }
            ItemKind::Unknown => None,
        };
        self.unnamed.extend(hint.filter(|_| item.name.is_none()));
    }

    fn add_column(&mut self, column: &ColumnDefinition) {
        if column.is_key {
            let (column, prefix) = (column.name.lowercase(), None);
            self.unique_keys
                .push(vec![Some(KeyPart { column, prefix })]);
        }
        // MySQL 9 enforces a foreign key that is declared on its column.
        self.cascades
            .extend(column.references.as_ref().and_then(cascade));
        self.columns.push(column.clone());
    }
}

/// The collation that COLLATE names, or the default one of a character set.
pub(super) fn collation(encoding: &Encoding) -> Option<String> {
    let named = encoding.collation.as_ref().map(|it| it.lowercase());
    let charset = encoding.charset.as_ref().map(|it| it.lowercase());
    if let Some(collation) = named.filter(|it| !encoding.is_binary || it.contains("bin")) {
        return Some(collation);
    }
    // The BINARY attribute selects a `_bin` collation, whose character set need not be named here.
    if encoding.is_binary && charset.as_deref() != Some("binary") {
        return Some("BINARY".to_owned());
    }
    Some(match charset?.as_str() {
        "utf8mb4" => "utf8mb4_0900_ai_ci".to_owned(),
        "latin1" => "latin1_swedish_ci".to_owned(),
        other => format!("{other}_general_ci"),
    })
}

/// Whether the collation follows the rules of a language, by which ordinary words are equal that a loose vindex tells
/// apart, such as `bär` and `baer`.
pub(super) fn is_of_language(collation: &str) -> bool {
    let plain = "_bin _cs _cs_ks _general_ci _mysql500_ci _unicode_ci _520_ci mb4_0900_ai_ci mb4_0900_as_ci latin1_swedish_ci \
                 _chinese_ci _japanese_ci _korean_ci";
    collation.contains('_') && !plain.split(' ').any(|it| collation.ends_with(it))
}

fn dropped_keys(statement: &DdlStatement<'_>) -> Vec<String> {
    if (statement.operation, statement.object) == (Operation::Drop, ObjectKind::Index) {
        return statement.names.iter().map(|it| it.name.text()).collect();
    }
    let clauses = statement
        .clauses
        .iter()
        .filter(|it| it.action == Action::DropKey);
    let names = clauses
        .map(|it| statement.words().within(it.span))
        .map(|words| words.lowercase(if words.is(1, "PRIMARY") { 1 } else { 2 }));
    names.collect()
}

fn cascade(key: &ForeignKey) -> Option<Cascade> {
    let cascade = Cascade {
        columns: key.columns.clone(),
        parent: key.parent.name.bytes.clone(),
        deletes_rows: key.on_delete == OnChange::Cascade,
        copies_updates: key.on_update == OnChange::Cascade,
        sets_null: [key.on_delete, key.on_update].contains(&OnChange::SetNull),
    };
    (cascade.deletes_rows || cascade.copies_updates || cascade.sets_null).then_some(cascade)
}

/// The columns of `SET NEW.a = .., NEW.b = ..` in a trigger.
fn assigned_by_trigger(sql: &[u8], options: &LexOptions) -> Vec<String> {
    let items: Vec<_> = Cursor::new(sql, 0, options).collect();
    let text = Words { sql, items: &items };
    let is_target = |at: &usize| {
        (text.is_any(at - 1, "set into") || text.symbol(at - 1) == b',')
            && text.lowercase(*at) == "new"
            && text.symbol(at + 1) == b'.'
    };
    let targets = text.outermost().skip(1).filter(is_target);
    // A procedure may set an argument, if it is an OUT parameter.
    let calls = text.positions().filter(|at| text.is(*at, "call"));
    let arguments = calls
        .map(|at| text.table_name(at + 1) + 1)
        .filter(|at| text.symbol(*at) == b'(');
    let arguments = arguments.flat_map(|at| text.rest(at).list());
    let passed = arguments.filter(|it| it.items.len() == 3 && it.lowercase(0) == "new");
    targets
        .map(|it| text.lowercase(it + 2))
        .chain(passed.map(|it| it.lowercase(2)))
        .collect()
}

/// The columns that a trigger assigns, from its body as `information_schema.triggers` has it.
pub fn assigned_by_trigger_body(body: &[u8]) -> Vec<String> {
    assigned_by_trigger(&[b"DO ", body].concat(), &LexOptions::default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(sql: &str) -> Changes {
        Changes::read(sql.as_bytes(), &LexOptions::default())
    }

    #[test]
    fn chained_renames_map_each_original_name_to_its_final_name() {
        for (sql, expected) in [
            ("RENAME TABLE a TO old, s.new TO `a`", "a>old new>a"),
            ("RENAME TABLE a TO x, b TO a, x TO b", "a>b b>a"),
            ("RENAME TABLE a TO x, x TO a", ""),
            ("ALTER TABLE s.a ADD c INT, RENAME AS s.b;", "a>b"),
            (
                "ALTER TABLE a RENAME COLUMN b TO c, RENAME INDEX d TO e",
                "",
            ),
        ] {
            let show =
                |(from, to): (Vec<u8>, Vec<u8>)| String::from_utf8([from, to].join(&b'>')).unwrap();
            let found: Vec<_> = read(sql).renames.into_iter().map(show).collect();
            assert_eq!(found.join(" "), expected, "{sql}");
        }
    }

    #[test]
    fn unique_indexes_in_ddl_are_parsed_with_their_column_prefix_lengths() {
        let changes = read(
            "ALTER TABLE t ADD CONSTRAINT u UNIQUE (A, b(7) DESC), ADD UNIQUE KEY ((a + 1)), ADD KEY (c), MODIFY d INT UNIQUE, AUTO_INCREMENT = 50",
        );
        let part = |column: &str, prefix| {
            let column = column.to_owned();
            Some(KeyPart { column, prefix })
        };
        let first = vec![part("a", None), part("b", Some(7))];
        assert_eq!(
            changes.unique_keys,
            [first, vec![None], vec![part("d", None)]]
        );
        assert_eq!(changes.next_id, Some(50));
        assert!(changes.is_done_by("c_2") && !changes.is_done_by("u"));
        assert!(
            !read("ALTER TABLE t ADD UNIQUE one (a), ADD CONSTRAINT c CHECK (a > 0)")
                .has_unnamed_keys()
        );
    }

    #[test]
    fn a_cascade_that_is_declared_on_a_column_is_found() {
        let inline = read("CREATE TABLE t (a INT REFERENCES p (id) ON DELETE CASCADE)");
        let separate =
            read("CREATE TABLE t (a INT, FOREIGN KEY (a) REFERENCES p (id) ON DELETE CASCADE)");
        assert!(inline.cascades[0].deletes_rows);
        assert_eq!(inline.cascades, separate.cascades);
    }

    #[test]
    fn create_table_with_values_rows_is_detected_as_containing_a_query() {
        assert!(read("CREATE TABLE t (id INT) VALUES ROW(1)").has_query);
        let partitioned =
            "CREATE TABLE t (id INT) PARTITION BY LIST (id) (PARTITION p VALUES IN (1))";
        assert!(!read(partitioned).has_query);
    }

    #[test]
    fn a_later_character_set_does_not_replace_a_named_collation() {
        let changes = read("ALTER TABLE t COLLATE = utf8mb4_bin, CHARSET = utf8mb4");
        assert_eq!(changes.collation.as_deref(), Some("utf8mb4_bin"));
    }

    #[test]
    fn a_trigger_sets_only_the_columns_on_the_left_of_its_assignments() {
        let changes = read(
            "CREATE TRIGGER g BEFORE INSERT ON s.t FOR EACH ROW BEGIN IF NEW.a = 1 THEN SET NEW.b = IF(1, NEW.c = 1, 0); END IF; \
             SET @x = NEW.d, new.`E` := 2; CALL p(NEW.f, NEW.g + 1); END",
        );
        assert_eq!(
            (changes.tables, changes.trigger_sets),
            (
                vec![b"t".to_vec()],
                ["b", "e", "f"].map(str::to_owned).to_vec()
            )
        );
    }
}
