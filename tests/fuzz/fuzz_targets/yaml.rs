//! Fuzzes YAML to JSON conversion. The fast path for JSON input must match the YAML parser, and every result must be
//! representable as JSON.
#![no_main]

use kuorum_fuzz::{add_recorded_seeds, print};
use kuorum_schema::Value;
use kuorum_schema::yaml;
use libfuzzer_sys::fuzz_target;

fuzz_target!(init: add_recorded_seeds("yaml", |step| Some(step.text.clone().into_bytes())), |input| run(input));

fn run(input: &[u8]) {
    let read = |yaml: &[u8]| yaml::to_json(yaml).map(|document| (document.value, document.duplicates));
    let document = read(input);
    if input.starts_with(b"{") && serde_json::from_slice::<Value>(input).is_ok() {
        // A document start marker disables the JSON fast path.
        let again = read(&[&b"--- "[..], input].concat());
        // YAML does not allow keys longer than 1024 characters, or a colon on a different line from its key.
        if !again
            .as_ref()
            .is_err_and(|why| why.to_string().contains("did not find expected ','"))
        {
            assert_eq!(document, again);
        }
    }

    let Ok((value, _)) = document else { return };
    let json = print(&value);
    match serde_json::from_str(&json) {
        Ok(again) => assert_eq!(print(&again), json),
        Err(why) => assert!(why.to_string().starts_with("recursion limit exceeded"), "{why}"),
    }
}
