//! Reads what a Rust file declares outside its tests: modules, types, `impl` blocks, and the paths that it names.

use proc_macro2::{TokenStream, TokenTree};
use syn::{
    Attribute, Ident, Item, UseTree,
    visit::{self, Visit},
};

pub struct Import {
    /// The imported path, from the crate's root. A path into another crate is treated as relative to the importing
    /// module, so the import rules ignore it.
    pub path: Vec<String>,
    pub line: usize,
    /// The name that a `use` declaration introduces; none for an inline path.
    pub name: Option<String>,
    pub is_reexport: bool,
}

#[derive(Default)]
pub struct Source {
    /// The modules in files of their own, as paths from the crate's root.
    pub submodules: Vec<Vec<String>>,
    pub imports: Vec<Import>,
    /// The names of its structs and enums.
    pub types: Vec<String>,
    /// The type of each `impl` block, and its number of functions.
    pub blocks: Vec<(String, usize)>,
}

struct Reader {
    /// The module around the current item.
    module: Vec<String>,
    source: Source,
}

/// Reads the file of `module`.
pub fn parse(text: &str, module: &[String]) -> syn::Result<Source> {
    let mut reader = Reader {
        module: module.to_vec(),
        source: Source::default(),
    };
    reader.visit_file(&syn::parse_file(text)?);
    Ok(reader.source)
}

fn is_for_tests(attributes: &[Attribute]) -> bool {
    let mut conditions = attributes.iter().filter(|it| it.path().is_ident("cfg"));
    conditions.any(|it| it.parse_args::<Ident>().is_ok_and(|it| it == "test"))
}

impl Reader {
    fn import(&mut self, segments: &[&Ident], line: usize) -> &mut Import {
        let mut path = self.module.clone();
        for segment in segments.iter().map(ToString::to_string) {
            match &segment[..] {
                "crate" => path.clear(),
                "super" => drop(path.pop()),
                "self" => {}
                _ => path.push(segment),
            }
        }
        self.source.imports.push_mut(Import {
            path,
            line,
            name: None,
            is_reexport: false,
        })
    }

    fn inline(&mut self, segments: &[&Ident]) {
        if let [first, _, ..] = segments {
            self.import(segments, first.span().start().line);
        }
    }

    fn branch(&mut self, before: &[&Ident], tree: &UseTree, is_reexport: bool) {
        let (last, alias, span) = match tree {
            UseTree::Path(it) => {
                return self.branch(&[before, &[&it.ident]].concat(), &it.tree, is_reexport);
            }
            UseTree::Group(it) => {
                return it
                    .items
                    .iter()
                    .for_each(|it| self.branch(before, it, is_reexport));
            }
            UseTree::Name(it) => (Some(&it.ident), None, it.ident.span()),
            UseTree::Rename(it) => (
                Some(&it.ident),
                Some(it.rename.to_string()),
                it.ident.span(),
            ),
            UseTree::Glob(it) => (None, Some("*".to_owned()), it.star_token.span),
        };
        let import = self.import(&[before, last.as_slice()].concat(), span.start().line);
        import.name = alias.or_else(|| import.path.last().cloned());
        import.is_reexport = is_reexport;
    }

    /// The input of a macro need not be Rust, so any words that `::` joins count as a path.
    fn tokens(&mut self, stream: TokenStream) {
        let (tokens, mut path, mut colons) = (Vec::from_iter(stream), Vec::new(), 0);
        for token in &tokens {
            if matches!(token, TokenTree::Punct(it) if it.as_char() == ':') {
                colons += 1;
                continue;
            }
            if std::mem::take(&mut colons) != 2 || !matches!(token, TokenTree::Ident(_)) {
                self.inline(&std::mem::take(&mut path));
            }
            match token {
                TokenTree::Ident(word) => path.push(word),
                TokenTree::Group(group) => self.tokens(group.stream()),
                _ => {}
            }
        }
        self.inline(&path);
    }
}

impl Visit<'_> for Reader {
    fn visit_item(&mut self, item: &Item) {
        let attributes = match item {
            Item::Const(it) => &it.attrs[..],
            Item::Enum(it) => &it.attrs,
            Item::Fn(it) => &it.attrs,
            Item::Impl(it) => &it.attrs,
            Item::Mod(it) => &it.attrs,
            Item::Struct(it) => &it.attrs,
            Item::Use(it) => &it.attrs,
            _ => &[],
        };
        if is_for_tests(attributes) {
            return;
        }
        match item {
            Item::Use(it) => {
                return self.branch(&[], &it.tree, !matches!(it.vis, syn::Visibility::Inherited));
            }
            Item::Struct(it) => self.source.types.push(it.ident.to_string()),
            Item::Enum(it) => self.source.types.push(it.ident.to_string()),
            _ => {}
        }
        visit::visit_item(self, item);
    }

    fn visit_item_mod(&mut self, module: &syn::ItemMod) {
        self.module.push(module.ident.to_string());
        if module.content.is_none() {
            self.source.submodules.push(self.module.clone());
        }
        visit::visit_item_mod(self, module);
        self.module.pop();
    }

    fn visit_item_impl(&mut self, block: &syn::ItemImpl) {
        if let syn::Type::Path(of) = &*block.self_ty
            && let Some(name) = of.path.segments.last()
        {
            let is_counted = |it: &&syn::ImplItem| matches!(it, syn::ImplItem::Fn(it) if !is_for_tests(&it.attrs));
            let functions = block.items.iter().filter(is_counted).count();
            self.source.blocks.push((name.ident.to_string(), functions));
        }
        visit::visit_item_impl(self, block);
    }

    fn visit_impl_item_fn(&mut self, function: &syn::ImplItemFn) {
        if !is_for_tests(&function.attrs) {
            visit::visit_impl_item_fn(self, function);
        }
    }

    fn visit_field(&mut self, field: &syn::Field) {
        if !is_for_tests(&field.attrs) {
            visit::visit_field(self, field);
        }
    }

    fn visit_path(&mut self, path: &syn::Path) {
        self.inline(&Vec::from_iter(path.segments.iter().map(|it| &it.ident)));
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        self.visit_path(&call.path);
        self.tokens(call.tokens.clone());
    }

    /// `pub(in a::b)` imports nothing.
    fn visit_visibility(&mut self, _: &syn::Visibility) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The imports of a text in the module `a::b`, each as `line path`.
    fn imports(text: &str) -> Vec<String> {
        let source = parse(text, &["a".to_owned(), "b".to_owned()]).unwrap();
        let show = |import: &Import| format!("{} {}", import.line, import.path.join("::"));
        source.imports.iter().map(show).collect()
    }

    #[test]
    fn relative_imports_are_resolved() {
        let text = "use crate::x::X;\nuse super::y;\nuse super::super::z::*;\nuse self::c::C;";
        assert_eq!(imports(text), ["1 x::X", "2 a::y", "3 z", "4 a::b::c::C"]);
    }

    #[test]
    fn each_branch_of_a_nested_use_tree_has_its_own_line_number() {
        let text = "use crate::{\n x::{self, X as Y},\n y::{\n z::Z,\n },\n};\nuse {super::w};";
        assert_eq!(imports(text), ["2 x", "2 x::X", "4 y::z::Z", "7 a::w"]);
    }

    #[test]
    fn qualified_paths_outside_use_statements_count_as_imports() {
        let text = "fn f(x: super::X) {\n m!($crate::y::g::<crate::z::Z>());\n}";
        assert_eq!(imports(text), ["1 a::X", "2 y::g", "2 z::Z"]);
    }

    #[test]
    fn super_is_relative_to_an_inline_module() {
        let text = "mod c { fn f() {} use super::X; } use super::Y;";
        assert_eq!(imports(text), ["1 a::b::X", "1 a::Y"]);
    }

    #[test]
    fn imports_in_test_only_code_are_ignored() {
        for text in [
            "#[cfg(test)] use crate::{x, z};",
            "#[cfg(test)] mod tests { fn f() {} use crate::x; }",
            "#[cfg(test)] #[inline] fn f<A, B>() -> [u8; 1] { crate::x::f() }",
            "struct S { #[cfg(test)] x: crate::x::X }",
        ] {
            assert_eq!(
                imports(&format!("{text}\nuse crate::y;")),
                ["2 y"],
                "{text}"
            );
        }
        let source = parse("#[cfg(test)] pub mod fixtures; mod real;", &[]).unwrap();
        assert_eq!(source.submodules, [["real"]]);
    }
}
