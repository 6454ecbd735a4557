//! Name lookups for HTTP clients. ureq's own resolver panics if the system refuses the thread that it needs for a timeout.

use std::sync::mpsc;
use std::thread;

use ureq::Error;
use ureq::config::Config;
use ureq::http::Uri;
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::NextTimeout;
use ureq::unversioned::transport::time::Duration;

#[derive(Debug)]
pub(super) struct FallibleResolver;

impl Resolver for FallibleResolver {
    fn resolve(
        &self,
        uri: &Uri,
        config: &Config,
        timeout: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, Error> {
        let (uri, config, (sender, resolved)) = (uri.clone(), config.clone(), mpsc::channel());
        let unlimited = NextTimeout {
            after: Duration::NotHappening,
            ..timeout
        };
        let resolve = move || DefaultResolver::default().resolve(&uri, &config, unlimited);
        thread::Builder::new().spawn(move || drop(sender.send(resolve())))?;
        let resolved = resolved.recv_timeout(*timeout.after);
        resolved.map_err(|_| Error::Timeout(timeout.reason))?
    }
}
