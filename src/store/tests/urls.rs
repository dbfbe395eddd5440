//! URLs and options, as people type and mistype them. No request is sent.

use super::*;

#[test]
fn valid_store_urls_open_and_their_normalized_form_opens_too() {
    let here = std::env::current_dir().unwrap().display().to_string().replace('%', "%25");
    let cases = [
        ("/mnt/katomic-test/", "file:///mnt/katomic-test".to_owned()),
        (" file:///mnt//katomic-test/./a/../b\n", "file:///mnt/katomic-test/b".into()),
        ("FILE:/mnt/my%20backups", "file:///mnt/my backups".into()),
        ("file://localhost/mnt/my backups", "file:///mnt/my backups".into()),
        ("/mnt/100%20", "file:///mnt/100%2520".into()),
        ("backups", format!("file://{here}/backups")),
        ("./a/../backups:new", format!("file://{here}/backups:new")),
        ("s3://bucket", "s3://bucket".into()),
        ("GS://my_bucket/a/", "gs://my_bucket/a".into()),
        ("S3://my.bucket-1/", "s3://my.bucket-1".into()),
        ("s3://Old_Bucket/a/b c/", "s3://Old_Bucket/a/b c".into()),
    ];
    for (typed, shown) in cases {
        for typed in [typed, &shown] {
            assert_eq!(Store::open(&s3_options(typed, "http://127.0.0.1:1")).unwrap().url(), shown, "{typed}");
        }
    }
}

#[test]
fn bad_store_urls_are_refused_with_a_remedy_and_without_their_secrets() {
    let cases = [
        (" ", "empty"),
        ("/mnt/a\u{1b}[2J", "control character"),
        ("/", "root of the file system"),
        ("~/backups", "whole path"),
        ("file://backups/today", "three slashes"),
        ("file:///mnt/%ff", "percent escapes"),
        ("file:///mnt/%0a", "percent escapes"),
        ("abfss://container", "az://container/prefix"),
        ("gs:bucket", "gs://bucket/prefix"),
        ("gs://", "gs:// must be followed"),
        ("az://account.blob.example/container", "a container's name"),
        ("az://a--b", "a container's name"),
        ("az://container/prefix?sig=hunter2", "given separately"),
        ("s3:/bucket", "use s3://bucket/prefix"),
        ("s3:bucket", "use s3://bucket/prefix"),
        ("https://id:hunter2@example.com/bucket", "as the endpoint"),
        ("s3://", "bucket's name"),
        ("s3:///prefix", "bucket's name"),
        ("s3://my bucket", "bucket's name"),
        ("s3://id:hunter2/more@bucket/prefix", "given separately"),
        ("s3://localhost:9000/bucket", "given separately"),
        ("s3://bucket/prefix?secret=hunter2", "given separately"),
        ("s3://bucket/a/../b", "its prefix"),
    ];
    for (typed, expected) in cases {
        let message = failure(Store::open(&s3_options(typed, "http://127.0.0.1:1")));
        assert!(message.contains(expected) && !message.contains("hunter2"), "{typed}: {message}");
    }
}

#[test]
fn bad_s3_options_are_refused() {
    let good = || s3_options("s3://bucket", "http://127.0.0.1:1");
    let endpoint = |endpoint| s3_options("s3://bucket", endpoint);
    let with_keys = |id: &str, secret: &str| StoreOptions {
        credentials: Credentials::Keys { id: id.into(), secret: secret.into() },
        ..good()
    };
    let cases = [
        (endpoint(""), "the endpoint must be"),
        (endpoint("ftp://localhost"), "the endpoint must be"),
        (endpoint("http://localhost:99999"), "the endpoint must be"),
        (endpoint("http://id:hunter2@localhost"), "the endpoint must be"),
        (endpoint("http://local{host}"), "the endpoint must be"),
        (StoreOptions { region: Some("us east".into()), ..good() }, "the region must be"),
        (StoreOptions { url_style: Some(UrlStyle::VirtualHost), ..good() }, "use the path style"),
        (StoreOptions { trust_file: Some("/missing/ca.pem".into()), ..good() }, "/missing/ca.pem"),
        (StoreOptions { credentials: Credentials::None, ..good() }, "there are no credentials"),
        (with_keys("", "hunter2"), "the access key is empty"),
        (with_keys("a\nb", "hunter2"), "the access key is empty"),
        (with_keys("id", " "), "the secret key is empty"),
    ];
    for (options, expected) in cases {
        let message = failure(Store::open(&options));
        assert!(message.starts_with("cannot open s3://bucket: ") && message.contains(expected), "{message}");
        assert!(!message.contains("hunter2"), "{message}");
    }
}

#[test]
fn store_debug_output_hides_credentials() {
    let options = s3_options("s3://bucket", "http://127.0.0.1:1");
    let text = format!("{options:?} {:?}", Store::open(&options).unwrap());
    assert!(text.contains("bucket") && !text.contains("katomic-test"), "{text}");
}
