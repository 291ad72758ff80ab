//! Fuzzes label and field selector parsing. A selector must survive a format/parse round trip.
#![no_main]

use kuorum_fuzz::{Step, add_recorded_seeds};
use kuorum_schema::selector::{FieldSelector, Selector};
use libfuzzer_sys::fuzz_target;

fuzz_target!(init: add_recorded_seeds("selectors", seed), |input| run(input));

fn seed(step: &Step) -> Option<Vec<u8>> {
    let selector = step.query.split('&').find_map(|pair| pair.split_once("Selector="))?.1;
    Some(
        selector
            .replace("%3D", "=")
            .replace("%2C", ",")
            .replace("%20", " ")
            .replace('+', " ")
            .into_bytes(),
    )
}

fn run(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    if let Ok(selector) = Selector::parse(text) {
        assert_eq!(Selector::parse(&selector.to_string()).as_ref(), Ok(&selector));
    }

    if let Ok(selector) = FieldSelector::parse(text) {
        let again = FieldSelector::parse(&selector.to_string()).expect("a printed selector can be read");
        // Terms are sorted by their source text, and `==` is formatted as `=`, so the order may change.
        let sorted = |selector: &FieldSelector| {
            let mut terms = selector.terms().to_vec();
            terms.sort_by(|a, b| (&a.field, &a.value, a.equal).cmp(&(&b.field, &b.value, b.equal)));
            terms
        };
        assert_eq!(sorted(&again), sorted(&selector));
    }
}
