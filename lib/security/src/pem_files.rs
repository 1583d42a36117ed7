//! Certificates that the operator provides as PEM files. They are read again while the process runs.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use tidemill_model::security::Trust;
use webpki::KeyUsage;

use crate::tls::certified;
use crate::{Error, Member, SecurityContext, Tls, files};

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PemFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

impl PemFiles {
    fn read(&self) -> Result<Arc<CertifiedKey>, Error> {
        let key = PrivateKeyDer::from_pem_slice(files::ascii(&files::read(&self.key)?).as_bytes());
        let key =
            key.map_err(|_| Error::content(&self.key, "the file holds no private key; save it as unencrypted PEM"))?;
        certified(certificates(&self.certificate)?, key).map_err(|error| {
            Error::content(
                &self.key,
                format!("{error}; give the private key that matches {}", self.certificate.display()),
            )
        })
    }

    /// Reads the files, and applies the checks that peers will apply.
    fn read_member(&self, authorities: &Path, own: &Member) -> Result<Tls, Error> {
        let certified = self.read()?;
        let certificate = certified.end_entity_cert()?;
        let Some((cluster, _)) = Member::claimed(certificate).filter(|(_, member)| member == own) else {
            let reason =
                format!("the certificate is not for this process; add the alternative name URI:{}", own.uri("CLUSTER"));
            return Err(Error::content(&self.certificate, reason));
        };
        let trust = Trust { cluster, authorities: certificates(authorities)?.iter().map(|der| der.to_vec()).collect() };
        for usage in [KeyUsage::server_auth(), KeyUsage::client_auth()] {
            Member::verify(&trust, certificate, &certified.cert[1..], usage).map_err(|reason| {
                let advice = format!("issue it from {} for serverAuth and clientAuth", authorities.display());
                Error::content(&self.certificate, format!("{reason}; {advice}"))
            })?;
        }
        Ok(Tls { trust: Arc::new(trust), own: Some(certified) })
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let text = files::ascii(&files::read(path)?);
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let found = found.ok().filter(|found| !found.is_empty());
    found.ok_or_else(|| Error::content(path, "the file holds no complete certificate; save it as PEM"))
}

impl SecurityContext {
    /// Installs the configured certificate files, if there are any.
    ///
    /// # Errors
    ///
    /// Fails if the files do not fit each other or `own`. The installed certificate then remains.
    pub fn load_files(&self, own: &Member) -> Result<(), Error> {
        if let Some((files, authorities)) = &self.settings().own_certificate {
            self.install(files.read_member(authorities, own)?);
        }
        if let Some(files) = &self.settings().browser_certificate {
            self.install_for_browsers(files.read()?);
        }
        Ok(())
    }

    /// Repeats [`load_files`](Self::load_files) forever, and logs each new problem once.
    pub async fn reload_files(self, own: Member) {
        let (mut logged, mut alarmed): (Option<String>, Option<String>) = (None, None);
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let problem = self.load_files(&own).err().map(|error| error.to_string());
            if let Some(problem) = problem.as_ref().filter(|_| problem != logged) {
                tracing::warn!("the previous certificate stays in use: {problem}");
            }
            logged = problem;
            let alarm = self.expiry_alarm();
            alarm.iter().filter(|_| alarm != alarmed).for_each(|alarm| tracing::warn!("{alarm}"));
            alarmed = alarm;
        }
    }
}
