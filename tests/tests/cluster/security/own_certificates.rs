//! Certificates from the operator's CA, made and checked with OpenSSL.

use std::fs;
use std::process::{Command, Stdio};

use anyhow::Result;
use tidemill_test_servers::poll;

use super::site::{REMOTE, TestDeployment, succeeded};

fn openssl(site: &TestDeployment, words: &str) -> Result<String> {
    succeeded(Command::new("openssl").args(words.split(' ')).current_dir(site.path("")).stdin(Stdio::null()).output()?)
}

/// Creates `FILE.pem` and `FILE.key` for a server.
fn issue(site: &mut TestDeployment, file: &str, role: &str, server: &str) -> Result<String> {
    let host = site.host(server);
    let words = format!(
        "req -x509 -CA ca.pem -CAkey ca.key -newkey rsa:2048 -nodes -keyout {file}.key -out {file}.pem -subj /CN={file} \
         -addext basicConstraints=CA:false -addext subjectAltName=URI:tidemill://shop/{role}/{server},IP:{host}"
    );
    openssl(site, &words)
}

/// Returns OpenSSL's description of a strictly verified connection.
fn connect(site: &mut TestDeployment, server: &str, port: &str) -> Result<String> {
    let host = site.host(server);
    openssl(
        site,
        &format!(
            "s_client -connect {} -CAfile ca.pem -verify_return_error -verify_ip {host}",
            site.address(server, port)
        ),
    )
}

async fn start(site: &mut TestDeployment, server: &str, file: &str, options: &[&str]) -> Result<()> {
    let files = [format!("-Dsecurity.certificate={file}.pem"), format!("-Dsecurity.key={file}.key")];
    site.start(server, &[&["-Dsecurity.ca=ca.pem", &files[0], &files[1]], options].concat()).await
}

#[tokio::test]
async fn certificate_files_reload_and_mismatched_pairs_are_refused() -> Result<()> {
    let mut site = TestDeployment::new()?;
    openssl(&site, "req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.pem -subj /CN=shop")?;
    for (file, server) in [("c1", "c1"), ("c2", "c2"), ("renewed", "c1"), ("browser", "c1")] {
        issue(&mut site, file, "coordinator", server)?;
    }
    issue(&mut site, "w1", "taskmanager", "w1")?;
    site.write("ca.pem", format!("\u{feff}{}", site.text("ca.pem").replace('\n', "\r\n")))?;
    let browser = ["-Dcoordinator.http.certificate=browser.pem", "-Dcoordinator.http.key=browser.key"];
    start(&mut site, "c1", "c1", &browser).await?;
    site.run("own", "cluster init")?;
    site.add_user("admin", "admin")?;
    site.set_secret("admin", "db", "abc")?;
    let wrong = start(&mut site, "c2", "w1", &[]).await;
    assert!(wrong.is_err_and(|error| error.to_string().contains("URI:tidemill://CLUSTER/coordinator/c2")));
    start(&mut site, "c2", "c2", &[REMOTE]).await?;
    site.run("admin", &format!("cluster add {}", site.address("c2", "raft")))?;
    site.change_members("admin", "cluster transfer-leader c2").await?;
    let addresses = format!("-Dcoordinator.addresses={}", site.address("c1", "client"));
    start(&mut site, "w1", "w1", &[REMOTE, &addresses]).await?;
    assert!(connect(&mut site, "c1", "http")?.contains(&site.text("browser.pem")));

    let first = site.text("c1.pem");
    fs::copy(site.path("renewed.pem"), site.path("c1.pem"))?;
    site.until_logged("c1", "the previous certificate stays in use").await?;
    assert!(connect(&mut site, "c1", "client")?.contains(&first));
    fs::copy(site.path("renewed.key"), site.path("c1.key"))?;
    let look = format!("s_client -connect {}", site.address("c1", "client"));
    let renewed = || async { openssl(&site, &look).ok().filter(|shown| shown.contains(&site.text("renewed.pem"))) };
    poll("the new certificate is served", renewed).await?;
    assert!(site.run("admin", "run JOB -- secret db")?.contains("cba"));
    site.refused("admin", "security rotate-ca", "security.certificate")
}

#[tokio::test]
async fn openssl_verifies_certificates_across_a_ca_rotation() -> Result<()> {
    let mut site = TestDeployment::secured(1, 1, &[]).await?;
    site.run("admin", "security rotate-ca")?;
    for ca in [site.text("keys/ca.pem"), site.run("admin", "security ca")?] {
        site.write("ca.pem", ca)?;
        for server in ["c1", "w1"] {
            assert!(connect(&mut site, server, "http")?.contains("Verification: OK"));
        }
    }
    Ok(())
}
