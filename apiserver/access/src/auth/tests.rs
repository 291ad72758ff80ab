//! Tests of the authentication and authorization set-up.

use std::time::Duration;

use http::HeaderMap;
use kuorum_apiserver_options::Config;
use kuorum_auth::authn::static_tokens::StaticTokens;
use kuorum_cache::Cache;
use kuorum_cache_testing::InMemory;
use kuorum_platform::reloading::failures;
use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer as Signer, KeyPair};

use super::*;

/// A test CA and its PEM file.
struct TestCa {
    signer: Signer<'static, KeyPair>,
    file: tempfile::NamedTempFile,
}

impl TestCa {
    fn new(name: &str) -> Self {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), params.self_signed(&key).unwrap().pem()).unwrap();
        TestCa { signer: Signer::new(params, key), file }
    }

    /// Returns a connection with a certificate issued by this CA.
    fn connection(&self, name: &str, usage: ExtendedKeyUsagePurpose) -> ClientConnection {
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        params.distinguished_name.push(DnType::OrganizationName, "staff");
        params
            .distinguished_name
            .push(DnType::CustomDnType(vec![1, 3, 6, 1, 4, 1, 57683, 2]), "from-certificate");
        params.extended_key_usages = vec![usage];
        let leaf = params.signed_by(&KeyPair::generate().unwrap(), &self.signer).unwrap();
        ClientConnection::new(([127, 0, 0, 1], 1).into(), vec![leaf.der().clone()])
    }

    fn client(&self, name: &str) -> ClientConnection {
        self.connection(name, ExtendedKeyUsagePurpose::ClientAuth)
    }
}

fn plain_connection() -> ClientConnection {
    ClientConnection::new(([127, 0, 0, 1], 1).into(), Vec::new())
}

fn authenticator(config: &Config, client_ca: Option<&TestCa>) -> Authenticator {
    let ca = ClientCa::load(client_ca.map(|a| a.file.path())).unwrap();
    let mut built = setup::authenticators(config, &Cache::memory(), Arc::new(ca))
        .unwrap()
        .authenticator;
    built.tokens.static_tokens = StaticTokens::parse("t1,alice,u1,\"dev,ops\"\n").unwrap();
    built
}

fn headers(list: &[(&'static str, &str)]) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in list {
        headers.append(*name, value.parse().unwrap());
    }
    headers
}

/// Returns the authenticated name and groups, or the error's status code.
async fn identify(
    auth: &Authenticator,
    connection: &ClientConnection,
    list: &[(&'static str, &str)],
) -> Result<(String, Vec<String>), u16> {
    let credentials = Credentials::take(&mut headers(list), auth.header_names());
    let authenticated = auth
        .authenticate(connection, &credentials, "/api")
        .await
        .map_err(|e| e.code().as_u16())?;
    Ok((authenticated.user.name.clone(), authenticated.user.groups.clone()))
}

async fn name(
    auth: &Authenticator,
    connection: &ClientConnection,
    list: &[(&'static str, &str)],
) -> Result<String, u16> {
    identify(auth, connection, list).await.map(|(name, _)| name)
}

#[tokio::test]
async fn invalid_credentials_are_not_anonymous() {
    let auth = authenticator(&Config::default(), None);
    let connection = plain_connection();
    assert_eq!(name(&auth, &connection, &[("authorization", "Bearer t1")]).await.unwrap(), "alice");
    assert_eq!(name(&auth, &connection, &[("authorization", "Bearer nope")]).await, Err(401));
    assert_eq!(name(&auth, &connection, &[]).await.unwrap(), "system:anonymous");
    assert_eq!(name(&auth, &connection, &[("authorization", "Basic abc")]).await.unwrap(), "system:anonymous");

    let (_, groups) = identify(&auth, &connection, &[("authorization", "Bearer t1")]).await.unwrap();
    assert_eq!(groups, ["dev", "ops", "system:authenticated"]);
}

#[tokio::test]
async fn anonymous_may_be_limited_to_paths() {
    let mut auth = authenticator(&Config::default(), None);
    let none = Credentials::default();
    for (spec, allowed) in [
        (Anonymous::new(true, Vec::new()), [true, true]),
        (Anonymous::new(true, vec!["/livez".to_owned()]), [true, false]),
        (Anonymous::new(false, Vec::new()), [false, false]),
    ] {
        auth.anonymous = spec;
        let is_allowed = async |path| auth.authenticate(&plain_connection(), &none, path).await.is_ok();
        assert_eq!([is_allowed("/livez").await, is_allowed("/api").await], allowed);
    }
}

#[tokio::test]
async fn a_certificate_needs_client_usage_and_a_trusted_ca() {
    let trusted = TestCa::new("own");
    let untrusted = TestCa::new("strange");
    let auth = authenticator(&Config::default(), Some(&trusted));
    let (username, groups) = identify(&auth, &trusted.client("bob"), &[]).await.unwrap();
    assert_eq!((username.as_str(), groups), ("bob", vec!["staff".to_owned(), "system:authenticated".to_owned()]));
    assert_eq!(name(&auth, &untrusted.client("bob"), &[]).await, Err(401));
    assert_eq!(name(&auth, &trusted.connection("bob", ExtendedKeyUsagePurpose::ServerAuth), &[]).await, Err(401));

    // An untrusted certificate does not invalidate a valid token.
    assert_eq!(
        name(&auth, &untrusted.client("bob"), &[("authorization", "Bearer t1")])
            .await
            .unwrap(),
        "alice"
    );
}

/// Front proxy headers that claim an administrator's identity.
const SPOOFED: [(&str, &str); 4] = [
    ("x-remote-user", "root"),
    ("x-remote-group", "system:masters"),
    ("x-remote-extra-scopes", "all"),
    ("x-remote-uid", "0"),
];

fn with_front_proxy(proxy: &TestCa, allowed: &[&str]) -> Config {
    let mut config = Config::default();
    let options = &mut config.authentication;
    options.requestheader_client_ca_file = Some(proxy.file.path().to_owned());
    options.requestheader_allowed_names = allowed.iter().map(|n| (*n).to_owned()).collect();
    options.requestheader_username_headers = vec!["X-Remote-User".to_owned()];
    options.requestheader_group_headers = vec!["X-Remote-Group".to_owned()];
    options.requestheader_uid_headers = vec!["X-Remote-Uid".to_owned()];
    options.requestheader_extra_headers_prefix = vec!["X-Remote-Extra-".to_owned()];
    config
}

#[tokio::test]
async fn only_the_front_proxy_can_assert_identities() {
    let clients = TestCa::new("clients");
    let proxies = TestCa::new("proxies");
    let auth = authenticator(&with_front_proxy(&proxies, &["front"]), Some(&clients));
    let credentials = Credentials::take(&mut headers(&SPOOFED), auth.header_names());
    let identity = auth.authenticate(&proxies.client("front"), &credentials, "/").await.unwrap();
    assert_eq!((identity.user.name.as_str(), identity.user.uid.as_str()), ("root", "0"));
    assert_eq!(identity.user.groups, ["system:masters", "system:authenticated"]);
    assert_eq!(identity.user.extra["scopes"], ["all"]);

    // The headers are ignored with another name from the same CA, a client certificate, a token or no credentials.
    assert_eq!(name(&auth, &proxies.client("other"), &SPOOFED).await, Err(401));
    assert_eq!(name(&auth, &clients.client("bob"), &SPOOFED).await.unwrap(), "bob");
    assert_eq!(name(&auth, &plain_connection(), &SPOOFED).await.unwrap(), "system:anonymous");

    let with_token: Vec<_> = SPOOFED.into_iter().chain([("authorization", "Bearer t1")]).collect();
    assert_eq!(name(&auth, &plain_connection(), &with_token).await.unwrap(), "alice");
    // A client CA certificate is not a front proxy certificate, even with the proxy's name.
    assert_eq!(name(&auth, &clients.client("front"), &SPOOFED).await.unwrap(), "front");
}

#[tokio::test]
async fn a_front_proxy_that_trusts_client_certificates_needs_allowed_names() {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);

    let root = params.self_signed(&key).unwrap().pem();
    let reissued = params.self_signed(&key).unwrap().pem();
    let namesake = params.self_signed(&KeyPair::generate().unwrap()).unwrap().pem();
    let signer = Signer::new(params.clone(), key);
    params.distinguished_name.push(DnType::CommonName, "intermediate");
    let intermediate = params.signed_by(&KeyPair::generate().unwrap(), &signer).unwrap().pem();
    let bundle = format!("{namesake}{root}");

    let clients = TestCa::new("clients");
    let proxies = TestCa::new("proxies");
    for (case, client_pem, proxy_pem, is_shared) in [
        ("the same CA", &root, &root, true),
        ("in the clients' bundle", &bundle, &root, true),
        ("in the proxy's bundle", &root, &bundle, true),
        ("reissued", &reissued, &root, true),
        ("clients under the proxy's CA", &intermediate, &root, true),
        ("the proxy under the clients' CA", &root, &intermediate, false),
        ("only the same name", &namesake, &root, false),
    ] {
        std::fs::write(clients.file.path(), client_pem).unwrap();
        std::fs::write(proxies.file.path(), proxy_pem).unwrap();
        let start = |allowed: &[&str]| {
            let ca = Arc::new(ClientCa::load(Some(clients.file.path())).unwrap());
            setup::authenticators(&with_front_proxy(&proxies, allowed), &Cache::memory(), ca).map(drop)
        };
        assert_eq!(matches!(start(&[]), Err(setup::SetupError::SharedCa(_))), is_shared, "{case}");
        assert!(start(&["front"]).is_ok(), "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_reload_does_not_turn_clients_into_front_proxies() {
    let clients = TestCa::new("clients");
    let proxies = TestCa::new("proxies");
    let next = TestCa::new("next");
    let auth = authenticator(&with_front_proxy(&proxies, &[]), Some(&clients));
    let [client_pem, proxy_pem, next_pem] =
        [&clients, &proxies, &next].map(|ca| std::fs::read(ca.file.path()).unwrap());
    let mut watch = Box::pin(client_cas::watch_files(&auth));
    let mut reload = async |client_pem: &[u8], proxy_pem: &[u8]| {
        std::fs::write(clients.file.path(), client_pem).unwrap();
        std::fs::write(proxies.file.path(), proxy_pem).unwrap();
        tokio::time::timeout(Duration::from_secs(60), &mut watch).await.unwrap_err();
        [&clients, &proxies].map(|ca| !failures().contains(&format!("client CA {}", ca.file.path().display())))
    };
    assert_eq!(reload(&client_pem, &client_pem).await, [true, false]);
    assert_eq!(name(&auth, &clients.client("bob"), &SPOOFED).await.unwrap(), "bob");
    assert_eq!(reload(&proxy_pem, &proxy_pem).await, [false, true]);
    assert_eq!(name(&auth, &proxies.client("front"), &[]).await, Err(401));
    assert_eq!(reload(&next_pem, &proxy_pem).await, [true, true]);
    assert_eq!(reload(&next_pem, &next_pem).await, [true, false]);
    assert_eq!(name(&auth, &next.client("bob"), &SPOOFED).await.unwrap(), "bob");

    // The rejected file is accepted once the clients have left its CA.
    assert_eq!(reload(&client_pem, &next_pem).await, [true, true]);
    assert_eq!(name(&auth, &next.client("front"), &SPOOFED).await.unwrap(), "root");
}

#[tokio::test]
async fn gates_decide_whether_uids_are_read() {
    let clients = TestCa::new("clients");
    let proxies = TestCa::new("proxies");
    for (gates, expected) in [
        ("", ["from-certificate", "0"]),
        ("AllowParsingUserUIDFromCertAuth=false", ["", "0"]),
        ("RemoteRequestHeaderUID=false", ["from-certificate", ""]),
    ] {
        let config = Config {
            feature_gates: vec![gates.to_owned()],
            ..with_front_proxy(&proxies, &[])
        };
        let auth = authenticator(&config, Some(&clients));
        let credentials = Credentials::take(&mut headers(&SPOOFED), auth.header_names());
        for (connection, uid) in [clients.client("bob"), proxies.client("front")].iter().zip(expected) {
            assert_eq!(auth.authenticate(connection, &credentials, "/").await.unwrap().user.uid, uid, "{gates}");
        }
    }
}

#[tokio::test]
async fn an_anonymous_user_behind_the_front_proxy_stays_unauthenticated() {
    let proxies = TestCa::new("proxies");
    let auth = authenticator(&with_front_proxy(&proxies, &[]), None);
    for (user, group) in [("system:anonymous", "guests"), ("visitor", UNAUTHENTICATED)] {
        let identity =
            identify(&auth, &proxies.client("front"), &[("x-remote-user", user), ("x-remote-group", group)]).await;
        assert_eq!(identity.unwrap().1, [group]);
    }
}

#[tokio::test]
async fn proxy_headers_are_ignored_without_a_front_proxy() {
    let clients = TestCa::new("clients");
    let auth = authenticator(&Config::default(), Some(&clients));
    assert_eq!(name(&auth, &clients.client("bob"), &SPOOFED).await.unwrap(), "bob");
    assert_eq!(name(&auth, &plain_connection(), &SPOOFED).await.unwrap(), "system:anonymous");
}

#[tokio::test]
async fn websocket_tokens_are_authenticated() {
    use base64::Engine;
    let auth = authenticator(&Config::default(), None);
    let encode = |token: &str| base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(token);
    for (token, expected) in [("t1", Ok("alice".to_owned())), ("nope", Err(401))] {
        let protocols = format!("v5.channel.k8s.io, base64url.bearer.authorization.k8s.io.{}", encode(token));
        let list =
            [("connection", "upgrade"), ("upgrade", "websocket"), ("sec-websocket-protocol", protocols.as_str())];
        assert_eq!(name(&auth, &plain_connection(), &list).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_revoked_certificate_is_rejected_on_an_open_connection() {
    use futures_util::FutureExt;

    let ca = TestCa::new("clients");
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut config = Config::default();
    config.authentication.client_ca_crl_file = Some(file.path().to_owned());

    let no_ca = Arc::new(ClientCa::load(None).unwrap());
    let error = setup::authenticators(&config, &Cache::memory(), no_ca)
        .err()
        .unwrap()
        .to_string();
    assert!(error.contains("not a revocation list"), "{error}");

    let empty = rcgen::CertificateRevocationListParams {
        this_update: rcgen::date_time_ymd(2020, 1, 1),
        next_update: rcgen::date_time_ymd(2020, 1, 2),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: Vec::new(),
        key_identifier_method: rcgen::KeyIdMethod::Sha256,
    };
    std::fs::write(file.path(), empty.signed_by(&ca.signer).unwrap().der()).unwrap();

    let authenticator = authenticator(&config, Some(&ca));
    let leaked = ca.client("alice");
    let other = ca.client("alice");
    let is_accepted = async |connection, fields: &[_]| {
        let credentials = Credentials::take(&mut headers(fields), None);
        authenticator.authenticate(connection, &credentials, "/").await.is_ok()
    };
    assert!(is_accepted(&leaked, &[]).await);

    let mut revoked = Box::pin(authenticator.revoked(&leaked));
    assert!((&mut revoked).now_or_never().is_none());

    let ConnectionCredentials::Certificate(certificate) = &leaked.credentials else {
        panic!("no certificate")
    };

    let (_, leaf) = x509_parser::parse_x509_certificate(&certificate.chain[0]).unwrap();
    let entry = rcgen::RevokedCertParams {
        serial_number: leaf.raw_serial().to_vec().into(),
        revocation_time: empty.this_update,
        reason_code: None,
        invalidity_date: None,
    };
    let list = rcgen::CertificateRevocationListParams { revoked_certs: vec![entry], ..empty };
    std::fs::write(file.path(), list.signed_by(&ca.signer).unwrap().der()).unwrap();
    let watch = authenticator.revocations.as_ref().unwrap().watch_file();
    tokio::time::timeout(Duration::from_secs(60), watch).await.unwrap_err();

    assert!(revoked.now_or_never().is_some());
    assert!(!is_accepted(&leaked, &[]).await);
    assert!(is_accepted(&leaked, &[("authorization", "Bearer t1")]).await && is_accepted(&other, &[]).await);
}
