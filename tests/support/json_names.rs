//! Derives from a type's definition the names that serde gives to its fields and variants.

use std::collections::BTreeSet;

use heck::{ToKebabCase as _, ToLowerCamelCase as _, ToUpperCamelCase as _};
use syn::{Attribute, Fields, Ident, Item};

/// Returns `None` unless the item derives `Serialize`.
pub fn of(item: &Item) -> Option<BTreeSet<String>> {
    let (attributes, mut names): (_, BTreeSet<_>) = match item {
        Item::Struct(item) => (&item.attrs, of_fields(&item.fields, &item.attrs).collect()),
        Item::Enum(item) => {
            let variants = item.variants.iter().filter_map(|variant| name(&variant.ident, &variant.attrs, &item.attrs));
            let fields = item.variants.iter().flat_map(|variant| of_fields(&variant.fields, &variant.attrs));
            (&item.attrs, variants.chain(fields).collect())
        }
        _ => return None,
    };
    names.extend(setting(attributes, "tag"));
    arguments(attributes, "derive").iter().any(|name| name.ends_with("Serialize")).then_some(names)
}

fn of_fields(fields: &Fields, container: &[Attribute]) -> impl Iterator<Item = String> {
    fields.iter().filter_map(|field| name(field.ident.as_ref()?, &field.attrs, container))
}

fn name(identifier: &Ident, own: &[Attribute], container: &[Attribute]) -> Option<String> {
    if arguments(own, "serde").iter().any(|argument| ["skip", "skip_serializing", "flatten"].contains(&&**argument)) {
        return None;
    }
    let name = identifier.to_string();
    Some(setting(own, "rename").unwrap_or_else(|| match setting(container, "rename_all").as_deref() {
        None => name,
        Some("camelCase") => name.to_lower_camel_case(),
        Some("PascalCase") => name.to_upper_camel_case(),
        Some("kebab-case") => name.to_kebab_case(),
        Some("lowercase") => name.to_lowercase(),
        Some("UPPERCASE") => name.to_uppercase(),
        Some(other) => panic!("add the case {other} to {}", file!()),
    }))
}

/// The value in `#[serde(KEY = "value")]`.
fn setting(attributes: &[Attribute], key: &str) -> Option<String> {
    let value = |argument: &String| Some(argument.strip_prefix(key)?.strip_prefix(" = ")?.trim_matches('"').to_owned());
    arguments(attributes, "serde").iter().find_map(value)
}

/// The comma-separated arguments of all attributes with this name.
fn arguments(attributes: &[Attribute], name: &str) -> Vec<String> {
    let lists = attributes.iter().filter_map(|attribute| attribute.meta.require_list().ok());
    let lists: Vec<_> = lists.filter(|list| list.path.is_ident(name)).map(|list| list.tokens.to_string()).collect();
    lists.iter().flat_map(|list| list.split(',')).map(|argument| argument.trim().to_owned()).collect()
}
