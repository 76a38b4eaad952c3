//! Generates statements that change rows.

mod forms;

use super::expression::{Field, Writer};
use super::tables::Table;

impl Writer<'_> {
    /// Generates a write, and returns it with the table that it changes.
    pub fn change(&mut self) -> (String, &'static str) {
        self.aliases = 0;
        if self.dice.chance(25) {
            return self.change_from(forms::CHANGES);
        }
        let table = self.dice.pick(self.tables).clone();
        let sql = match self.dice.below(100) {
            0..42 => self.insert(&table),
            42..48 => self.copy(&table),
            48..54 => self.joined(&table),
            54..60 => self.moved(&table),
            60..86 => self.update(&table),
            _ => self.delete(&table),
        };
        (sql, table.name)
    }

    fn insert(&mut self, table: &Table) -> String {
        let verb = self
            .dice
            .word(&["INSERT", "INSERT", "INSERT", "INSERT IGNORE", "REPLACE"]);
        let mut columns = table.columns.clone();
        if self.dice.chance(40) {
            // Insert into a random subset of the table's columns, in a different order.
            columns = columns
                .into_iter()
                .enumerate()
                .filter(|(index, it)| {
                    *index < table.primary_count || !it.is_nullable || self.dice.chance(60)
                })
                .map(|(_, it)| it)
                .collect();
            let at = self.dice.below(columns.len());
            columns.rotate_left(at);
        }
        let names: Vec<&str> = columns.iter().map(|it| it.name).collect();
        let mut values = || -> Vec<String> {
            let values = columns.iter().map(|it| match self.dice.below(20) {
                0 => it.kind.literal(&mut self.dice),
                1 => "DEFAULT".to_owned(),
                2 if it.is_nullable => "NULL".to_owned(),
                _ => it.value(&mut self.dice).to_owned(),
            });
            values.collect()
        };
        let name = table.name;
        let mut sql = match values().len() % 5 {
            0 => {
                let pairs = names.iter().zip(values());
                let pairs: Vec<String> = pairs
                    .map(|(name, value)| format!("{name} = {value}"))
                    .collect();
                format!("{verb} INTO {name} SET {}", pairs.join(", "))
            }
            _ => {
                let count = values().len() % 3 + 1;
                let rows: Vec<String> = (0..count)
                    .map(|_| format!("({})", values().join(", ")))
                    .collect();
                let list =
                    if names.len() == table.columns.len() && names[0] == table.columns[0].name {
                        String::new()
                    } else {
                        format!(" ({})", names.join(", "))
                    };
                format!("{verb} INTO {name}{list} VALUES {}", rows.join(", "))
            }
        };
        let others = &table.columns[table.primary_count..];
        if let Some(other) = others.first()
            && verb != "REPLACE"
            && self.dice.chance(30)
        {
            let name = other.name;
            sql += &if self.dice.chance(50) {
                format!(" ON DUPLICATE KEY UPDATE {name} = VALUES({name})")
            } else {
                format!(
                    " ON DUPLICATE KEY UPDATE {name} = {}",
                    self.dice.word(other.kind.values())
                )
            };
        }
        sql
    }

    fn filter(&mut self, fields: &[Field]) -> String {
        let mut conditions: Vec<String> = Vec::new();
        if self.dice.chance(60) {
            conditions.extend(self.key_condition(fields));
        }
        if conditions.is_empty() || self.dice.chance(30) {
            conditions.push(self.condition(fields, 1));
        }
        conditions.join(" AND ")
    }

    /// Sometimes returns an ORDER BY without ties, followed by a LIMIT.
    fn first_rows(&mut self, table: &Table) -> String {
        let keys: Vec<&str> = table.columns[..table.primary_count]
            .iter()
            .map(|it| it.name)
            .collect();
        if self.dice.chance(15) {
            format!(
                " ORDER BY {} DESC LIMIT {}",
                keys.join(", "),
                self.dice.below(4)
            )
        } else {
            String::new()
        }
    }

    /// Generates an UPDATE of the key, which may move rows to another shard.
    fn moved(&mut self, table: &Table) -> String {
        let key = &table.columns[0];
        let (new, old) = (key.value(&mut self.dice), key.value(&mut self.dice));
        format!(
            "UPDATE {} SET {1} = {new} WHERE {1} = {old}",
            table.name, key.name
        )
    }

    /// Generates an INSERT ... SELECT that copies rows under another key.
    fn copy(&mut self, table: &Table) -> String {
        let key = &table.columns[0];
        let (new, old) = (key.value(&mut self.dice), key.value(&mut self.dice));
        let others: Vec<&str> = table.columns[1..].iter().map(|it| it.name).collect();
        format!(
            "INSERT INTO {0} SELECT {new}, {1} FROM {0} WHERE {2} = {old}",
            table.name,
            others.join(", "),
            key.name
        )
    }

    /// Generates a write whose rows are selected by a join with another table.
    fn joined(&mut self, table: &Table) -> String {
        let other = self.dice.pick(self.tables).clone();
        let (own, others) = (self.fields_of(table, "c"), self.fields_of(&other, "o"));
        let from = format!(
            "{} c JOIN {} o ON {}",
            table.name,
            other.name,
            self.on(&own, &others)
        );
        let filter = self.filter(&others);
        let changed = self.dice.pick(&table.columns[table.primary_count..]);
        if self.dice.chance(30) {
            format!("DELETE c FROM {from} WHERE {filter}")
        } else {
            format!(
                "UPDATE {from} SET c.{} = {} WHERE {filter}",
                changed.name,
                changed.value(&mut self.dice)
            )
        }
    }

    fn update(&mut self, table: &Table) -> String {
        let fields = self.fields_of(table, "");
        let others = &table.columns[table.primary_count..];
        let changed = self.dice.pick(others).clone();
        let value = match self.dice.below(12) {
            0..3 => self.value(&fields, changed.kind.class(), 1),
            3 => format!("DEFAULT({})", self.dice.pick(others).name),
            _ => self.dice.word(changed.kind.values()).to_owned(),
        };
        let filter = self.filter(&fields) + &self.first_rows(table);
        let ignore = self.dice.word(&["", "", "", "", "IGNORE "]);
        let (name, column) = (table.name, changed.name);
        format!("UPDATE {ignore}{name} SET {column} = {value} WHERE {filter}")
    }

    fn delete(&mut self, table: &Table) -> String {
        let fields = self.fields_of(table, "");
        let key = self.key_condition(&fields).unwrap_or_default();
        let condition = self.condition(&fields, 0) + &self.first_rows(table);
        if key.is_empty() {
            format!("DELETE FROM {} WHERE {condition}", table.name)
        } else {
            format!("DELETE FROM {} WHERE {key} AND {condition}", table.name)
        }
    }
}
