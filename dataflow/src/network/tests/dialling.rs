//! Tests of the dialler's retries and time limit.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use tidemill_proto::pb;
use tidemill_proto::pb::data_handshake_answer::Answer;

use super::{ATTEMPT, graph, id, schedule, task_manager};
use crate::engine::topology::Topology;
use crate::network::handshake::MAX_HANDSHAKE_BYTES;
use crate::network::link::PeerLink;
use crate::network::tcp::{Error, dial};
use crate::network::{ExecutorIdentity, message};

/// Dials with a zero time limit. The peer sends `answers`, then stops listening.
fn dialled(answers: Vec<Answer>) -> Result<(), Error> {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let addresses = ["127.0.0.1:1".to_owned(), listener.local_addr().expect("bound").to_string()];
    let schedule = schedule(2, &addresses);
    let peer = schedule.task_managers[&task_manager(1)].clone();
    let link = PeerLink::new(task_manager(0), peer, Arc::new(Topology::new(&graph(2), &schedule)));
    assert!(link.start_dialling());
    let identity = ExecutorIdentity { cluster: id(0xC), job: id(0x1), attempt: ATTEMPT, task_manager: task_manager(0) };
    std::thread::spawn(move || {
        for answer in answers {
            let (stream, _) = listener.accept().expect("dialled");
            message::read::<pb::DataHandshake>(&stream, MAX_HANDSHAKE_BYTES).expect("read");
            let answer = pb::DataHandshakeAnswer { answer: answer.into(), reason: "scripted".into() };
            message::write(&stream, &answer, MAX_HANDSHAKE_BYTES).expect("written");
        }
    });
    dial(&link, identity, Duration::ZERO).map(drop)
}

#[test]
fn dialler_waits_for_a_peer_that_is_not_ready() {
    assert!(dialled(vec![Answer::NotYet, Answer::NotYet, Answer::NotYet, Answer::Accepted]).is_ok());
}

#[test]
fn dialler_gives_up_on_an_unreachable_peer() {
    let error = dialled(vec![Answer::NotYet]).expect_err("the peer stopped listening");
    assert!(matches!(error, Error::GaveUp { .. }), "{error}");
}
