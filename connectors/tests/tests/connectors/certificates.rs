//! The HTTP clients on a machine without CA certificates, such as a slim container.

use std::process::Command;

use tidemill::{Encode, Json, Text};
use tidemill_files::{FolderSink, FolderSource, Lines, Location};
use tidemill_formats::Registry;
use tidemill_http::HttpSink;
use tidemill_test_servers::{Service, s3_options, until};

use crate::files::{in_s3, numbers};
use crate::requests::{bodies, once, send};
use crate::{assert_fails, read, write};

const NO_CERTIFICATES: &str = "/dev/null";
const ADVICE: [&str; 2] = ["HTTPS needs CA certificates", "install the package ca-certificates"];

/// Runs `check` without the system's certificates. Variables affect all threads, so the test starts itself again.
fn without_certificates(test: &str, check: impl FnOnce()) {
    if std::env::var("SSL_CERT_FILE").is_ok_and(|file| file == NO_CERTIFICATES) {
        return check();
    }
    let mut again = Command::new(std::env::current_exe().unwrap());
    again.args(["--exact", &format!("certificates::{test}")]);
    let output = again.env("SSL_CERT_FILE", NO_CERTIFICATES).env_remove("SSL_CERT_DIR").output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(printed.contains("ok. 1 passed"), "{printed}");
}

#[test]
fn s3_needs_certificates_only_for_https() {
    without_certificates("s3_needs_certificates_only_for_https", || {
        write(FolderSink::new(in_s3("plain"), Lines::new(Json::new())), vec![1_u64, 2]).unwrap();
        assert_eq!(numbers(in_s3("plain")), [1, 2]);

        let mut secure = Location::new("s3://lake/secure");
        for (name, value) in s3_options("127.0.0.1:9") {
            secure = secure.option(name, value.replace("http://", "https://"));
        }
        assert_fails(read(FolderSource::new(secure, Lines::new(Json::<u64>::new()))), &ADVICE);
    });
}

#[test]
fn http_sink_needs_certificates_only_for_https() {
    without_certificates("http_sink_needs_certificates_only_for_https", || {
        let nginx = Service::nginx();
        let sink = |url: String| HttpSink::new(url, Text).header("Authorization", "mill");
        send(sink(format!("http://{}", nginx.address)), once(), &["plain"]).unwrap();

        let secure = sink(format!("https://{}", nginx.secure_address));
        assert_fails(send(secure.clone(), once(), &["refused"]), &ADVICE);
        send(secure.root_certificate(&nginx.certificate), once(), &["secure"]).unwrap();
        until("both requests are logged", || bodies(&nginx) == "plain\nsecure\n");
    });
}

#[test]
fn registry_needs_certificates_only_for_https() {
    without_certificates("registry_needs_certificates_only_for_https", || {
        // The refusal of a server that wants a login proves the connection, and spares the registry's slow start.
        let nginx = Service::nginx();
        let encode = |url: String| Registry::new(url).json_writer("numbers", "{}").encode(&1_u64, &mut Vec::new());
        assert_fails(encode(format!("http://{}", nginx.address)), &["401 Unauthorized"]);
        assert_fails(encode(format!("https://{}", nginx.secure_address)), &ADVICE);
    });
}
