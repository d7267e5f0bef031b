//! Tests against third-party programs, which `dev/test-object-stores` provides: restic, and S3, GCS
//! and Azure emulators.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use backlot_api::backup_store::{
    Azure, AzureIdentity, Gcs, GcsIdentity, Identity, S3, StoreLocation,
};
use backlot_mover::store::Store;
use backlot_mover::{Surroundings as _, archive};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::hmac;
use serde_json::json;
use tempfile::TempDir;

use crate::fixture::{Fixture, PASSWORD, noise};

#[test]
#[ignore = "needs restic"]
fn restic_checks_and_restores_a_repository_without_backlot() {
    let (mut fixture, directory) = (Fixture::new(), tempfile::tempdir().unwrap());
    fixture.store = Store::directory(fixture.runtime.handle(), directory.path()).unwrap();
    for (name, data) in [("old", noise(1, 900_000)), ("new", noise(2, 3_000_000))] {
        fixture.set_data(&data);
        fixture.back_up(name, 1).unwrap();
    }
    // Restic must also accept a repository that a backup has repaired.
    for directory in ["data", "index", "snapshots"] {
        for path in crate::damage::files(&fixture, directory) {
            crate::damage::corrupt(&fixture.store, &path);
        }
    }
    fixture.back_up("repair", 2).unwrap();
    let restic = |arguments: &str| {
        let mut restic = Command::new("restic");
        restic
            .env("RESTIC_PASSWORD", PASSWORD)
            .args(["--no-cache", "--repo"]);
        restic
            .arg(directory.path().join("shop/orders"))
            .args(arguments.split(' '));
        let output = restic.output().unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        output.stdout
    };
    restic("check --read-data");
    assert!(restic("dump --tag new latest data") == noise(2, 3_000_000));
    let target = directory.path().join("restored");
    restic(&format!("restore latest --target {}", target.display()));
    assert!(std::fs::read(target.join("data")).unwrap() == noise(2, 3_000_000));
    assert!(
        String::from_utf8(restic("dump latest database.json"))
            .unwrap()
            .contains("acme")
    );
}

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

fn free_address() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0");
    listener.unwrap().local_addr().unwrap()
}

fn start(server: &mut Command, address: SocketAddr) -> Server {
    let server = Server(server.stdout(Stdio::null()).spawn().unwrap());
    let is_up = |_| {
        std::thread::sleep(Duration::from_millis(200));
        TcpStream::connect(address).is_ok()
    };
    assert!((0..600).any(is_up));
    server
}

fn serve_s3(directory: &TempDir) -> (Server, S3) {
    let at = |name: &str| directory.path().join(name);
    std::fs::create_dir_all(at("root/vault")).unwrap();
    let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    std::fs::write(at("cert"), own.cert.pem()).unwrap();
    std::fs::write(at("key"), own.signing_key.serialize_pem()).unwrap();
    let (mut server, address) = (Command::new("versitygw"), free_address());
    server
        .arg("--cert")
        .arg(at("cert"))
        .arg("--key")
        .arg(at("key"));
    let arguments = format!("--access id --secret key --port {address} posix");
    server.args(arguments.split(' ')).arg(at("root"));
    let s3 = S3 {
        bucket: "vault".into(),
        prefix: "backlot/test".into(),
        region: "us-east-1".into(),
        endpoint: Some(format!("https://localhost:{}", address.port())),
        ca_bundle: Some(own.cert.pem()),
        proxy_url: None,
        identity: None,
    };
    (start(&mut server, address), s3)
}

/// Opens a store with these credential files, as mounted in a mover pod.
fn open(
    fixture: &Fixture,
    place: &StoreLocation,
    directory: &TempDir,
    files: &[(&str, &str)],
) -> Store {
    for (name, content) in files {
        std::fs::write(directory.path().join(name), content).unwrap();
    }
    Store::open(fixture.runtime.handle(), place, directory.path()).unwrap()
}

fn list_error(store: &Store) -> String {
    backlot_mover::format_error(&store.list().unwrap_err())
}

/// Exercises backups, log archiving, retention, a restore and listing.
fn exercise_store(fixture: &Fixture) {
    let data = noise(3, 2_000_000);
    fixture.set_data(&data);
    fixture.members[0].state().is_leader = true;
    for name in ["01", "02", "03"] {
        fixture.members[0].state().last = Some(name.into());
        fixture.members[0]
            .state()
            .spool
            .insert(name.into(), name.into());
        fixture.back_up(name, 1).unwrap();
        archive::round(&fixture.connect(&fixture.cluster()).unwrap(), None, || {
            fixture.now()
        })
        .unwrap();
    }
    let parts = fixture.restore(json!({})).unwrap();
    assert!(parts[0].1 == data && parts[1].1 == b"03");
    let snapshots = fixture.store.below("shop/orders/snapshots");
    assert_eq!(snapshots.list().unwrap().len(), 2);
    assert_eq!(fixture.store.directories().unwrap(), ["shop"]);
}

#[test]
#[ignore = "needs versitygw"]
fn backups_and_logs_go_through_s3_over_tls() {
    let (mut fixture, directory) = (Fixture::new(), tempfile::tempdir().unwrap());
    let (_server, s3) = serve_s3(&directory);
    let store = |fixture: &Fixture, s3: &S3, key| {
        let keys = [("accessKeyId", "id"), ("secretAccessKey", key)];
        open(fixture, &StoreLocation::S3(s3.clone()), &directory, &keys)
    };
    fixture.store = store(&fixture, &s3, "key");
    exercise_store(&fixture);
    assert!(list_error(&store(&fixture, &s3, "wrong")).contains("403"));
    let endpoint = Some("http://169.254.169.254".into());
    assert!(
        list_error(&store(&fixture, &S3 { endpoint, ..s3 }, "key"))
            .contains("link-local or metadata service address")
    );
}

#[test]
#[ignore = "needs versitygw and tinyproxy"]
fn backups_and_logs_go_through_an_authenticating_proxy() {
    let (mut fixture, directory) = (Fixture::new(), tempfile::tempdir().unwrap());
    let (_server, mut s3) = serve_s3(&directory);
    let (address, settings) = (free_address(), directory.path().join("proxy.conf"));
    let port = address.port();
    let text = format!("Listen 127.0.0.1\nPort {port}\nBasicAuth mover secret\n");
    std::fs::write(&settings, text).unwrap();
    let _proxy = start(Command::new("tinyproxy").arg("-dc").arg(settings), address);
    s3.proxy_url = Some(format!("http://{address}"));
    let store = |fixture: &Fixture, credentials| {
        let keys = [
            ("accessKeyId", "id"),
            ("secretAccessKey", "key"),
            ("proxyCredentials", credentials),
        ];
        open(fixture, &StoreLocation::S3(s3.clone()), &directory, &keys)
    };
    fixture.store = store(&fixture, "mover:secret");
    exercise_store(&fixture);
    let error = list_error(&store(&fixture, "mover:wrong"));
    assert!(error.contains("check proxyURL"), "{error}");
}

/// Serves one AWS STS request with the S3 server's keys, and returns the request head.
fn serve_sts(listener: &TcpListener) -> String {
    let (mut stream, _) = listener.accept().unwrap();
    let lines = BufReader::new(&stream).lines().map(Result::unwrap);
    let request = lines.take_while(|line| !line.is_empty()).collect();
    let body = "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>\
        <AccessKeyId>id</AccessKeyId><SecretAccessKey>key</SecretAccessKey><SessionToken></SessionToken>\
        <Expiration>2999-01-01T00:00:00Z</Expiration>\
        </Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>";
    let length = body.len();
    write!(
        stream,
        "HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n{body}"
    )
    .unwrap();
    request
}

#[test]
#[ignore = "needs versitygw"]
fn a_token_of_the_pod_is_exchanged_for_keys() {
    let (fixture, directory) = (Fixture::new(), tempfile::tempdir().unwrap());
    let (_server, mut s3) = serve_s3(&directory);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    s3.identity = Some(Identity {
        role: "keeper".into(),
        endpoint: Some(format!("http://{}", listener.local_addr().unwrap())),
    });
    let service = std::thread::spawn(move || serve_sts(&listener));
    let store = open(
        &fixture,
        &StoreLocation::S3(s3),
        &directory,
        &[("token", "who-i-am")],
    );
    store.write("object", vec!["content".into()]).unwrap();
    let request = service.join().unwrap();
    assert!(
        request.contains("RoleArn=keeper") && request.contains("Token=who-i-am"),
        "{request}"
    );
}

/// Creates a container with Shared Key authorization, because `object_store` cannot create one.
fn make_container(address: SocketAddr, key: &[u8]) {
    let date = jiff::Timestamp::now().strftime("%a, %d %b %Y %T GMT");
    let headers = format!("x-ms-date:{date}\nx-ms-version:2023-11-03\n");
    let signed = format!(
        "PUT{}{headers}/acme/acme/vault\nrestype:container",
        "\n".repeat(12)
    );
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), signed.as_bytes());
    let request = format!(
        "PUT /acme/vault?restype=container HTTP/1.1\nhost: {address}\nconnection: close\n{headers}\
         authorization: SharedKey acme:{}\n\n",
        BASE64.encode(signature)
    );
    let (mut stream, mut response) = (TcpStream::connect(address).unwrap(), String::new());
    stream
        .write_all(request.replace('\n', "\r\n").as_bytes())
        .unwrap();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.contains(" 201 "), "{response}");
}

#[test]
#[ignore = "needs azurite"]
fn backups_and_logs_go_through_azure() {
    let (mut fixture, directory) = (Fixture::new(), tempfile::tempdir().unwrap());
    let (address, key) = (free_address(), BASE64.encode("key"));
    let mut server = Command::new("azurite-blob");
    server.env("AZURITE_ACCOUNTS", format!("acme:{key}"));
    server.args([
        "--inMemoryPersistence",
        "--disableTelemetry",
        "--skipApiVersionCheck",
        "--blobPort",
    ]);
    let _server = start(server.arg(address.port().to_string()), address);
    make_container(address, b"key");
    let place = StoreLocation::Azure(Azure {
        account: "acme".into(),
        container: "vault".into(),
        prefix: "backlot/test".into(),
        endpoint: Some(format!("http://{address}/acme")),
        proxy_url: None,
        identity: None,
    });
    fixture.store = open(&fixture, &place, &directory, &[("accountKey", &key)]);
    exercise_store(&fixture);
    let wrong = open(&fixture, &place, &directory, &[("accountKey", "d3Jvbmc=")]);
    assert!(list_error(&wrong).contains("403"));
}

/// Starts a proxy that handles each POST as a token service and forwards other requests to the
/// store. Records all request heads, and the bodies of the requests that it handles itself.
fn token_proxy(store: Option<SocketAddr>, address: SocketAddr) -> Arc<Mutex<String>> {
    let (listener, seen) = (
        TcpListener::bind(address).unwrap(),
        Arc::<Mutex<String>>::default(),
    );
    let kept = Arc::clone(&seen);
    let serve = move |mut stream: TcpStream| {
        let mut reader = BufReader::new(stream.try_clone().unwrap());
        let lines = (&mut reader).lines().map_while(Result::ok);
        let mut head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        let length = head
            .iter()
            .find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        reader.read_exact(&mut body).unwrap();
        *kept.lock().unwrap() += &head.concat();
        let Some(store) = store.filter(|_| !head[0].starts_with("POST")) else {
            *kept.lock().unwrap() += &String::from_utf8_lossy(&body);
            let grant = json!({"access_token": "granted", "expires_in": 3600});
            return write!(
                stream,
                "HTTP/1.1 201 OK\r\netag: 1\r\nconnection: close\r\n\r\n{grant}"
            )
            .unwrap();
        };
        // The emulator accepts XML API uploads only to signed URLs.
        if head[0].starts_with("PUT") {
            head[0] = head[0].replace(" HTTP", "?X-Goog-Algorithm=any HTTP");
        }
        let mut store = TcpStream::connect(store).unwrap();
        write!(store, "{}\r\nconnection: close\r\n\r\n", head.join("\r\n")).unwrap();
        store.write_all(&body).unwrap();
        let mut response = BufReader::new(store);
        let mut status = String::new();
        response.read_line(&mut status).unwrap();
        // Unlike GCS, the emulator returns no `etag` header for an upload.
        let tag = if head[0].starts_with("PUT") {
            "etag: 1\r\n"
        } else {
            ""
        };
        write!(stream, "{status}{tag}").unwrap();
        drop(std::io::copy(&mut response, &mut stream));
    };
    std::thread::spawn(move || listener.incoming().map_while(Result::ok).for_each(serve));
    seen
}

#[test]
#[ignore = "needs fake-gcs-server and openssl"]
fn backups_and_logs_go_through_gcs_with_a_key_or_a_token_of_the_pod() {
    let (mut fixture, directory) = (Fixture::new(), tempfile::tempdir().unwrap());
    let (address, front) = (free_address(), free_address());
    std::fs::create_dir_all(directory.path().join("data/vault")).unwrap();
    let mut server = Command::new("fake-gcs-server");
    let port = address.port();
    let arguments = format!(
        "-scheme http -host 127.0.0.1 -port {port} -public-host {front} -backend memory -log-level error -data"
    );
    server
        .args(arguments.split(' '))
        .arg(directory.path().join("data"));
    let (_server, seen) = (
        start(&mut server, address),
        token_proxy(Some(address), front),
    );
    let endpoint = Some(format!("http://{front}"));
    let mut gcs = Gcs {
        bucket: "vault".into(),
        prefix: "backlot/test".into(),
        endpoint: endpoint.clone(),
        proxy_url: None,
        identity: None,
    };
    let key = Command::new("openssl")
        .args(["genrsa", "2048"])
        .output()
        .unwrap();
    let key = json!({"private_key": String::from_utf8(key.stdout).unwrap(), "private_key_id": "1", "client_email": "a@b"});
    fixture.store = open(
        &fixture,
        &StoreLocation::Gcs(gcs.clone()),
        &directory,
        &[("serviceAccountKey", &key.to_string())],
    );
    exercise_store(&fixture);
    assert!(seen.lock().unwrap().contains("authorization: Bearer ey"));

    let provider = "projects/1/pool".into();
    gcs.identity = Some(GcsIdentity { provider, endpoint });
    let store = open(
        &fixture,
        &StoreLocation::Gcs(gcs),
        &directory,
        &[("token", "who-i-am")],
    );
    store.probe(8).unwrap();
    let seen = seen.lock().unwrap();
    assert_eq!(seen.matches("POST /v1/token").count(), 1);
    for part in [
        "\"who-i-am\"",
        "//iam.googleapis.com/projects/1/pool",
        "Bearer granted",
    ] {
        assert!(seen.contains(part), "{part}");
    }
}

#[test]
fn a_token_of_the_pod_is_exchanged_for_one_of_azure() {
    let (fixture, directory, address) =
        (Fixture::new(), tempfile::tempdir().unwrap(), free_address());
    let (seen, endpoint) = (
        token_proxy(None, address),
        Some(format!("http://{address}")),
    );
    let place = StoreLocation::Azure(Azure {
        account: "acme".into(),
        container: "vault".into(),
        prefix: String::new(),
        endpoint: endpoint.clone(),
        proxy_url: None,
        identity: Some(AzureIdentity {
            tenant_id: "tenant".into(),
            client_id: "keeper".into(),
            endpoint,
        }),
    });
    let store = open(&fixture, &place, &directory, &[("token", "who-i-am")]);
    store.write("object", vec!["content".into()]).unwrap();
    let seen = seen.lock().unwrap();
    for part in [
        "POST /tenant/oauth2",
        "client_id=keeper",
        "client_assertion=who-i-am",
        "Bearer granted",
    ] {
        assert!(seen.contains(part), "{part}: {seen}");
    }
}
