//! Reads the modules that a Rust file declares and the paths that it names, in `use` declarations
//! and inline. It works on tokens, so it also sees the paths inside macros.

use super::tokens::{Token, is_word, production_tokens};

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
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PathKind {
    Inline,
    Use,
    Reexport,
}

struct Parser<'a> {
    tokens: Vec<Token<'a>>,
    at: usize,
    /// The module around the current token.
    module: Vec<String>,
    source: Source,
}

/// Reads the file of `module`.
pub fn parse(text: &str, module: &[String]) -> Source {
    let mut parser = Parser {
        tokens: production_tokens(text),
        at: 0,
        module: module.to_vec(),
        source: Source::default(),
    };
    parser.file();
    parser.source
}

impl<'a> Parser<'a> {
    fn peek(&self, ahead: usize) -> &'a str {
        let token = self.tokens.get(self.at + ahead);
        token.map_or("", |token| token.text)
    }

    fn file(&mut self) {
        // For each open brace, whether it belongs to an inline module.
        let mut braces = Vec::new();
        while self.at < self.tokens.len() {
            match (self.peek(0), self.peek(1), self.peek(2)) {
                ("mod", name, ";") => {
                    let path = self.resolve(&[name]);
                    self.source.submodules.push(path);
                    self.at += 3;
                }
                ("mod", name, "{") => {
                    self.module.push(name.to_owned());
                    braces.push(true);
                    self.at += 3;
                }
                ("use", _, _) => {
                    let is_public =
                        self.at > 0 && matches!(self.tokens[self.at - 1].text, "pub" | ")");
                    self.at += 1;
                    let kind = if is_public {
                        PathKind::Reexport
                    } else {
                        PathKind::Use
                    };
                    self.tree(Vec::new(), kind);
                }
                (first, "::", _) if is_word(first) => self.tree(Vec::new(), PathKind::Inline),
                (text, _, _) => {
                    if text == "{" {
                        braces.push(false);
                    } else if text == "}" && braces.pop() == Some(true) {
                        self.module.pop();
                    }
                    self.at += 1;
                }
            }
        }
    }

    /// Reads a path, or a `use` tree with all its branches, that continues `segments`.
    fn tree(&mut self, mut segments: Vec<&'a str>, kind: PathKind) {
        let line = self.tokens.get(self.at).map_or(0, |token| token.line);
        loop {
            let text = self.peek(0);
            if text == "{" {
                self.branches(&segments, kind);
                return;
            }
            if text == "*" || is_word(text) {
                segments.push(text);
                self.at += 1;
            }
            if self.peek(0) != "::" {
                break;
            }
            self.at += 1;
        }
        let path = self.resolve(&segments);
        let name = match (kind, self.peek(0)) {
            (PathKind::Inline, _) => None,
            (_, "as") => {
                let alias = self.peek(1);
                self.at += 2;
                Some(alias.to_owned())
            }
            _ => path.last().cloned(),
        };
        self.source.imports.push(Import {
            path,
            line,
            name,
            is_reexport: kind == PathKind::Reexport,
        });
    }

    fn branches(&mut self, segments: &[&'a str], kind: PathKind) {
        self.at += 1;
        while !matches!(self.peek(0), "}" | "") {
            self.tree(segments.to_vec(), kind);
            if self.peek(0) != "}" {
                self.at += 1;
            }
        }
        self.at += 1;
    }

    fn resolve(&self, segments: &[&str]) -> Vec<String> {
        let mut path = self.module.clone();
        for &segment in segments {
            match segment {
                "crate" => path.clear(),
                "super" => path.truncate(path.len().saturating_sub(1)),
                "self" => {}
                name => path.push(name.to_owned()),
            }
        }
        path
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The imports of a text in the module `a::b`, each as `line path`.
    fn imports(text: &str) -> Vec<String> {
        let source = parse(text, &["a".to_owned(), "b".to_owned()]);
        let show = |import: &Import| format!("{} {}", import.line, import.path.join("::"));
        source.imports.iter().map(show).collect()
    }

    #[test]
    fn relative_imports_are_resolved() {
        let text = "use crate::x::X;\nuse super::y;\nuse super::super::z::*;\nuse self::c::C;";
        assert_eq!(
            imports(text),
            ["1 x::X", "2 a::y", "3 z::*", "4 a::b::c::C"]
        );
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
    fn paths_in_comments_and_literals_do_not_count_as_imports() {
        for text in [
            "/// crate::x",
            "/* /* nested */ crate::x */",
            r#"f("é \" crate::x", b"crate::x");"#,
            r##"f(r#"" crate::x"#, br"\", "crate::x");"##,
            r#"f('"', '\'', 'é', "crate::x");"#,
            "fn f<'a>(x: &'a str) {}",
        ] {
            assert_eq!(
                imports(&format!("{text}\nuse crate::y;")),
                ["2 y"],
                "{text}"
            );
        }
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
        let source = parse("#[cfg(test)] pub mod fixtures; mod real;", &[]);
        assert_eq!(source.submodules, [["real"]]);
    }
}
