//! The sinks for HTTP, Redis and NATS against nginx, Redis and a NATS server.

use std::cell::RefCell;
use std::fs;
use std::time::{Duration, Instant};

use async_nats::jetstream::consumer::pull::OrderedConfig;
use async_nats::jetstream::stream::Config;
use futures::StreamExt;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tidemill::{BatchOptions, BatchSink, Text};
use tidemill_http::{HttpSink, Reaction};
use tidemill_nats::{ConnectOptions, NatsSink};
use tidemill_redis::RedisSink;
use tidemill_test_servers::{Process, Service, until};

use crate::sink_contract::{assert_each_at_least_once, survive};
use crate::{JOB, assert_fails, embedded, sorted};

/// Sends texts, and returns how many were refused.
pub(crate) fn send(
    sink: impl BatchSink<String>,
    options: BatchOptions,
    texts: &[&str],
) -> Result<i64, tidemill::Error> {
    let env = embedded(1);
    let texts = env.from_collection(texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>());
    texts.sink_in_batches(sink, options.lanes(1).linger(Duration::MAX).skip_refused(env.counter("refused")));
    Ok(env.execute("send")?.counter("refused").unwrap_or(0))
}

pub(crate) fn once() -> BatchOptions {
    BatchOptions::default().retry_for(Duration::ZERO)
}

fn survive_a_kill(job: &[&str], server: Service, read: impl Fn(&Service) -> Vec<u64>) -> Vec<u64> {
    let server = RefCell::new(server);
    survive(job, || server.borrow_mut().kill_and_restart(), || read(&server.borrow()))
}

/// Starts a job that trusts the server's certificate.
fn trusting(server: &Service, job: &str, url: &str) -> Process {
    let words = [
        "env",
        &format!("SSL_CERT_FILE={}", server.certificate),
        JOB,
        "-D",
        "execution.runtime-mode=streaming",
        job,
        url,
    ];
    Process::start(&words, &server.folder.path("job.log"), "KILL")
}

#[derive(Deserialize)]
struct Request {
    status: u16,
    key: String,
    body: String,
}

fn requests(nginx: &Service, status: u16) -> Vec<Request> {
    let log = fs::read_to_string(nginx.folder.path("requests")).unwrap();
    log.lines().flat_map(serde_json::from_str).filter(|request: &Request| request.status == status).collect()
}

pub(crate) fn bodies(nginx: &Service) -> String {
    requests(nginx, 204).into_iter().map(|request| request.body).collect()
}

#[test]
fn http_gets_each_record_in_order_by_key() {
    let nginx = Service::nginx();
    let read = |nginx: &Service| bodies(nginx).lines().map(|line| line.parse().unwrap()).collect();
    assert_each_at_least_once(&survive_a_kill(&["http", &format!("http://{}", nginx.address)], nginx, read));
}

#[test]
fn http_status_decides_if_a_batch_splits_retries_or_fails() {
    let nginx = Service::nginx();
    let sink = |path| HttpSink::new(format!("http://{}/{path}", nginx.address), Text).header("Authorization", "mill");
    assert_eq!(send(sink("small").json_array(), once(), &["1", "2", &"3".repeat(30), "4"]).unwrap(), 1);
    until("the rest is logged", || bodies(&nginx) == "[1,2][4]");
    until("a request is throttled", || {
        send(sink("slow"), BatchOptions::default().max_items(1), &["a", "a"]).unwrap();
        !requests(&nginx, 429).is_empty()
    });
    let key = requests(&nginx, 429).remove(0).key;
    until("only its repetition has its key", || {
        requests(&nginx, 204).iter().filter(|request| request.key == key).count() == 1
    });
    assert_fails(send(sink("moved"), once(), &["a"]), &["302 Found", "check the URL"]);
    assert_fails(send(sink("").header("Authorization", "wrong"), once(), &["a"]), &["401 Unauthorized"]);
    let secure = format!("https://{}", nginx.secure_address);
    assert_fails(send(HttpSink::new(&secure, Text), once(), &["a"]), &["certificate"]);
    let _job = trusting(&nginx, "http", &secure);
    until("numbers arrive over TLS", || bodies(&nginx).contains("0\n"));
}

#[test]
fn redis_gets_each_record_despite_a_kill() {
    let redis = Service::redis();
    let read = |redis: &Service| sorted(redis.redis_cli("HVALS numbers").lines().flat_map(str::parse));
    assert_each_at_least_once(&survive_a_kill(&["redis", &format!("redis://:mill@{}", redis.address)], redis, read));
}

#[test]
fn redis_keys_and_fields_are_set_deleted_and_expire() {
    let redis = Service::redis();
    let anonymous = RedisSink::new(format!("redis://{}", redis.address), |text: &String| text[..1].to_owned(), Text);
    let sink = anonymous.clone().password_with(|| Ok("mill".to_owned())).delete_if(|text| text.ends_with('-'));
    send(sink.clone(), once(), &["a1", "b1", "a2", "b-"]).unwrap();
    assert_eq!([redis.redis_cli("MGET b a"), redis.redis_cli("TTL a")], ["\na2", "-1"]);
    let expiring = sink.expire_after(Duration::from_secs(1000));
    send(expiring.clone(), once(), &["c1"]).unwrap();
    assert_eq!(send(expiring.field(|text| text[1..2].to_owned()), once(), &["hx1", "ax1", "hy1", "hx-"]).unwrap(), 1);
    assert_eq!(redis.redis_cli("TTL a"), "-1", "a refused record has no effect");
    assert_eq!(redis.redis_cli("HGETALL h"), "y\nhy1");
    assert!(["TTL c", "TTL h"].iter().all(|ask| (500..=1000).contains(&redis.redis_cli(ask).parse().unwrap())));
    assert_fails(send(anonymous.clone(), once(), &["a"]), &["NOAUTH", "check the user and the password"]);
    assert_fails(
        send(anonymous.password_with(|| Ok("x".to_owned())), once(), &["a"]),
        &["check the user and the password"],
    );
    let _job = trusting(&redis, "redis", &format!("rediss://:mill@{}", redis.secure_address));
    until("numbers arrive over TLS", || redis.redis_cli("EXISTS numbers") == "1");
}

pub(crate) fn login(certificate: &str, token: &str) -> ConnectOptions {
    ConnectOptions::with_token(token.to_owned()).add_root_certificates(certificate.into())
}

/// Reads the stream of `numbers.*`, and creates it if it is missing.
pub(crate) fn stream<T: DeserializeOwned>(nats: &Service) -> Vec<T> {
    stream_at(login(&nats.certificate, "mill"), &nats.address)
}

pub(crate) fn stream_at<T: DeserializeOwned>(login: ConnectOptions, address: &str) -> Vec<T> {
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = login.connect(address).await.unwrap();
        let (name, subjects, duplicate_window) =
            ("numbers".into(), vec!["numbers.*".into()], Duration::from_secs(3600));
        let config = Config { name, subjects, duplicate_window, max_message_size: 200, ..Config::default() };
        let stream = async_nats::jetstream::new(client).get_or_create_stream(config).await.unwrap();
        let messages = stream.create_consumer(OrderedConfig::default()).await.unwrap().messages().await.unwrap();
        let messages = messages.take(stream.cached_info().state.messages.try_into().unwrap());
        messages.map(|message| serde_json::from_slice::<T>(&message.unwrap().payload).unwrap()).collect().await
    })
}

#[test]
fn nats_stores_each_record_once_by_its_id() {
    let nats = Service::nats();
    stream::<u64>(&nats);
    let numbers = sorted(survive_a_kill(&["nats", &nats.address.clone(), &nats.certificate.clone()], nats, stream));
    assert_each_at_least_once(&numbers);
    assert!(numbers.is_sorted_by(|one, next| one < next));
}

#[test]
fn nats_refuses_large_records_and_reports_misconfiguration() {
    let nats = Service::nats();
    let sink = |subject: &'static str, token| {
        let certificate = nats.certificate.clone();
        NatsSink::new(&nats.address, move |_: &String| subject.to_owned(), Text)
            .connect_with(move || Ok(login(&certificate, token)))
    };
    assert_fails(send(sink("numbers.a", "mill"), once(), &["1"]), &["\"numbers.a\"", "no stream"]);
    stream::<u64>(&nats);
    assert_eq!(
        send(sink("numbers.a", "mill"), once(), &["1", &"2".repeat(300), &"3".repeat(2_000_000), "1"]).unwrap(),
        2
    );
    send(sink("numbers.a", "mill").message_id(String::clone), once(), &["4", "4"]).unwrap();
    assert_eq!(stream::<u64>(&nats), [1, 1, 4]);
    assert_eq!(send(sink("numbers.a b", "mill"), once(), &["1"]).unwrap(), 1);
    assert_eq!(send(sink("numbers.a", "mill").message_id(String::clone), once(), &["7", " 7"]).unwrap(), 1);
    assert_fails(send(sink("numbers.a", "wrong"), once(), &["1"]), &["NatsSink::connect_with"]);
}

#[test]
fn nats_takes_a_login_from_its_url_and_names_a_missing_right() {
    let nats = Service::nats_with_users();
    let sink = NatsSink::new(format!("nats://tide:m%40ll@{}", nats.address), |_: &String| "numbers.x".to_owned(), Text);
    assert_fails(send(sink, once(), &["1"]), &["Permissions Violation", "let the user publish"]);
}

#[test]
fn splitting_a_refused_http_batch_terminates_under_a_rate_limit() {
    let nginx = Service::nginx();
    let sink = HttpSink::new(format!("http://{}/picky", nginx.address), Text).header("Authorization", "mill");
    let large = "0".repeat(30);
    assert_eq!(send(sink, BatchOptions::default(), &[&large, "1", "2", "3\n4", "5", "6", "7", "8"]).unwrap(), 2);
    until("the rest is logged", || bodies(&nginx).contains("7\n8\n"));
    assert!(bodies(&nginx).starts_with("1\n"), "{}", bodies(&nginx));
}

#[test]
fn http_honours_retry_after_overrides_and_custom_certificates() {
    let nginx = Service::nginx();
    let sink = |path| {
        let sink = HttpSink::new(format!("https://{}/{path}", nginx.secure_address), Text);
        sink.header("Authorization", "mill").root_certificate(&nginx.certificate)
    };
    assert_eq!(send(sink("moved").on_status(302, Reaction::Refuse), once(), &["a", "b"]).unwrap(), 2);
    assert_eq!(send(sink("moved").on_status(302, Reaction::Done), once(), &["a"]).unwrap(), 0);
    let started = Instant::now();
    assert_fails(send(sink("busy"), BatchOptions::default().retry_for(Duration::from_secs(5)), &["a"]), &["503"]);
    assert!(requests(&nginx, 503).len() as u64 <= 2 + started.elapsed().as_secs() / 3);
}
