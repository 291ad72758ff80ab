//! Base64 values with line breaks, as common tools write them.

use kuorum_schema::json;

use super::{APPLY, STRATEGIC, start};
use crate::harness::{CONFIG_MAPS, MERGE};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const ONE_LINE: &str = "YWJjZGVmZ2hpamtsbW5vcA==";

#[tokio::test]
async fn line_breaks_in_base64_are_ignored() {
    let server = start().await;
    let wrapped = "YWJjZGVm\nZ2hpamts\nbW5vcA==\n";
    let windows = "YWJjZGVm\r\nZ2hpamts\r\nbW5vcA==\r\n";
    for (name, text) in [("a", wrapped), ("b", windows)] {
        let created = server
            .post(SECRETS, &json!({"metadata": {"name": name}, "data": {"k": text}}))
            .await
            .is(201);
        assert_eq!(created.json()["data"]["k"], ONE_LINE);
    }

    let path = format!("{SECRETS}/a");
    for (kind, text) in [(MERGE, wrapped), (STRATEGIC, windows)] {
        let patched = server.patch(&path, kind, &json!({"data": {"m": text}})).await.is(200);
        assert_eq!(patched.json()["data"]["m"], ONE_LINE);
    }

    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "c"}, "data": {"k": wrapped}});
    let applied = server
        .patch(&format!("{SECRETS}/c?fieldManager=x"), APPLY, &secret)
        .await
        .is(201);
    assert_eq!(applied.json()["data"]["k"], ONE_LINE);

    let created = server
        .post(CONFIG_MAPS, &json!({"metadata": {"name": "a"}, "binaryData": {"k": wrapped}}))
        .await
        .is(201);
    assert_eq!(created.json()["binaryData"]["k"], ONE_LINE);

    for (text, offset) in [("YWJj ZGVm", 4), ("YWJjZA", 4), ("YWJjZA==YWJj", 8), ("_-__", 0)] {
        let rejected = server
            .post(SECRETS, &json!({"metadata": {"name": "e"}, "data": {"k": text}}))
            .await
            .is(400);
        assert!(
            rejected
                .message()
                .ends_with(&format!("illegal base64 data at input byte {offset}")),
            "{text}"
        );
    }
}
