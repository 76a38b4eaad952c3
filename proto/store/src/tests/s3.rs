//! Tests the store on a real S3 server (SeaweedFS) and on a failing mock. Both listen on loopback, and nothing else is
//! contacted.

use std::{
    io::{BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use super::*;

const IDENTITIES: &str = r#"{"identities": [
    {"name": "writer", "credentials": [{"accessKey": "writer", "secretKey": "hunter2"}], "actions": ["Admin", "Read", "Write", "List"]},
    {"name": "reader", "credentials": [{"accessKey": "reader", "secretKey": "hunter2"}], "actions": ["Read", "List"]}]}"#;

fn config(folder: &TempDir, port: u16, id: &str) -> StoreConfig {
    let path = folder.path().join("credentials");
    fs::write(
        &path,
        format!("[default]\naws_access_key_id = {id}\naws_secret_access_key = hunter2\n"),
    )
    .unwrap();
    StoreConfig {
        url: format!("s3://backups/a/b?endpoint=http://127.0.0.1:{port}"),
        credentials_file: Some(path),
        key_file: None,
    }
}

struct Weed(Child);

impl Weed {
    /// Starts SeaweedFS, and also returns its S3 port. It creates a bucket on an administrator's first PUT.
    fn start(folder: &TempDir) -> (Self, u16) {
        let installed = Command::new("../../tests/scripts/install-seaweedfs")
            .stderr(Stdio::inherit())
            .output()
            .unwrap();
        let mut command = Command::new(
            String::from_utf8(installed.stdout)
                .unwrap()
                .lines()
                .last()
                .expect("SeaweedFS is not installed"),
        );
        fs::write(folder.path().join("s3.json"), IDENTITIES).unwrap();
        command.current_dir(folder).args("server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -master.peers=none \
            -master.volumeSizeLimitMB=64 -volume.max=32 -filer -filer.localSocket=filer.sock -s3 -s3.config=s3.json -s3.localSocket=s3.sock -s3.port.iceberg=0".split(' '));
        let ports: [u16; 8] = std::array::from_fn(|_| vt_kit::ports::address().port());
        for (part, ports) in ["s3", "filer", "master", "volume"]
            .iter()
            .zip(ports.chunks(2))
        {
            command.args([
                format!("-{part}.port={}", ports[0]),
                format!("-{part}.port.grpc={}", ports[1]),
            ]);
        }
        let log = folder.path().join("log");
        command
            .env("TMPDIR", folder.path())
            .stdout(Stdio::null())
            .stderr(fs::File::create(&log).unwrap());
        let (mut weed, begun) = (Self(command.spawn().unwrap()), Instant::now());
        while TcpStream::connect(("127.0.0.1", ports[0])).is_err() {
            assert!(
                weed.0.try_wait().unwrap().is_none() && begun.elapsed().as_secs() < 120,
                "{}",
                fs::read_to_string(log).unwrap()
            );
            std::thread::sleep(Duration::from_millis(50));
        }
        (weed, ports[0])
    }
}

impl Drop for Weed {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test]
#[ignore = "make long SUITE=servers"]
async fn a_real_s3_server_keeps_backups_and_the_archive() {
    let folder = tempfile::tempdir().unwrap();
    let (weed, port) = Weed::start(&folder);
    let writer = config(&folder, port, "writer");
    objects::Objects::new(&writer)
        .unwrap()
        .put("bucket", "made".into())
        .await
        .unwrap();
    let bed = Testbed::with(|config| {
        *config = StoreConfig {
            key_file: config.key_file.take(),
            ..writer
        }
    })
    .await;
    let content = pages(0..5000);
    bed.back_up(1, "A:1", &pages([9999])).await;
    let backup = bed.back_up(5, "A:1-5", &content).await;
    assert_eq!(bed.back_up(6, "A:1-6", &content).await.bytes_new, 0);
    assert!(bed.read(&backup).await.unwrap() == content);
    let name = bed.archive(1, "", "A", 1..=30).await.remove(0);
    assert_eq!(
        bed.plan(Moment::Latest).await.unwrap().target,
        set("A:1-30")
    );
    assert_eq!(
        bed.store.prefixes().await.unwrap(),
        std::slice::from_ref(&bed.prefix)
    );
    // Repeat a PUT as if its response had been lost, then try one that would overwrite the object.
    let object = Object {
        bytes: bed.store.objects.get(&name).await.unwrap(),
        name,
    };
    assert_eq!(code(bed.store.put(&object).await), "ok");
    assert_eq!(
        code(
            bed.store
                .put(&Object {
                    bytes: "other".into(),
                    ..object
                })
                .await
        ),
        "store.conflict"
    );

    bed.store.delete_backup(&bed.prefix, "at1").await.unwrap();
    assert_eq!(bed.collect(0, 0).await.unwrap().marked, 1);
    config(&folder, port, "expired");
    assert_eq!(code(bed.store.backups(&bed.prefix).await), "store.refused");
    config(&folder, port, "reader");
    assert_eq!(bed.collect(10, 0).await.unwrap().locked, 1);
    config(&folder, port, "writer");
    assert_eq!(bed.collect(10, 0).await.unwrap().deleted, 1);
    assert_eq!(bed.check(true).await.problems, [""; 0]);
    drop(weed);
}

#[tokio::test]
async fn s3_errors_are_retried_and_explained() {
    const MARKER: &str = r#"{"format": 1, "cluster_id": "c", "store_id": "s", "encrypted": false}"#;
    let busy = (503, "<Code>SlowDown</Code><Token>hunter2</Token>");
    for (answers, expected) in [
        (vec![(500, ""), busy, (200, MARKER)], "Store("),
        (vec![busy; 5], "cannot be used now"),
        (vec![(403, "<Code>RequestTimeTooSkewed</Code>")], "clock"),
        (
            vec![(404, "<Code>NoSuchBucket</Code>")],
            "create the bucket",
        ),
        (vec![(200, &MARKER[..30])], "damaged"),
        (
            vec![(
                400,
                "<Code>InvalidRequest</Code><Message>Wrong region</Message>",
            )],
            "InvalidRequest: Wrong region",
        ),
        (
            vec![(
                400,
                "<Code>InvalidToken</Code><Message>Not hunter2</Message>",
            )],
            "InvalidToken",
        ),
    ] {
        let (folder, listener) = (
            tempfile::tempdir().unwrap(),
            TcpListener::bind("127.0.0.1:0").unwrap(),
        );
        let config = config(&folder, listener.local_addr().unwrap().port(), "writer");
        std::thread::spawn(move || {
            for (status, body) in answers {
                let (mut stream, _) = listener.accept().unwrap();
                BufReader::new(&stream)
                    .lines()
                    .find(|line| line.as_ref().unwrap().is_empty());
                write!(
                    stream,
                    "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
                    body.len()
                )
                .unwrap();
            }
        });
        let text = Store::open(&config, None)
            .await
            .map_or_else(|error| error.to_string(), |store| format!("{store:?}"));
        assert!(
            text.contains(expected) && !text.contains("hunter2"),
            "{text}"
        );
    }
}

/// AWS requires a checksum on each PUT if the bucket has Object Lock with a default retention.
#[tokio::test]
async fn a_put_carries_a_checksum() {
    let folder = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = config(&folder, listener.local_addr().unwrap().port(), "writer");
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        // Read the request's lines up to its body, which is the single line "body".
        let request: Vec<String> = BufReader::new(&stream)
            .lines()
            .map(|line| line.unwrap())
            .take_while(|line| line != "body")
            .collect();
        let answer =
            b"HTTP/1.1 200 OK\r\nETag: \"1\"\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
        stream.write_all(answer).unwrap();
        request.join("\n").to_lowercase()
    });
    let objects = objects::Objects::new(&config).unwrap();
    assert_eq!(code(objects.put("name", "body\n".into()).await), "ok");
    let request = server.join().unwrap();
    assert!(request.contains("\nx-amz-checksum-sha256: "), "{request}");
}

/// An S3 client cannot be built without `Credentials`, so this test needs no client.
#[test]
fn incomplete_s3_credentials_are_refused() {
    assert_eq!(code(location::Credentials::read(None)), "store.config");
    let file = tempfile::NamedTempFile::new().unwrap();
    for text in [
        "",
        "aws_secret_access_key = hunter2",
        "aws_access_key_id =\naws_secret_access_key = hunter2",
        "aws_access_key_id = a",
    ] {
        fs::write(&file, text).unwrap();
        assert!(
            location::Credentials::read(Some(file.path()))
                .is_err_and(|error| !error.to_string().contains("hunter2"))
        );
    }
    let saved = "\u{feff}aws_access_key_id = a # backups\r\naws_secret_access_key = 'hunter2'\r\n";
    fs::write(&file, saved).unwrap();
    assert!(location::Credentials::read(Some(file.path())).is_ok());
}
