//! Tests that the leader fetches job logs from task managers, and lists task managers that serve none.

use crate::support::{Cluster, channel, kind};
use bytes::Bytes;
use futures::StreamExt;
use tidemill_proto::convert;
use tidemill_proto::pb::log_message::Message;
use tidemill_proto::pb::task_manager_client::TaskManagerClient;
use tidemill_proto::pb::{self, ErrorKind};
use tidemill_proto::version::{PROTOCOL_VERSION, RELEASE};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Channel;
use uuid::Uuid;

type Session = Streaming<pb::CoordinatorMessage>;

/// Opens a session, which lasts as long as the stream.
async fn register(client: &mut TaskManagerClient<Channel>, name: &str, id: &Bytes) -> Session {
    let hello = pb::Hello {
        task_manager_id: id.clone(),
        name: name.to_owned(),
        data_address: "127.0.0.1:1".to_owned(),
        slots: 1,
        protocol_version: PROTOCOL_VERSION,
        installation: Some(pb::Installation { release: RELEASE.to_owned(), ..Default::default() }),
        ..pb::Hello::default()
    };
    let hello = pb::TaskManagerMessage { message: Some(pb::task_manager_message::Message::Hello(hello)) };
    let inbound = futures::stream::iter([hello]).chain(futures::stream::pending());
    let mut session = client.session(inbound).await.expect("the leader lets it in").into_inner();
    session.message().await.expect("a welcome");
    session
}

#[tokio::test(flavor = "multi_thread")]
async fn list_of_logs_names_a_task_manager_that_serves_none() {
    let (cluster, _) = Cluster::start(1).await;
    cluster.leader().await;
    let mut client = TaskManagerClient::new(channel(&cluster.places[0].client_address()));
    let [mute, new] = [1, 2].map(|id| convert::uuid_bytes(Uuid::from_u128(id)));
    let _sessions = (register(&mut client, "quiet", &mute).await, register(&mut client, "new", &new).await);
    let (answers, queue) = mpsc::channel(4);
    let say = async |message| {
        answers.send(pb::LogMessage { message: Some(message) }).await.expect("the stream goes on");
    };
    say(Message::TaskManagerId(new)).await;
    let mut questions = client.serve_logs(ReceiverStream::new(queue)).await.expect("it may").into_inner();

    let job_id = convert::uuid_bytes(Uuid::from_u128(7));
    let log = pb::JobLog { attempt: 3, stream: pb::LogStream::Stdout.into(), start: 0, end: 5 };
    let place = pb::LogPlace { attempt: 3, stream: log.stream, offset: 0 };
    let piece = pb::LogPiece { offset: 0, data: Bytes::from_static(b"hello") };
    let mut reader = cluster.client(0);
    let answer = async {
        let question = questions.message().await.expect("no failure").expect("a question");
        assert_eq!(question, pb::LogQuestion { job: job_id.clone(), place: None });
        say(Message::Answer(pb::LogAnswer { logs: vec![log], ..pb::LogAnswer::default() })).await;
    };
    let (listed, ()) = tokio::join!(reader.list_logs(pb::ListLogsRequest { job_id: job_id.clone() }), answer);
    let listed = listed.expect("the leader answers").into_inner().task_managers;
    assert_eq!(listed.len(), 2);
    assert_eq!((&listed[0].task_manager[..], &listed[0].logs[..]), ("new", &[log][..]));
    let reason = listed[1].unavailable.as_deref().unwrap_or_default();
    assert!(listed[1].task_manager == "quiet" && reason.contains("serves no logs"), "{listed:?}");

    let request =
        |name: &str| pb::ReadLogRequest { job_id: job_id.clone(), task_manager: name.to_owned(), place: Some(place) };
    let answer = async {
        let question = questions.message().await.expect("no failure").expect("a question");
        assert_eq!(question.place, Some(place));
        say(Message::Answer(pb::LogAnswer { piece: Some(piece.clone()), ..pb::LogAnswer::default() })).await;
    };
    let mut other = cluster.client(0);
    let (read, ()) = tokio::join!(other.read_log(request("new")), answer);
    assert_eq!(read.expect("it has answered").into_inner(), piece);
    let status = other.read_log(request("unknown")).await.expect_err("there is none");
    assert_eq!(kind(&status), ErrorKind::NotFound, "{status}");
}
