//! The incremental mode covers every crate.

use crate::workspace::Workspace;

#[test]
fn the_incremental_profile_lists_exactly_the_crates_of_the_workspace() {
    let profile = include_str!("../../../../.config/incremental-profile.toml");
    let mut listed: Vec<_> = profile
        .lines()
        .filter_map(|line| Some(line.split_once(".opt-level")?.0))
        .collect();
    let mut crates: Vec<_> = Workspace::load().packages.into_iter().map(|package| package.name).collect();

    listed.sort_unstable();
    crates.sort_unstable();
    assert_eq!(listed, crates, "update .config/incremental-profile.toml");
}
