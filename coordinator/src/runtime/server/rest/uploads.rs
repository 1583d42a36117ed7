//! Receives a program on any coordinator, as a whole body or in the form that Flink's clients send.

use std::sync::Arc;

use axum::Extension;
use axum::body::{Body, HttpBody};
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::http::{Request, Response};
use futures::StreamExt;
use multer::{Constraints, Multipart, SizeLimit};
use tidemill_proto::{convert, pb};
use tokio::time::timeout;
use uuid::Uuid;

use super::flink::jars;
use super::{ORDINARY, UPLOAD_LEADER_TIMEOUT, answer_within, check_site, context, to_http, until_led};
use crate::runtime::server::node::Node;
use crate::runtime::server::programs::upload::{STALL_TIMEOUT, receive};
use crate::runtime::server::refusal::user;
use crate::runtime::server::security::CallerContext;

/// Limit on the part of a form before its file, which the parser may hold in memory.
const FORM_HEAD_BYTES: u64 = 16 << 20;

/// Stores the request's body as a program.
pub(in crate::runtime::server) async fn upload(
    State(node): State<Arc<Node>>,
    Extension(call): Extension<CallerContext>,
    request: Request<Body>,
) -> Response<Body> {
    let (head, body) = request.into_parts();
    let answer = async {
        check_site(&node, &call, &head.headers)?;
        let announced_bytes = body.size_hint().lower();
        let program = receive(&node, body.into_data_stream(), announced_bytes).await?;
        until_led(&node, UPLOAD_LEADER_TIMEOUT, || program.register(&node, &call)).await
    };
    to_http(answer.await.unwrap_or_else(|status| context::failure(&status)))
}

/// Stores the first file of a form as a program.
pub(in crate::runtime::server) async fn upload_form(
    State(node): State<Arc<Node>>,
    Extension(call): Extension<CallerContext>,
    request: Request<Body>,
) -> Response<Body> {
    let (head, body) = request.into_parts();
    let answer = async {
        check_site(&node, &call, &head.headers)?;
        let no_file =
            || user("cannot store the program: the request has no file; send one as with `curl -F jarfile=@PROGRAM`");
        let content_type = head.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let boundary = content_type.and_then(|value| multer::parse_boundary(value).ok()).ok_or_else(no_file)?;
        let announced_bytes = body.size_hint().lower().saturating_sub(FORM_HEAD_BYTES);
        let limit = SizeLimit::new().whole_stream(node.settings().blob_size_max.saturating_add(FORM_HEAD_BYTES));
        let mut form =
            Multipart::with_constraints(body.into_data_stream(), boundary, Constraints::new().size_limit(limit));
        let (name, file) = loop {
            let field = timeout(STALL_TIMEOUT, form.next_field()).await.ok().and_then(|field| field.ok()?);
            let field = field.ok_or_else(no_file)?;
            if let Some(name) = field.file_name() {
                break (name.to_owned(), field);
            }
        };
        let program = receive(&node, file.boxed(), announced_bytes).await?;
        // A caller that is still sending would see a broken connection instead of the answer.
        while let Ok(Ok(Some(_))) = timeout(STALL_TIMEOUT, form.next_field()).await {}
        jars::check_executable(&node, program.blob).await?;
        until_led(&node, UPLOAD_LEADER_TIMEOUT, || program.register(&node, &call)).await?;
        let target = format!("/jars/{}", jars::jar_id(program.blob, &name));
        let id = convert::uuid_bytes(Uuid::now_v7());
        let naming = pb::RestRequest { method: "PUT".to_owned(), target, id, ..pb::RestRequest::default() };
        answer_within(&node, &call, &naming, &ORDINARY).await
    };
    to_http(answer.await.unwrap_or_else(|status| context::failure(&status)))
}
