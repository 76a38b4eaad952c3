//! Reads the fields of a keyspace, its vindexes and its tables.

use super::super::document::{
    AutoIncrement, Column, ColumnVindex, ForeignKeyMode, Keyspace, MultiTenantSpec, Routine, Table,
    VindexDefinition,
};
use super::super::finding::{Item, Severity};
use super::super::json::Node;
use super::VschemaReader;

impl VschemaReader {
    pub fn keyspace(&mut self, node: Node<'_>) -> Keyspace {
        let mut keyspace = Keyspace::default();
        self.at(Item::Whole, node.line());
        for (name, node) in self.fields(node, "a keyspace") {
            match name.as_str() {
                "sharded" => keyspace.sharded = self.flag(node, &name),
                "require_explicit_routing" => {
                    keyspace.require_explicit_routing = self.flag(node, &name);
                }
                "foreign_key_mode" => keyspace.foreign_key_mode = self.foreign_key_mode(node),
                "multi_tenant_spec" => {
                    keyspace.multi_tenant_spec = Some(self.multi_tenant_spec(node));
                }
                "vindexes" => {
                    for (name, node) in self.entries(node, &name) {
                        self.at(Item::Vindex(name.clone()), node.line());
                        let vindex = self.vindex(node, &name);
                        keyspace.vindexes.insert(name, vindex);
                    }
                }
                "routines" => {
                    for (name, node) in self.entries(node, &name) {
                        let routine = self.routine(node, &name);
                        keyspace.routines.insert(name, routine);
                    }
                }
                "tables" => {
                    for (name, node) in self.entries(node, &name) {
                        let table = self.table(node, &name);
                        keyspace.tables.insert(name, table);
                    }
                }
                _ => self.unknown(node, &name),
            }
        }
        keyspace
    }

    fn routine(&mut self, node: Node<'_>, routine_name: &str) -> Routine {
        let mut routine = Routine::default();
        for (name, node) in self.fields(node, routine_name) {
            match name.as_str() {
                "table" => routine.table = self.text(node, &name),
                "argument" => routine.argument = self.number(node, &name).try_into().unwrap_or(0),
                "disabled" => routine.disabled = self.flag(node, &name),
                _ => self.unknown(node, &name),
            }
        }
        routine
    }

    fn foreign_key_mode(&mut self, node: Node<'_>) -> ForeignKeyMode {
        match node.get::<String>().unwrap_or_default().as_str() {
            "unspecified" => ForeignKeyMode::Unspecified,
            "disallow" => ForeignKeyMode::Disallow,
            "unmanaged" => ForeignKeyMode::Unmanaged,
            "managed" => ForeignKeyMode::Managed,
            _ => {
                let expected = "`unmanaged`, `disallow` or `managed`";
                self.wrong(node, "foreign_key_mode", expected);
                ForeignKeyMode::Unspecified
            }
        }
    }

    fn multi_tenant_spec(&mut self, node: Node<'_>) -> MultiTenantSpec {
        let mut spec = MultiTenantSpec::default();
        for (name, node) in self.fields(node, "multi_tenant_spec") {
            match name.as_str() {
                "tenant_id_column_name" => spec.tenant_id_column_name = self.text(node, &name),
                "tenant_id_column_type" => spec.tenant_id_column_type = self.text(node, &name),
                _ => self.unknown(node, &name),
            }
        }
        spec
    }

    fn vindex(&mut self, node: Node<'_>, name: &str) -> VindexDefinition {
        let mut vindex = VindexDefinition::default();
        for (name, node) in self.fields(node, name) {
            match name.as_str() {
                "type" => vindex.type_name = self.text(node, &name),
                "owner" => vindex.owner = self.text(node, &name),
                "params" => {
                    for (name, node) in self.entries(node, &name) {
                        let value = self.text(node, &name);
                        vindex.params.insert(name, value);
                    }
                }
                _ => self.unknown(node, &name),
            }
        }
        vindex
    }

    fn table(&mut self, node: Node<'_>, table_name: &str) -> Table {
        let mut table = Table::default();
        let own = || Item::Table(table_name.to_owned());
        self.at(own(), node.line());
        for (name, node) in self.fields(node, table_name) {
            match name.as_str() {
                "type" => table.type_name = self.text(node, &name),
                "pinned" => table.pinned = self.text(node, &name),
                "source" => table.source = self.text(node, &name),
                "column_list_authoritative" => {
                    table.column_list_authoritative = self.flag(node, &name);
                }
                "auto_increment" => table.auto_increment = Some(self.auto_increment(node)),
                "column_vindexes" => {
                    for (index, node) in self.elements(node, &name).into_iter().enumerate() {
                        self.at(
                            Item::ColumnVindex(table_name.to_owned(), index),
                            node.line(),
                        );
                        let vindex = self.column_vindex(node, table_name);
                        table.column_vindexes.push(vindex);
                    }
                }
                "unenforced_keys" => {
                    for node in self.elements(node, &name) {
                        table.unenforced_keys.push(self.text(node, &name));
                    }
                }
                "columns" => {
                    for (index, node) in self.elements(node, &name).into_iter().enumerate() {
                        self.at(Item::Column(table_name.to_owned(), index), node.line());
                        table.columns.push(self.column(node));
                    }
                }
                _ => self.unknown(node, &name),
            }
        }
        table
    }

    fn auto_increment(&mut self, node: Node<'_>) -> AutoIncrement {
        let mut auto_increment = AutoIncrement::default();
        for (name, node) in self.fields(node, "auto_increment") {
            match name.as_str() {
                "column" => auto_increment.column = self.text(node, &name),
                "sequence" => auto_increment.sequence = self.text(node, &name),
                _ => self.unknown(node, &name),
            }
        }
        auto_increment
    }

    fn column_vindex(&mut self, node: Node<'_>, table: &str) -> ColumnVindex {
        let mut vindex = ColumnVindex::default();
        let mut column = String::new();
        for (name, node) in self.fields(node, "column_vindexes") {
            match name.as_str() {
                "name" => vindex.name = self.text(node, &name),
                "column" => column = self.text(node, &name),
                "columns" => vindex.columns = self.texts(node, &name),
                _ => self.unknown(node, &name),
            }
        }
        if !column.is_empty() && !vindex.columns.is_empty() {
            let name = &vindex.name;
            let message = format!(
                "can't use column and columns at the same time in vindex ({name}) and table ({table})"
            );
            self.add(Severity::Error, node.line(), message);
        } else if !column.is_empty() {
            vindex.columns.push(column);
        }
        vindex
    }

    fn column(&mut self, node: Node<'_>) -> Column {
        let mut column = Column::default();
        for (name, node) in self.fields(node, "columns") {
            match name.as_str() {
                "name" => column.name = self.text(node, &name),
                "type" => column.type_name = self.text(node, &name),
                "invisible" => column.invisible = self.flag(node, &name),
                "default" => column.default = self.text(node, &name),
                "collation_name" => column.collation_name = self.text(node, &name),
                "size" => column.size = self.number(node, &name),
                "scale" => column.scale = self.number(node, &name),
                "nullable" => column.nullable = self.flag(node, &name),
                "values" => column.values = self.texts(node, &name),
                _ => self.unknown(node, &name),
            }
        }
        column
    }
}
