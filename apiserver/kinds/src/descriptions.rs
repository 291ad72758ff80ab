//! Descriptions of the table columns that mirror API fields, loaded once for each release from the catalog.

use std::collections::HashMap;
use std::sync::{LazyLock, OnceLock};

use kuorum_schema::features::Release;
use kuorum_schema::openapi;

use crate::builtin::GROUP_VERSIONS;
use crate::scale;
use crate::table::{self, Column, ColumnDefinition, Doc};

/// The suffix that OpenAPI adds to an enum's description and tables omit.
const ENUM_LIST: &str = "\n\nPossible enum values:";

/// The descriptions by definition and field.
type Texts = HashMap<(&'static str, &'static str), String>;

static TEXTS: LazyLock<HashMap<Release, OnceLock<Texts>>> =
    LazyLock::new(|| Release::all().map(|release| (release, OnceLock::new())).collect());

fn load(release: Release) -> Texts {
    let printers = GROUP_VERSIONS
        .iter()
        .flat_map(|gv| gv.kinds)
        .filter_map(|descriptor| descriptor.hooks.table);

    let columns = printers
        .chain([table::DEFAULT, scale::TABLE])
        .flat_map(|printer| printer.columns);
    let mut fields: Vec<(&str, &str)> = columns
        .filter_map(|column| match column.doc {
            Doc::Field(definition, field) => Some((definition, field)),
            Doc::Text(_) | Doc::Reworded { .. } => None,
        })
        .collect();
    fields.sort_unstable();
    fields.dedup();

    let texts = openapi::field_descriptions(release, &fields);
    let plain = |text: String| text.split(ENUM_LIST).next().unwrap_or("").to_owned();
    fields
        .into_iter()
        .zip(texts)
        .filter_map(|(field, text)| Some((field, plain(text?))))
        .collect()
}

fn of_field(release: Release, definition: &'static str, field: &'static str) -> Option<&'static str> {
    let texts = TEXTS.get(&release)?.get_or_init(|| load(release));
    texts.get(&(definition, field)).map(String::as_str)
}

/// Returns the description of a column. It is empty if the column refers to a field that has none.
pub fn of(column: &Column, release: Release) -> &'static str {
    match column.doc {
        Doc::Reworded { before, since, .. } if release < since => before,
        Doc::Text(text) | Doc::Reworded { after: text, .. } => text,
        Doc::Field(definition, field) => openapi::column_description(release, definition, field)
            .or_else(|| of_field(release, definition, field))
            .unwrap_or_default(),
    }
}

/// Returns a column's entry in a Table's `columnDefinitions`.
pub fn definition(column: &Column, release: Release) -> ColumnDefinition<'static> {
    let Column { name, kind, format, priority, .. } = *column;
    ColumnDefinition {
        name,
        kind,
        format,
        description: of(column, release).into(),
        priority,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptions_follow_the_release() {
        let revision = table::field("Revision", "string", "io.k8s.api.apps.v1.ControllerRevision", "revision");
        let doc = Doc::Reworded { before: "old", since: Release::new(36), after: "new" };
        for (column, differs) in [(revision, true), (Column { doc, ..revision }, true), (table::AGE, false)] {
            let [old, new] = [35, 36].map(|minor| of(&column, Release::new(minor)));
            assert!(!old.is_empty() && !new.is_empty());
            assert_eq!(old != new, differs, "{old}");
        }
    }

    #[test]
    fn every_field_that_a_column_of_the_latest_release_shows_is_described() {
        let kinds = GROUP_VERSIONS.iter().flat_map(|gv| gv.kinds);
        for kind in kinds.filter(|kind| kind.exists_in(Release::LATEST)) {
            let columns = kind.hooks.table.iter().flat_map(|printer| printer.columns);
            for column in columns.filter(|column| matches!(column.doc, Doc::Field(..))) {
                assert!(!of(column, Release::LATEST).is_empty(), "{} {}", kind.kind, column.name);
            }
        }
    }
}
