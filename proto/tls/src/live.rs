//! Reloads the TLS files when they change, so that certificates can be replaced without a restart. Invalid files never
//! replace the ones in use.

use std::{sync::Arc, time::Duration};

use tokio::{sync::watch, task::spawn_blocking, time::sleep};
use tracing::{error, info, warn};

use crate::{
    files::{Loaded, TlsError, TlsFiles},
    metrics::TlsMetrics,
    role::Role,
    trust::Revoked,
};

/// The interval between checks for changed files.
pub const CHECK_PERIOD: Duration = Duration::from_secs(2);
/// A warning is logged for a certificate that expires within this time.
const EXPIRES_SOON_S: i64 = 7 * 24 * 3_600;
/// How often the warning about an expiring or expired certificate is repeated.
const WARN_PERIOD: Duration = Duration::from_secs(3_600);

/// The most recent valid contents of the TLS files.
#[derive(Clone)]
pub struct Live {
    newest: watch::Receiver<Arc<Loaded>>,
}

impl Live {
    /// Loads the files and watches them until this value's last clone is dropped. The certificate must have this role.
    pub async fn start(files: TlsFiles, role: Role, metrics: TlsMetrics) -> Result<Self, TlsError> {
        let loaded = files.load()?;
        loaded.require(&files, role)?;
        metrics
            .certificate_expires_timestamp_seconds
            .set(loaded.leaf.expires_unix_s);
        let (sender, newest) = watch::channel(Arc::new(loaded));
        let watcher = Watcher {
            files,
            role,
            metrics,
            newest: sender,
            refused: None,
        };
        tokio::spawn(watcher.run());
        Ok(Self { newest })
    }

    /// The TLS configuration currently in use.
    pub fn current(&self) -> Arc<Loaded> {
        self.newest.borrow().clone()
    }

    /// The certificates and console links that this daemon refuses.
    pub fn revoked(&self) -> Revoked {
        self.newest.borrow().revoked.clone()
    }

    /// Waits until newer files than those last seen are in use. Never returns if the watcher has stopped.
    pub async fn changed(&mut self) {
        if self.newest.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

struct Watcher {
    files: TlsFiles,
    role: Role,
    metrics: TlsMetrics,
    newest: watch::Sender<Arc<Loaded>>,
    /// Why the files were unusable at the last check, and whether that has been logged.
    refused: Option<(TlsError, bool)>,
}

impl Watcher {
    async fn run(mut self) {
        let mut until_warning = Duration::ZERO;
        loop {
            if until_warning.is_zero() {
                self.warn_of_expiry();
                until_warning = WARN_PERIOD;
            }
            tokio::select! {
                () = sleep(CHECK_PERIOD) => {}
                () = self.newest.closed() => return,
            }
            until_warning = until_warning.saturating_sub(CHECK_PERIOD);
            self.look().await;
        }
    }

    async fn look(&mut self) {
        let (files, role, used) = (self.files.clone(), self.role, self.newest.borrow().clone());
        let load = move || {
            let contents = files.read()?;
            if contents == used.contents {
                return Ok(None);
            }
            let loaded = files.build_with(contents, used.revoked.clone())?;
            loaded.require(&files, role)?;
            Ok(Some(loaded))
        };
        // The task fails only when the runtime is shutting down.
        let Ok(outcome) = spawn_blocking(load).await else {
            return;
        };
        match outcome {
            Ok(None) => self.usable(),
            Ok(Some(loaded)) => {
                self.usable();
                info!(
                    certificate = %self.files.certificate.display(),
                    name = %loaded.leaf.identity,
                    days_left = loaded.remaining_s() / 86_400,
                    "reloaded the changed certificate files"
                );
                let expires = &self.metrics.certificate_expires_timestamp_seconds;
                expires.set(loaded.leaf.expires_unix_s);
                self.metrics.certificate_reloads.inc();
                self.newest.send_replace(Arc::new(loaded));
            }
            Err(why) => self.unusable(why),
        }
    }

    fn usable(&mut self) {
        self.refused = None;
        self.metrics.certificate_reload_failed.set(0);
    }

    /// Logs an error once, if it is still there at the next check. Files briefly mismatch when replaced one by one.
    fn unusable(&mut self, why: TlsError) {
        match &mut self.refused {
            Some((before, logged)) if *before == why => {
                if !*logged {
                    *logged = true;
                    self.metrics.certificate_reload_failed.set(1);
                    error!(
                        %why,
                        "the changed certificate files cannot be used, so the previous ones stay in use: write the certificate, key and CA files again"
                    );
                }
            }
            _ => self.refused = Some((why, false)),
        }
    }

    fn warn_of_expiry(&self) {
        let used = self.newest.borrow().clone();
        let certificate = self.files.certificate.display();
        match used.remaining_s() {
            left_s if left_s <= 0 => error!(
                %certificate,
                "the certificate has expired, so peers reject it: create a new one with `vtctl pki rotate` and replace the file"
            ),
            left_s if left_s <= EXPIRES_SOON_S => warn!(
                %certificate,
                hours_left = left_s / 3_600,
                "the certificate expires soon: create a new one with `vtctl pki rotate` and replace the file"
            ),
            _ => {}
        }
    }
}
