//! The tables chosen for one SQL statement template, and the placeholders whose SQL depends on their columns.

use crate::generate::dice::Dice;
use crate::generate::tables::{Column, Table};
use crate::generate::values::{Class, Kind};

/// Which types of values a generated statement may compare with each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparing {
    /// Only values of the same type, and exact numbers. Used for writes, where a warning becomes an error that depends
    /// on the server's plan.
    Alike,
    /// Values of related types: strings of different collations, numbers of all types, and dates with datetimes.
    Related,
    /// Any comparison, including strings with numbers, and literals in unusual forms.
    Anything,
}

/// A table with its alias in a template.
#[derive(Debug, Clone, Copy)]
pub struct Role<'a> {
    pub alias: &'static str,
    pub table: &'a Table,
    comparing: Comparing,
}

/// The tables that are chosen most often. They are sharded the same way, except for the reference table.
const FAVOURED: &str = "customer/customer/orders/orders/orders/item/item/account/member/country";

/// Filter templates: `@` is a column and `?` a value. Most match many rows, and some match the NULLs of an outer join.
const FILTERS: [&str; 12] = [
    "@ = ?",
    "@ IN (?, ?, ?, ?)",
    "@ NOT IN (?, ?)",
    "@ <> ?",
    "@ <> ?",
    "@ >= ?",
    "@ <= ?",
    "@ IS NOT NULL",
    "(@ < ? OR @ > ?)",
    "(@ IS NULL OR @ > ?)",
    "NOT (@ <=> ?)",
    "(@ > ?) IS NOT TRUE",
];

/// Chooses a template's four tables: first from `names`, then at random.
pub fn cast<'a>(
    dice: &mut Dice,
    tables: &'a [Table],
    names: &str,
    comparing: Comparing,
) -> Vec<Role<'a>> {
    let mut names = names.split_whitespace();
    let mut roles: Vec<Role<'a>> = Vec::new();
    for alias in ["a", "b", "c", "d"] {
        let last = roles.last().map(|it| it.table.name);
        let wanted = match (names.next(), last) {
            (Some(named), _) => named,
            // A rarely chosen table is sharded unlike any other, so sometimes pick it again to join it to itself.
            (None, Some(last)) if !FAVOURED.contains(last) && dice.chance(35) => last,
            _ if dice.chance(70) => FAVOURED,
            _ => dice.pick(tables).name,
        };
        // MySQL does not allow a subquery to read the table that is being changed.
        let changed = roles.first().filter(|_| comparing == Comparing::Alike);
        let changed = changed.map(|it| it.table.name);
        let found: Vec<&Table> = wanted
            .split('/')
            .filter(|name| Some(*name) != changed)
            .filter_map(|name| tables.iter().find(|it| it.name == name))
            .collect();
        let table = if found.is_empty() {
            &tables[usize::from(Some(tables[0].name) == changed)]
        } else {
            *dice.pick(&found)
        };
        roles.push(Role {
            alias,
            table,
            comparing,
        });
    }
    roles
}

impl Role<'_> {
    pub fn word(self, word: &str, dice: &mut Dice) -> String {
        let (table, first) = (self.table, &self.table.columns[0]);
        let key = self.name(first);
        let primary = &table.columns[..table.primary_count];
        let mut column = |fits: fn(Kind) -> bool| self.column(fits, dice).map(|it| self.name(it));
        match word {
            "table" => table.name.to_owned(),
            "key" => key,
            "keys" => self.names(&table.columns[..table.key_count.max(1)], ""),
            "primary" => self.names(primary, ""),
            "backwards" => self.names(primary, " DESC"),
            "any" => column(is_sortable).unwrap_or(key),
            "number" => column(is_exact).unwrap_or_else(|| format!("LENGTH({key})")),
            "text" => column(is_text).unwrap_or_else(|| format!("HEX({key})")),
            "moment" => column(is_date)
                .unwrap_or_else(|| format!("(DATE'2023-12-30' + INTERVAL LENGTH({key}) DAY)")),
            "value" => first.value(dice).to_owned(),
            "filter" => self.filter(dice),
            "field" => self.name(dice.pick(&table.columns[table.primary_count..])),
            "set" => {
                let changed = dice.pick(&table.columns[table.primary_count..]);
                format!("{} = {}", self.name(changed), changed.value(dice))
            }
            _ => panic!("a form has the unknown word {word}"),
        }
    }

    pub fn word_with(self, word: &str, other: Role<'_>, dice: &mut Dice) -> String {
        match word {
            "tie" => self.tie(other, dice),
            "row" => self.row(other, true, dice),
            "keyed" => self.row(other, false, dice),
            _ => panic!("a form has the unknown word {word}"),
        }
    }

    fn name(self, column: &Column) -> String {
        format!("{}.{}", self.alias, column.name)
    }

    fn names(self, columns: &[Column], suffix: &str) -> String {
        let names: Vec<String> = columns.iter().map(|it| self.name(it) + suffix).collect();
        names.join(", ")
    }

    fn column(&self, fits: fn(Kind) -> bool, dice: &mut Dice) -> Option<&Column> {
        let columns = self.table.columns.iter();
        let fitting: Vec<&Column> = columns.filter(|it| fits(it.kind)).collect();
        one_of(&fitting, dice)
    }

    fn filter(self, dice: &mut Dice) -> String {
        let column = self.column(is_sortable, dice);
        let column = column.unwrap_or(&self.table.columns[0]);
        let mut text = dice.word(&FILTERS).replace('@', &self.name(column));
        while text.contains('?') {
            let value = match self.comparing {
                Comparing::Anything => column.kind.literal(dice),
                _ => column.value(dice).to_owned(),
            };
            text = text.replacen('?', &value, 1);
        }
        text
    }

    /// A join condition on the sharding keys, sometimes only their first columns, or on other columns if types differ.
    fn tie(self, other: Role<'_>, dice: &mut Dice) -> String {
        let (ones, others) = (&self.table.columns, &other.table.columns);
        if !self.meets(ones[0].kind, others[0].kind) {
            let (one, two) = self.pair(other, dice);
            return format!("{one} = {two}");
        }
        let count = if dice.chance(75) {
            self.table.key_count.min(other.table.key_count).max(1)
        } else {
            1
        };
        let pairs = ones.iter().zip(others).take(count);
        let equal: Vec<String> = pairs
            .map(|(one, two)| format!("{} = {}", self.name(one), other.name(two)))
            .collect();
        equal.join(" AND ")
    }

    /// Chooses a value from each table, such that some rows are likely to match.
    pub fn pair(self, other: Role<'_>, dice: &mut Dice) -> (String, String) {
        let mut pairs: Vec<(&Column, &Column)> = Vec::new();
        for one in &self.table.columns {
            let others = other.table.columns.iter();
            let fitting = others.filter(|it| self.meets(one.kind, it.kind));
            pairs.extend(fitting.map(|it| (one, it)));
        }
        let (own_key, other_key) = (self.table.columns[0].name, other.table.columns[0].name);
        let wish = dice.below(10);
        let mut wanted = pairs.clone();
        wanted.retain(|(one, two)| match wish {
            0..2 => one.name == own_key && two.name == other_key,
            2..4 => one.name == own_key || two.name == other_key,
            4..8 => one.kind.class() != Class::Number,
            _ => true,
        });
        match one_of(&wanted, dice).or_else(|| one_of(&pairs, dice)) {
            Some((one, two)) => (self.name(one), other.name(two)),
            None => (self.word("number", dice), other.word("number", dice)),
        }
    }

    fn meets(self, one: Kind, two: Kind) -> bool {
        let both = |fits: fn(Kind) -> bool| fits(one) && fits(two);
        if !both(is_sortable) || clashes(one, two) || clashes(two, one) {
            return false;
        }
        let is_alike = one == two || both(is_exact);
        let is_related = both(is_date)
            || both(|it| it.class() == Class::Text)
            || both(|it| is_exact(it) || matches!(it, Kind::Double | Kind::Float));
        match self.comparing {
            Comparing::Alike => is_alike,
            Comparing::Related => is_alike || is_related,
            Comparing::Anything => is_alike || is_related || both(|it| it.class() != Class::Moment),
        }
    }

    /// An INSERT's value for each column, from a compatible column of `source` if it has one. Unless `is_whole`, only
    /// the primary key comes from `source`, so it does not matter which of two rows with the same key is inserted.
    fn row(self, source: Role<'_>, is_whole: bool, dice: &mut Dice) -> String {
        let mut values = Vec::new();
        for (place, column) in self.table.columns.iter().enumerate() {
            let is_primary = place < self.table.primary_count;
            let is_taken = is_whole || (is_primary && column.kind != Kind::Text);
            let fits = |it: &&Column| {
                let is_wide = |kind: Kind| matches!(kind, Kind::Integer | Kind::Unsigned);
                let is_alike = it.kind == column.kind || (is_wide(it.kind) && is_wide(column.kind));
                is_taken && is_alike && (column.is_nullable || !it.is_nullable)
            };
            let mut fitting: Vec<&Column> = source.table.columns.iter().filter(fits).collect();
            if place == 0 && dice.chance(70) {
                // Prefer the source table's key column, if its type is compatible.
                fitting.truncate(1);
            }
            values.push(match one_of(&fitting, dice) {
                Some(taken) => source.name(taken),
                None if column.is_nullable && column.name == "label" => "NULL".to_owned(),
                None => column.value(dice).to_owned(),
            });
        }
        values.join(", ")
    }
}

fn one_of<T: Copy>(from: &[T], dice: &mut Dice) -> Option<T> {
    (!from.is_empty()).then(|| *dice.pick(from))
}

fn is_sortable(kind: Kind) -> bool {
    kind.class() != Class::Json
}

/// Whether the type is an exact number, whose sum does not depend on the order of addition.
fn is_exact(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::Integer | Kind::Unsigned | Kind::Small | Kind::Medium | Kind::Decimal | Kind::Boolean
    )
}

fn is_text(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::Text | Kind::Padded | Kind::Exact | Kind::Char | Kind::Long | Kind::Wide
    )
}

fn is_date(kind: Kind) -> bool {
    matches!(kind, Kind::Date | Kind::DateTime | Kind::Timestamp)
}

/// Whether MySQL cannot compare the two types: they have no common collation, or not every value can be converted.
fn clashes(one: Kind, two: Kind) -> bool {
    let is_usual = matches!(two, Kind::Text | Kind::Long | Kind::Enum | Kind::Set);
    match one {
        Kind::Padded => is_usual,
        Kind::Cyrillic => !matches!(two, Kind::Cyrillic | Kind::Bytes | Kind::Blob),
        _ => false,
    }
}
