//! Parses the library's production code: its modules, what each one refers to, and its string literals. Test code is left out.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use proc_macro2::{TokenStream, TokenTree};
use syn::visit::{self, Visit};
use syn::{Attribute, Item, UseTree};

/// One source file.
#[derive(Default)]
pub struct Module {
    /// The module's full path, such as `crate::controller::plan`.
    pub name: String,
    /// The comment at the top of the file, as one line.
    pub comment: String,
    /// Every path of two or more segments that the file refers to. Paths that start with `super` or `self` are resolved
    /// to start with `crate`.
    pub references: BTreeSet<String>,
    pub strings: BTreeSet<String>,
    /// For each type that derives `Serialize`, the names of its fields and variants in JSON.
    pub json_types: Vec<BTreeSet<String>>,
    /// The submodules that this module declares, and that have files of their own.
    children: Vec<String>,
}

/// All modules of the library in this checkout.
pub fn modules(checkout: &Path) -> Vec<Module> {
    let mut modules = Vec::new();
    let mut pending = vec!["crate".to_owned()];
    while let Some(name) = pending.pop() {
        let file = file_of(checkout, &name);
        let text = fs::read_to_string(&file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        let module = Module::parse(&name, &text);
        pending.extend(module.children.iter().map(|child| format!("{name}::{child}")));
        modules.push(module);
    }
    modules
}

fn file_of(checkout: &Path, module: &str) -> PathBuf {
    let Some(inner) = module.strip_prefix("crate::") else { return checkout.join("src/lib.rs") };
    let stem = checkout.join("src").join(inner.replace("::", "/"));
    Some(stem.with_extension("rs")).filter(|file| file.exists()).unwrap_or_else(|| stem.join("mod.rs"))
}

/// Whether `path` is `prefix` or lies below it.
pub fn is_within(path: &str, prefix: &str) -> bool {
    path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
}

impl Module {
    pub fn parse(name: &str, text: &str) -> Self {
        let comment: Vec<_> = text.lines().map_while(|line| line.strip_prefix("//!")).map(str::trim).collect();
        let mut module = Self { name: name.to_owned(), comment: comment.join(" "), ..Self::default() };
        module.visit_file(&syn::parse_file(text).unwrap_or_else(|error| panic!("{name}: {error}")));
        module
    }

    /// Whether this module refers to the path `prefix` or to anything below it.
    pub fn uses(&self, prefix: &str) -> bool {
        self.references.iter().any(|path| is_within(path, prefix))
    }

    fn add_path(&mut self, segments: &[String]) {
        if segments.len() < 2 {
            return;
        }
        let is_relative = segments[0] == "super" || segments[0] == "self";
        let mut resolved: Vec<&str> = if is_relative { self.name.split("::").collect() } else { Vec::new() };
        for segment in segments {
            match segment.as_str() {
                "super" => drop(resolved.pop()),
                "self" => {}
                name => resolved.push(name),
            }
        }
        self.references.insert(resolved.join("::"));
    }

    fn add_use(&mut self, prefix: &[String], tree: &UseTree) {
        let extended = |name: &syn::Ident| [prefix, &[name.to_string()]].concat();
        match tree {
            UseTree::Path(path) => self.add_use(&extended(&path.ident), &path.tree),
            UseTree::Name(name) => self.add_path(&extended(&name.ident)),
            UseTree::Rename(rename) => self.add_path(&extended(&rename.ident)),
            UseTree::Glob(_) => self.add_path(&[prefix, &["*".to_owned()]].concat()),
            UseTree::Group(group) => group.items.iter().for_each(|tree| self.add_use(prefix, tree)),
        }
    }

    /// Collects the paths and string literals in raw tokens. This is needed for the arguments of macros and attributes,
    /// which syn does not parse.
    fn add_tokens(&mut self, tokens: TokenStream) {
        let (mut path, mut colons) = (Vec::new(), 0);
        for token in tokens {
            if matches!(&token, TokenTree::Punct(punct) if punct.as_char() == ':') {
                colons += 1;
                continue;
            }
            if std::mem::take(&mut colons) != 2 {
                self.add_path(&std::mem::take(&mut path));
            }
            match token {
                TokenTree::Ident(name) => path.push(name.to_string()),
                TokenTree::Group(group) => self.add_tokens(group.stream()),
                TokenTree::Literal(literal) => self.visit_lit(&syn::Lit::new(literal)),
                TokenTree::Punct(_) => {}
            }
        }
        self.add_path(&path);
    }
}

fn is_test_only(attributes: &[Attribute]) -> bool {
    let cfg = attributes.iter().filter(|attribute| attribute.path().is_ident("cfg"));
    cfg.filter_map(|attribute| attribute.parse_args::<syn::Ident>().ok()).any(|condition| condition == "test")
}

impl<'ast> Visit<'ast> for Module {
    fn visit_item(&mut self, item: &'ast Item) {
        match item {
            Item::Mod(module) if is_test_only(&module.attrs) => {}
            Item::Fn(function) if is_test_only(&function.attrs) => {}
            Item::Use(import) if is_test_only(&import.attrs) => {}
            Item::Mod(module) if module.content.is_none() => self.children.push(module.ident.to_string()),
            Item::Use(import) => self.add_use(&[], &import.tree),
            other => {
                self.json_types.extend(crate::json_names::of(other));
                visit::visit_item(self, other);
            }
        }
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        self.add_path(&path.segments.iter().map(|segment| segment.ident.to_string()).collect::<Vec<_>>());
        visit::visit_path(self, path);
    }

    /// Skips doc comments. The parser turns them into string literals, which must not count as strings of the program.
    fn visit_attribute(&mut self, attribute: &'ast Attribute) {
        if !attribute.path().is_ident("doc") {
            visit::visit_attribute(self, attribute);
        }
    }

    fn visit_lit_str(&mut self, literal: &'ast syn::LitStr) {
        self.strings.insert(literal.value());
    }

    fn visit_token_stream(&mut self, tokens: &'ast TokenStream) {
        self.add_tokens(tokens.clone());
    }

    /// Skips visibilities such as `pub(in crate::…)`, which name a module without using it.
    fn visit_vis_restricted(&mut self, _: &'ast syn::VisRestricted) {}
}
