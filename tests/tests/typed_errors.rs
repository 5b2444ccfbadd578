//! Errors are typed: `String` is an error type only in released signatures and in tests.

use proc_macro2::{TokenStream, TokenTree};
use std::collections::BTreeSet;
use std::path::Path;
use syn::parse::{ParseStream, Parser};
use syn::punctuated::Punctuated;
use syn::visit::{self, Visit};
use syn::{Attribute, GenericArgument, Ident, ImplItemType, Item, Meta, PathArguments, PathSegment, Type};

/// The released items that have such a signature, as `FILE ITEM`. Nothing may be added.
const RELEASED: &str = include_str!("typed_errors.txt");

#[test]
fn only_released_signatures_use_strings_as_errors() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut found = BTreeSet::new();
    for directory in ["node", "client", "sim", "ops/bench"] {
        search(root, &root.join(directory), &mut found);
    }
    let released: BTreeSet<String> = RELEASED.lines().map(str::to_owned).collect();
    let new: Vec<_> = found.difference(&released).collect();
    assert!(new.is_empty(), "give these an error type instead of String: {new:#?}");
    let gone: Vec<_> = released.difference(&found).collect();
    assert!(gone.is_empty(), "these released signatures have moved or changed: {gone:#?}");
}

#[test]
fn a_string_error_is_found_however_it_is_written() {
    for (source, expected) in [
        ("fn f() -> Result<(), String> {}", &["f"][..]),
        ("fn f() -> std::result::Result<\nMap<u8, u8>,\nString,\n> {}", &["f"]),
        ("fn f() -> Result<Box<dyn Fn() -> u8>, String> {}", &["f"]),
        ("fn f() { let x: Vec<Result<u8, String>>; } fn g() {}", &["f"]),
        ("fn f() { x.collect::<Result<Vec<_>, String>>(); }", &["f"]),
        ("struct S { reply: Result<u8, String> }", &["S"]),
        ("type Outcome<T> = Result<T, String>;", &["Outcome"]),
        ("impl FromStr for S { type Err = String; }", &["Err"]),
        ("fn f() -> Result<Map<u8, String>, Error> {}", &[]),
        ("fn f() -> Result<(), std::string::String> {}", &["f"]),
        ("fn f() { fn g() {} Result::<(), String>::Ok(()); }", &["f"]),
        ("trait T { fn f() -> Result<(), String>; }", &["f"]),
        ("fn f() { select! { x = g::<Result<u8, String>>() => {} } }", &["f"]),
        ("macro_rules! m { ($t:ty) => { fn f() -> Result<$t, String> {} } }", &[""]),
        ("m! { impl FromStr for S { type Err = String; } }", &["Err"]),
        ("#[cfg(all(test, unix))] fn f() -> Result<(), String> {}", &[]),
        ("#[cfg(not(test))] fn f() -> Result<(), String> {}", &["f"]),
        ("fn f() -> io::Result<String> {}", &[]),
        ("#[cfg(test)] mod tests { fn f() -> Result<(), String> {} } fn g(r: Result<(), String>) {}", &["g"]),
    ] {
        assert_eq!(string_errors(&syn::parse_file(source).unwrap()), expected, "{source}");
    }
}

fn search(root: &Path, path: &Path, found: &mut BTreeSet<String>) {
    let name = path.file_name().unwrap().to_str().unwrap();
    if name == "tests" || name.ends_with("tests.rs") {
        return;
    }
    if path.is_dir() {
        let test_modules = test_modules(path);
        for entry in std::fs::read_dir(path).unwrap() {
            let child = entry.unwrap().path();
            if !test_modules.iter().any(|module| child.with_extension("").ends_with(module)) {
                search(root, &child, found);
            }
        }
    } else if name.ends_with(".rs") {
        let items = string_errors(&parse(path));
        let file = path.strip_prefix(root).unwrap().display();
        found.extend(items.iter().map(|item| format!("{file} {item}")));
    }
}

fn parse(path: &Path) -> syn::File {
    let source = std::fs::read_to_string(path).unwrap();
    syn::parse_file(&source).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The modules that the `mod.rs` of `directory` declares only for tests.
fn test_modules(directory: &Path) -> Vec<String> {
    let path = directory.join("mod.rs");
    if !path.exists() {
        return Vec::new();
    }
    let name = |item| match item {
        Item::Mod(module) if is_test_only(&module.attrs) => Some(module.ident.to_string()),
        _ => None,
    };
    parse(&path).items.into_iter().filter_map(name).collect()
}

fn is_test_only(attributes: &[Attribute]) -> bool {
    let mut conditions = attributes.iter().filter(|attribute| attribute.path().is_ident("cfg"));
    conditions.any(|cfg| cfg.parse_args::<Meta>().is_ok_and(|condition| requires_test(&condition)))
}

fn requires_test(condition: &Meta) -> bool {
    match condition {
        Meta::List(list) if list.path.is_ident("all") => {
            let parts = list.parse_args_with(Punctuated::<Meta, syn::Token![,]>::parse_terminated).unwrap();
            parts.iter().any(requires_test)
        }
        _ => condition.path().is_ident("test"),
    }
}

/// The name of the function or type around each use of `String` as an error.
fn string_errors(file: &syn::File) -> Vec<String> {
    let mut finder = Finder::default();
    finder.visit_file(file);
    finder.found
}

#[derive(Default)]
struct Finder {
    /// The innermost named item that is being visited.
    item: String,
    found: Vec<String>,
}

impl Finder {
    fn enter(&mut self, name: &Ident, attributes: &[Attribute], walk: impl FnOnce(&mut Self)) {
        if !is_test_only(attributes) {
            let outer = std::mem::replace(&mut self.item, name.to_string());
            walk(self);
            self.item = outer;
        }
    }

    /// The body of a macro has no fixed grammar, so this tries to parse a type at each token.
    fn search_macro(&mut self, body: TokenStream) {
        let search = |input: ParseStream<'_>| -> syn::Result<()> {
            while !input.is_empty() {
                if let Ok(alias) = input.fork().parse::<ImplItemType>() {
                    self.visit_impl_item_type(&alias);
                } else if input.fork().parse::<PathSegment>().is_ok_and(|segment| has_string_error(&segment))
                {
                    self.found.push(self.item.clone());
                }
                if let TokenTree::Group(group) = input.parse::<TokenTree>()? {
                    self.search_macro(group.stream());
                }
            }
            Ok(())
        };
        // Without its `$`, a macro variable parses as a type.
        let is_dollar = |tree: &TokenTree| matches!(tree, TokenTree::Punct(punct) if punct.as_char() == '$');
        search.parse2(body.into_iter().filter(|tree| !is_dollar(tree)).collect()).unwrap();
    }
}

impl<'ast> Visit<'ast> for Finder {
    fn visit_item(&mut self, item: &'ast Item) {
        let (name, attributes) = match item {
            Item::Enum(item) => (&item.ident, &item.attrs),
            Item::Fn(item) => (&item.sig.ident, &item.attrs),
            Item::Mod(item) => (&item.ident, &item.attrs),
            Item::Struct(item) => (&item.ident, &item.attrs),
            Item::Type(item) => (&item.ident, &item.attrs),
            Item::Impl(item) if is_test_only(&item.attrs) => return,
            _ => return visit::visit_item(self, item),
        };
        self.enter(name, attributes, |finder| visit::visit_item(finder, item));
    }

    fn visit_impl_item_fn(&mut self, item: &'ast syn::ImplItemFn) {
        self.enter(&item.sig.ident, &item.attrs, |finder| visit::visit_impl_item_fn(finder, item));
    }

    fn visit_trait_item_fn(&mut self, item: &'ast syn::TraitItemFn) {
        self.enter(&item.sig.ident, &item.attrs, |finder| visit::visit_trait_item_fn(finder, item));
    }

    fn visit_impl_item_type(&mut self, item: &'ast ImplItemType) {
        if (item.ident == "Err" || item.ident == "Error") && is_string(&item.ty) {
            self.found.push(item.ident.to_string());
        }
        self.enter(&item.ident, &item.attrs, |finder| visit::visit_impl_item_type(finder, item));
    }

    fn visit_path_segment(&mut self, segment: &'ast PathSegment) {
        if has_string_error(segment) {
            self.found.push(self.item.clone());
        }
        visit::visit_path_segment(self, segment);
    }

    fn visit_macro(&mut self, call: &'ast syn::Macro) {
        self.search_macro(call.tokens.clone());
    }
}

fn has_string_error(segment: &PathSegment) -> bool {
    let PathArguments::AngleBracketed(generics) = &segment.arguments else { return false };
    segment.ident == "Result"
        && matches!(generics.args.get(1), Some(GenericArgument::Type(error)) if is_string(error))
}

fn is_string(ty: &Type) -> bool {
    matches!(ty, Type::Path(ty) if ty.path.segments.last().is_some_and(|last| last.ident == "String"))
}
