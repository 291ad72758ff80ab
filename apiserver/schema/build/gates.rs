//! Generates the `Gate` enum and the tables of `src/features.rs`. `generate/gates.py` documents the input.

/// Returns the Rust source for the table of gates.
pub fn source(table: &str) -> String {
    let mut lines = table.lines().map(|line| line.split('\t').collect::<Vec<_>>());
    let header = lines.next().expect("the table has a header");
    let releases = &header[3..];
    let minor = |at: usize| {
        releases
            .get(at)
            .and_then(|release| release.split('.').nth(1))
            .expect("a release")
    };

    let oldest = minor(0);
    let latest = minor(releases.len() - 1);
    let tags: Vec<String> = releases.iter().map(|release| format!("v{release}")).collect();
    let gates: Vec<Vec<&str>> = lines.collect();
    let variants: String = gates.iter().map(|cells| format!("{},\n", cells[0])).collect();

    let rows: String = gates.iter().map(|cells| row(cells)).collect();
    format!(
        "/// A feature gate of any supported release, spelt as upstream does.\n\
         #[allow(clippy::upper_case_acronyms)]\n\
         #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]\n\
         pub enum Gate {{\n{variants}}}\n\
         const OLDEST_MINOR: u8 = {oldest};\n\
         const LATEST_MINOR: u8 = {latest};\n\
         const TAGS: [&str; RELEASE_COUNT] = {tags:?};\n\
         const GATE_COUNT: usize = {count};\n\
         static GATES: [Row; GATE_COUNT] = [\n{rows}];\n",
        count = gates.len(),
    )
}

fn row(cells: &[&str]) -> String {
    let [name, support, requires, releases @ ..] = cells else {
        panic!("malformed line of gates: {cells:?}")
    };

    let support = match *support {
        "works" => "Works",
        "elsewhere" => "Elsewhere",
        "always on" => "Always(true)",
        "always off" => "Always(false)",
        other => panic!("{name}: unknown support {other:?}"),
    };

    let requires: String = requires
        .split(',')
        .filter(|gate| *gate != "-")
        .map(|gate| format!("Gate::{gate},"))
        .collect();
    let specs: String = releases.iter().map(|cell| spec(cell) + ",").collect();
    format!(
        "Row {{ gate: Gate::{name}, name: {name:?}, support: Support::{support}, requires: &[{requires}], specs: [{specs}] }},\n"
    )
}

fn spec(cell: &str) -> String {
    let words: Vec<&str> = cell.split(' ').collect();
    let default = words.contains(&"on");
    let irreversible = words.contains(&"on-if-irreversible");
    let locked = words.contains(&"locked");
    match words[0] {
        "-" => "None".to_owned(),
        stage => {
            let stage = stage.replace("GA", "Stable");
            let defaults = format!("default: {default}, on_if_irreversible: {irreversible}");
            format!("Some(Spec {{ stage: Stage::{stage}, {defaults}, locked: {locked} }})")
        }
    }
}
