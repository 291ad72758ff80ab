//! Fuzzes the protobuf envelope and the messages of every built-in kind. An object must survive a protobuf round trip.
#![no_main]

use kuorum_fuzz::{Step, add_recorded_seeds, kind, to_json, with_kind};
use kuorum_schema::{codec, protobuf};
use libfuzzer_sys::fuzz_target;

fuzz_target!(init: add_recorded_seeds("protobuf", seed), |input| run(input));

fn seed(step: &Step) -> Option<Vec<u8>> {
    let chosen = with_kind(&step.object, b"")?;
    let (kind, _) = kind(&chosen)?;
    let object = codec::decode_value(&step.object, &kind.schema).ok()?.value;
    let mut message = chosen;
    protobuf::encode(&object, &kind.schema, &mut message);
    Some(message)
}

fn run(input: &[u8]) {
    let _ = protobuf::decode_envelope(&[protobuf::MAGIC, input].concat());
    let Some((kind, message)) = kind(input) else { return };
    let decode = |message: &[u8]| {
        let value = protobuf::decode(message, &kind.schema)?;
        codec::decode_value(&value, &kind.schema).map(|decoded| decoded.value)
    };
    let Ok(object) = decode(message) else { return };

    let mut again = Vec::new();
    protobuf::encode(&object, &kind.schema, &mut again);
    let again = decode(&again).expect("an encoded object can be decoded");
    assert_eq!(to_json(&again, &kind.schema), to_json(&object, &kind.schema));
}
