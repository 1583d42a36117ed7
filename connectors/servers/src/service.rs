//! The servers that need only a command line: S3, a schema registry, nginx, Redis and NATS.

use std::net::TcpStream;
use std::process::Command;

use crate::http;
use crate::process::{Folder, Process, free_port, installed, output};
use crate::wait::until;

pub struct Service {
    /// The plain listener, as `host:port`.
    pub address: String,
    /// The listener with TLS, if the server has both.
    pub secure_address: String,
    pub certificate: String,
    words: Vec<String>,
    /// `None` only during a restart.
    process: Option<Process>,
    pub folder: Folder,
}

impl Service {
    /// Starts a server. In the command and in the file `settings`, words with `@` stand for the ports and folders.
    pub(crate) fn start(server: &str, command: &str, settings: &str) -> Self {
        let (folder, [port, secure]) = (Folder::default(), [(); 2].map(|()| free_port().to_string()));
        let fill = |text: &str| {
            let text = text.replace("@port", &port).replace("@secure", &secure).replace("@own/", &folder.path(""));
            text.replace("@installed", &installed(server).display().to_string())
        };
        folder.write("settings", fill(settings));
        let mut service = Self {
            address: format!("127.0.0.1:{port}"),
            secure_address: format!("127.0.0.1:{secure}"),
            certificate: folder.certify(),
            words: command.split_whitespace().map(fill).collect(),
            process: None,
            folder,
        };
        service.kill_and_restart();
        service
    }

    pub fn kill(&mut self) {
        self.process = None;
    }

    pub fn kill_and_restart(&mut self) {
        self.kill();
        self.process = Some(Process::start(&self.words, &self.folder.path("log"), "KILL"));
        until("the server listens", || TcpStream::connect(&self.address).is_ok());
    }

    /// Repeats an HTTP request, such as `PUT /bucket`, until it succeeds. Returns the response's body.
    pub fn request(&self, request: &str, body: &[u8]) -> String {
        // moto lets no anonymous request replace an object. It checks no signature.
        const LOGIN: &str = "Authorization: AWS4-HMAC-SHA256 Credential=tide/20260101/us-east-1/s3/aws4_request";
        let mut response = None;
        until("the server answers", || {
            response = http::send(&self.address, &format!("{request}\r\n{LOGIN}"), body).and_then(http::body).ok();
            response.is_some()
        });
        response.unwrap()
    }

    /// Starts moto with the bucket `lake`. Use it through [`s3_options`].
    pub fn s3() -> Self {
        let command = "env AWS_EC2_METADATA_DISABLED=true @installed -H 127.0.0.1 -p @port";
        let service = Self::start("moto_server", command, "");
        service.request("PUT /lake", &[]);
        service
    }

    /// Starts Apicurio Registry. Returns it with the URL of its Confluent API.
    pub fn schema_registry() -> (Self, String) {
        let command = "java -Xmx512m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:-UsePerfData -Djava.io.tmpdir=@own/
            -Dquarkus.http.host=127.0.0.1 -Dquarkus.http.port=@port -jar @installed/registry.jar";
        let service = Self::start("registry", command, "");
        service.request("GET /apis/ccompat/v7/subjects", &[]);
        let url = format!("http://{}/apis/ccompat/v7", service.address);
        (service, url)
    }

    /// Starts nginx, which logs requests as JSON in the file `requests`. It wants `Authorization: mill`.
    ///
    /// `/small` takes 20 bytes at most, `/slow` takes five requests per second, `/picky` has both limits,
    /// `/busy` asks for a pause of 3 s, and `/moved` redirects.
    pub fn nginx() -> Self {
        let settings = r#"daemon off; master_process off; pid @own/pid; events {}
            http {
                client_body_temp_path @own/t; proxy_temp_path @own/t; fastcgi_temp_path @own/t;
                uwsgi_temp_path @own/t; scgi_temp_path @own/t; client_body_buffer_size 1m;
                limit_req_zone $server_port zone=slow:1m rate=5r/s; limit_req_status 429;
                log_format body escape=json '{"status":$status,"key":"$http_idempotency_key","body":"$request_body"}';
                access_log @own/requests body;
                server {
                    listen 127.0.0.1:@port; listen 127.0.0.1:@secure ssl;
                    ssl_certificate @own/certificate.pem; ssl_certificate_key @own/key.pem;
                    if ($http_authorization !~ "^(Bearer )?mill$") { return 401; }
                    # Only a proxy reads the body. The inner proxy logs it before the outer proxy answers.
                    location = /done { access_log off; return 204; }
                    location = /logged { proxy_pass http://127.0.0.1:@port/done; }
                    location = / { access_log off; proxy_pass http://127.0.0.1:@port/logged; }
                    location = /small { client_max_body_size 20; proxy_pass http://127.0.0.1:@port/done; }
                    location = /slow { limit_req zone=slow; proxy_pass http://127.0.0.1:@port/done; }
                    location = /busy { add_header Retry-After 3 always; return 503; }
                    location = /picky { limit_req zone=slow; proxy_pass http://127.0.0.1:@port/small; }
                    location = /moved { return 302 /done; }
                }
            }"#;
        Self::start("nginx", "@installed/usr/sbin/nginx -e stderr -c @own/settings", settings)
    }

    /// Starts nginx before another server. It demands TLS and `Authorization: Bearer mill`.
    pub fn guard(upstream: &str) -> Self {
        let settings = r#"daemon off; master_process off; pid @own/pid; events {}
            http {
                client_body_temp_path @own/t; proxy_temp_path @own/t; fastcgi_temp_path @own/t;
                uwsgi_temp_path @own/t; scgi_temp_path @own/t; access_log @own/requests;
                server {
                    listen 127.0.0.1:@port ssl; ssl_certificate @own/certificate.pem; ssl_certificate_key @own/key.pem;
                    if ($http_authorization != "Bearer mill") { return 401; }
                    location / { proxy_set_header Authorization ""; proxy_pass http://@upstream; }
                }
            }"#;
        Self::start(
            "nginx",
            "@installed/usr/sbin/nginx -e stderr -c @own/settings",
            &settings.replace("@upstream", upstream),
        )
    }

    /// Starts NATS with JetStream and without TLS. The user `tide` with the password `m@ll` may not publish to `numbers.x`.
    pub fn nats_with_users() -> Self {
        let settings = r#"authorization { users = [{ user: tide, password: "m@ll", permissions: { publish: { deny: numbers.x } } }] }"#;
        Self::start(
            "nats-server",
            "@installed/usr/sbin/nats-server -a 127.0.0.1 -p @port -js -sd @own/ -c @own/settings",
            settings,
        )
    }

    /// Starts Redis with the password `mill`.
    pub fn redis() -> Self {
        let command = "@installed --bind 127.0.0.1 --port @port --dir @own/ --appendonly yes --appendfsync no
            --requirepass mill --tls-port @secure --tls-auth-clients no
            --tls-cert-file @own/certificate.pem --tls-key-file @own/key.pem";
        Self::start("redis-server", command, "")
    }

    pub fn redis_cli(&self, command: &str) -> String {
        output(
            Command::new("redis-cli")
                .args(["-u", &format!("redis://default:mill@{}", self.address)])
                .args(command.split(' ')),
        )
    }

    /// Starts NATS with JetStream and the token `mill`. Its only listener, at `address`, demands TLS.
    pub fn nats() -> Self {
        let command = "@installed/usr/sbin/nats-server -a 127.0.0.1 -p @port -js -sd @own/ --auth mill
            --tls --tlscert @own/certificate.pem --tlskey @own/key.pem";
        Self::start("nats-server", command, "")
    }
}

/// Returns the variables that point an S3 client at a local server, and at nothing else.
pub fn s3_options(address: &str) -> Vec<(&'static str, String)> {
    let endpoints = ["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "AWS_METADATA_ENDPOINT"]
        .map(|name| (name, format!("http://{address}")));
    let login = [("AWS_ACCESS_KEY_ID", "tide"), ("AWS_SECRET_ACCESS_KEY", "mill"), ("AWS_REGION", "us-east-1")];
    endpoints.into_iter().chain(login.map(|(name, value)| (name, value.to_owned()))).collect()
}
