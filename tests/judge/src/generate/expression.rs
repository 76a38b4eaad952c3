//! Generates expressions over the columns that are in scope.

use super::dice::Dice;
use super::tables::Table;
use super::values::{Class, Kind};

/// A column that is in scope, with the SQL text that refers to it there.
#[derive(Debug, Clone)]
pub struct Field {
    pub text: String,
    pub name: String,
    pub kind: Kind,
    /// Whether the column is part of the sharding key.
    pub is_key: bool,
}

pub struct Writer<'a> {
    pub dice: Dice,
    pub tables: &'a [Table],
    /// The counter that numbers table aliases, so that they are unique in the whole statement.
    pub aliases: usize,
}

const COMPARISONS: [&str; 10] = ["=", "=", "=", "=", "<", ">", "<=", ">=", "<>", "<=>"];

impl Writer<'_> {
    /// Generates an expression of the given class, which may or may not use the columns.
    pub fn value(&mut self, fields: &[Field], class: Class, depth: usize) -> String {
        let alike: Vec<&Field> = fields
            .iter()
            .filter(|it| it.kind.class() == class)
            .collect();
        if !alike.is_empty() && (depth == 0 || self.dice.chance(55)) {
            return self.dice.pick(&alike).text.clone();
        }
        if depth == 0 {
            let kind = match class {
                Class::Number => Kind::Small,
                Class::Text => Kind::Char,
                Class::Moment => Kind::Date,
                Class::Json => Kind::Json,
            };
            return match class {
                Class::Moment => format!("DATE{}", self.dice.word(kind.values())),
                _ => self.dice.word(kind.values()).to_owned(),
            };
        }
        match class {
            Class::Number => self.number(fields, depth - 1),
            Class::Text => self.text(fields, depth - 1),
            Class::Moment => self.moment(fields, depth - 1),
            Class::Json => "JSON_ARRAY(1, 'a')".to_owned(),
        }
    }

    fn number(&mut self, fields: &[Field], depth: usize) -> String {
        let one = self.value(fields, Class::Number, depth);
        match self.dice.below(13) {
            0 => format!("{one} % 3"),
            1 => format!("({one}) / 4"),
            2 => format!("ROUND({one}, 1)"),
            3 => format!("CAST({one} AS DECIMAL(30,2))"),
            4 => format!("ABS({one} % 5)"),
            5 => format!("COALESCE({one}, 0)"),
            6 => format!("SIGN({one})"),
            7 => format!("LENGTH({})", self.value(fields, Class::Text, depth)),
            8 => format!("YEAR({})", self.value(fields, Class::Moment, depth)),
            9 => {
                let (when, other) = (
                    self.condition(fields, depth),
                    self.value(fields, Class::Number, depth),
                );
                match when.len() % 3 {
                    0 => format!("IF({when}, {one}, {other})"),
                    _ => format!("CASE WHEN {when} THEN {one} ELSE {other} END"),
                }
            }
            10 => format!(
                "({one} % 7) * ({} % 7)",
                self.value(fields, Class::Number, depth)
            ),
            11 => format!(
                "({one} % 9) - ({} % 9)",
                self.value(fields, Class::Number, depth)
            ),
            _ if depth > 0 && self.dice.chance(50) => self.scalar(fields, Class::Number),
            _ => format!("-({one} % 11)"),
        }
    }

    fn text(&mut self, fields: &[Field], depth: usize) -> String {
        let one = self.value(fields, Class::Text, depth);
        match self.dice.below(11) {
            0 => format!("CONCAT({one}, '-')"),
            1 => format!("LOWER({one})"),
            2 => format!("UPPER({one})"),
            3 => format!("LEFT({one}, 2)"),
            4 => format!("HEX({one})"),
            5 => format!("COALESCE({one}, 'none')"),
            6 => format!("CAST({} AS CHAR)", self.value(fields, Class::Number, depth)),
            7 => format!("REPLACE({one}, 'a', 'b')"),
            8 => {
                let when = self.condition(fields, depth);
                format!("IF({when}, {one}, 'else')")
            }
            9 if depth > 0 => self.scalar(fields, Class::Text),
            _ => format!("TRIM({one})"),
        }
    }

    fn moment(&mut self, fields: &[Field], depth: usize) -> String {
        let one = self.value(fields, Class::Moment, depth);
        match self.dice.below(4) {
            0 => format!("CAST({one} AS DATE)"),
            1 => format!("({one} + INTERVAL 1 DAY)"),
            2 => format!("CAST({one} AS DATETIME(2))"),
            _ => format!("COALESCE({one}, DATE'2000-01-01')"),
        }
    }

    pub fn condition(&mut self, fields: &[Field], depth: usize) -> String {
        if depth > 0 && self.dice.chance(25) {
            let (one, two) = (
                self.condition(fields, depth - 1),
                self.condition(fields, depth - 1),
            );
            return match self.dice.below(5) {
                0 | 1 => format!("({one} OR {two})"),
                2 => format!("NOT ({one})"),
                3 => format!("({one}) IS NOT TRUE"),
                _ => format!("({one} AND {two})"),
            };
        }
        if depth > 0 && self.dice.chance(12) {
            return self.about_query(fields);
        }
        if fields.is_empty() {
            return "1 = 1".to_owned();
        }
        let field = self.dice.pick(fields).clone();
        let column = &field.text;
        let literal = field.kind.literal(&mut self.dice);
        match self.dice.below(12) {
            0 => format!("{column} IS NULL"),
            1 => format!("{column} IS NOT NULL"),
            2 => {
                let other = field.kind.literal(&mut self.dice);
                format!("{column} BETWEEN {literal} AND {other}")
            }
            3 | 4 => {
                let list = self.list(field.kind);
                let not = if self.dice.chance(25) { "NOT " } else { "" };
                format!("{column} {not}IN ({list})")
            }
            5 if field.kind.class() == Class::Text => format!("{column} LIKE 'a%'"),
            6 => {
                let class = field.kind.class();
                let comparison = self.dice.word(&COMPARISONS);
                let (one, two) = (
                    self.value(fields, class, depth),
                    self.value(fields, class, depth),
                );
                format!("{one} {comparison} {two}")
            }
            7 => {
                let other = self.dice.pick(fields).text.clone();
                let comparison = self.dice.word(&COMPARISONS);
                format!("{column} {comparison} {other}")
            }
            8 => format!("{literal} = {column}"),
            _ => format!("{column} {} {literal}", self.dice.word(&COMPARISONS)),
        }
    }

    pub fn list(&mut self, kind: Kind) -> String {
        let count = self.dice.between(1, 4);
        let values: Vec<String> = (0..count).map(|_| kind.literal(&mut self.dice)).collect();
        values.join(", ")
    }

    /// Generates the most common kind of condition: one that selects one or a few rows by the sharding key.
    pub fn key_condition(&mut self, fields: &[Field]) -> Option<String> {
        let keys: Vec<Field> = fields.iter().filter(|it| it.is_key).cloned().collect();
        if keys.is_empty() {
            return None;
        }
        let key = self.dice.pick(&keys).clone();
        let other = self.dice.pick(fields);
        let (name, second) = (&key.text, &other.text);
        let [one, two, three] =
            [key.kind, key.kind, other.kind].map(|it| it.literal(&mut self.dice));
        Some(match self.dice.below(20) {
            0 => format!("({name} = {one} OR {name} = {two} AND {second} = {three})"),
            1 => format!("({name}, {second}) IN (({one}, {three}), ({two}, {three}))"),
            2..8 => format!("{} IN ({})", key.text, self.list(key.kind)),
            _ => format!("{name} = {one}"),
        })
    }
}
