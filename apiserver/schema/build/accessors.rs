//! Generates the sorted list of field names, and the input of the `accessors!` macro in `src/api.rs`.

use std::collections::{BTreeMap, BTreeSet};

/// A line of the catalog that defines a type. `generate/catalog.py` documents the notation.
pub struct Type<'a> {
    definition: &'a str,
    /// The notation of a type that is not a struct.
    alias_of: Option<&'a str>,
    fields: Vec<Field<'a>>,
}

struct Field<'a> {
    name: &'a str,
    notation: &'a str,
    pointer: bool,
}

pub fn parse(catalog: &str) -> Vec<Type<'_>> {
    let mut types: Vec<Type> = Vec::new();
    for line in catalog.lines() {
        match line.split('\t').collect::<Vec<_>>()[..] {
            ["F", name, notation, flags, ..] => {
                let field = Field { name, notation, pointer: flags.contains('p') };
                types.last_mut().expect("a field follows its type").fields.push(field);
            }
            ["E", ..] => {}
            [line_type, definition, _, notation, ..] => {
                types.push(Type {
                    definition,
                    alias_of: (line_type == "N").then_some(notation),
                    fields: Vec::new(),
                });
            }
            _ => panic!("malformed line in the catalog: {line}"),
        }
    }
    types
}

pub fn names(types: &[Type]) -> String {
    let names: BTreeSet<&str> = types.iter().flat_map(|owner| &owner.fields).map(|field| field.name).collect();
    let constant =
        |(index, name): (usize, &&str)| format!("pub const {}: Name = Name({index});\n", constant_name(name));
    format!(
        "static NAMES: [&str; {}] = {:?};\n/// Every field name of the catalog.\npub mod name {{\nuse super::Name;\n{}}}\n",
        names.len(),
        Vec::from_iter(&names),
        names.iter().enumerate().map(constant).collect::<String>(),
    )
}

/// Returns a module for each group version. Rules are written for stable versions, so others get no accessors.
pub fn modules(types: &[Type]) -> String {
    let mut modules: BTreeMap<String, String> = BTreeMap::new();
    for (number, definition) in types.iter().enumerate().filter(|(_, definition)| definition.alias_of.is_none()) {
        let (module, name) = rust_name(definition.definition);
        if !is_stable(&module) || is_list_kind(definition) {
            continue;
        }
        let fields: String = definition.fields.iter().map(|field| accessor(types, field)).collect();
        *modules.entry(module).or_default() += &format!("accessors!({name} {number} {{\n{fields}}});\n");
    }

    let attributes = "#[allow(clippy::should_implement_trait, clippy::wrong_self_convention)]";
    modules
        .iter()
        .map(|(name, types)| format!("{attributes}\npub mod {name} {{\nuse super::*;\n{types}}}\n"))
        .collect()
}

fn is_stable(module: &str) -> bool {
    !module.contains("alpha") && !module.contains("beta")
}

fn is_list_kind(definition: &Type) -> bool {
    definition
        .fields
        .iter()
        .map(|field| field.name)
        .eq(["kind", "apiVersion", "metadata", "items"])
}

fn accessor(types: &[Type], field: &Field) -> String {
    let (mut read, write) = rust_types(types, field.notation);
    if field.pointer && matches!(&*write, "str" | "bool" | "i64" | "f64") {
        read = format!("Option<{read}>");
    }

    let name = snake_case(field.name);
    let getter = if matches!(&*name, "type" | "ref" | "enum" | "continue") {
        format!("r#{name}")
    } else {
        name.clone()
    };
    format!("{} {getter} -> {read}, {name}_mut -> {write}, {};\n", constant_name(field.name), !field.pointer)
}

/// Returns the type that reads a field, and the type of its slot.
fn rust_types(types: &[Type], notation: &str) -> (String, String) {
    let borrowed = |name: &str| (format!("&{name}"), name.to_owned());
    let copied = |name: &str| (name.to_owned(), name.to_owned());
    let collection = |read: &str, write: &str, element: &str| {
        let (read_element, write_element) = rust_types(types, element);
        (format!("{read}<'_, {read_element}>"), format!("{write}<{write_element}>"))
    };

    match notation.split_at(1) {
        ("*", target) => rust_types(types, target),
        ("[", item) => collection("Items", "ListOf", item),
        ("{", value) => collection("Entries", "MapOf", value),
        ("#", number) => match &types[number.parse::<usize>().expect("a type number")] {
            Type { alias_of: Some(notation), .. } => rust_types(types, notation),
            Type { definition, .. } => {
                let (module, name) = rust_name(definition);
                if is_stable(&module) {
                    borrowed(&format!("{module}::{name}"))
                } else {
                    borrowed("Value")
                }
            }
        },
        ("b", _) => copied("bool"),
        ("i" | "l", _) => copied("i64"),
        ("d", _) => copied("f64"),
        ("s" | "y" | "t" | "T" | "q", _) => borrowed("str"),
        _ => borrowed("Value"),
    }
}

/// Turns `io.k8s.api.core.v1.Pod` into `core_v1` and `Pod`.
fn rust_name(definition: &str) -> (String, &str) {
    let parts: Vec<&str> = definition.rsplitn(4, '.').collect();
    (format!("{}_{}", parts[2], parts[1]), parts[0])
}

/// `Port` and `$ref` are the only names that differ from another one in case or punctuation alone.
fn constant_name(name: &str) -> String {
    let suffix = if name.starts_with(|first: char| !first.is_ascii_lowercase()) {
        "_"
    } else {
        ""
    };
    snake_case(name).to_ascii_uppercase() + suffix
}

/// Turns `hostIPs` into `host_ips`, and `openAPIV3Schema` into `open_apiv3_schema`.
fn snake_case(name: &str) -> String {
    let letters: Vec<char> = name.trim_start_matches('$').replace('-', "_").chars().collect();
    let mut snake = String::new();
    for (at, letter) in letters.iter().enumerate() {
        let rest = &letters[at + 1..];
        let is_plural = rest == ['s'];
        let ends_acronym = rest.first().is_some_and(char::is_ascii_lowercase) && !is_plural;
        if at > 0 && letter.is_ascii_uppercase() && (!letters[at - 1].is_ascii_uppercase() || ends_acronym) {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}
