//! A client's connection from TLS and log-in to its end.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringmain_base::log::debug;

use super::sasl::{Handled, SaslLogin, SaslSession, Verdict};
use crate::net::frame_reader::FrameReader;
use crate::net::tls::TlsSession;
use crate::net::transport::Transport;
use crate::net::{
    ConnectionContext, ConnectionUnsent, Frame, Outcome, Reply, ReplyCharge, RequestBudget,
    SentBytes, Service, Started, reply,
};
use crate::shard::connections::Clients;
use crate::shard::messages::{ShardDisk, SharedFile};
use ringmain_io::executor;
use ringmain_io::socket::Socket;
use ringmain_io::workers::{self, Lane};
use ringmain_observability::ShardMetrics;
use ringmain_observability::request_trace::now_ns;
use ringmain_security::listener::ListenerSecurity;
use ringmain_security::{ANONYMOUS, audit};

pub(super) type File = <ShardDisk as ringmain_io::disk::Disk>::File;

/// The timeout for the TLS handshake, and separately for the SASL login.
const LOGIN_TIME_MAX: Duration = Duration::from_secs(10);

/// Separates the first response of a re-authentication from the preceding responses. If the Java client decrypts both
/// at once, it leaves the later one in its buffer until its request times out.
const REAUTHENTICATION_PAUSE: Duration = Duration::from_millis(20);

/// A connection after its TLS handshake, if its listener has TLS.
pub(crate) struct Established {
    pub transport: Transport,
    /// The principal from the client's certificate.
    pub principal: Rc<str>,
}

/// Returns `None` if the connection has failed, after logging that. Once the client has begun a TLS handshake, the
/// handshake waits for `turn`. That wait does not count against the client's timeout.
pub(super) async fn establish(
    listener: &ListenerSecurity,
    socket: &Rc<Socket>,
    lane: Lane,
    turn: impl Future<Output = ()>,
    metrics: &ShardMetrics,
) -> Option<Established> {
    let loaded = listener.current();
    let Some(tls) = &loaded.tls else {
        let (transport, principal) = (Transport::plain(Rc::clone(socket)), ANONYMOUS.into());
        return Some(Established {
            transport,
            principal,
        });
    };
    let accepted_at = Instant::now();
    let Ok(Ok(Some(_))) = executor::timeout(LOGIN_TIME_MAX, socket.peek()).await else {
        debug!(peer = %socket.peer(), "a connection began no TLS handshake");
        return None;
    };
    let time_left = LOGIN_TIME_MAX.saturating_sub(accepted_at.elapsed());
    turn.await;
    let invalid = |reason: String| io::Error::new(io::ErrorKind::InvalidData, reason);
    // Boxed, so that the task of an established connection does not retain memory for the handshake.
    let handshake = Box::pin(async {
        let connection = rustls::ServerConnection::new(tls.config()).map_err(io::Error::other)?;
        let session = TlsSession::handshake(socket, connection.into(), lane).await?;
        let principal = listener.principal_of(tls, session.connection());
        let principal: Rc<str> = principal.map_err(invalid)?.into();
        if &*principal != ANONYMOUS {
            metrics.count_successful_authentication();
        }
        let transport = Transport::new(Rc::clone(socket), Some(session));
        io::Result::Ok(Established {
            transport,
            principal,
        })
    });
    match executor::timeout(time_left, handshake).await {
        Ok(Ok(established)) => return Some(established),
        Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => {
            metrics.count_failed_authentication();
            audit::login_failed(
                socket.peer().ip(),
                listener.name(),
                "TLS",
                None,
                &error.to_string(),
            );
            executor::sleep(loaded.failure_delay).await;
        }
        Ok(Err(error)) => {
            debug!(peer = %socket.peer(), %error, "a connection ended in its TLS handshake")
        }
        Err(_) => debug!(peer = %socket.peer(), "a TLS handshake took too long"),
    }
    None
}

/// The broker's service behind one connection's SASL state.
pub struct Session<S> {
    service: Rc<S>,
    clients: Rc<Clients>,
    sasl: Option<RefCell<SaslSession>>,
}

impl<S: Service<File>> Session<S> {
    pub fn new(
        service: Rc<S>,
        clients: Rc<Clients>,
        listener: &Arc<ListenerSecurity>,
        socket: &Socket,
    ) -> Self {
        let sasl = || RefCell::new(SaslSession::new(Arc::clone(listener), socket.peer().ip()));
        let sasl = listener.protocol().has_sasl().then(sasl);
        Self {
            service,
            clients,
            sasl,
        }
    }

    pub(crate) fn is_authenticating(&self) -> bool {
        self.sasl.is_some() && self.login().is_none()
    }

    /// As [`SaslSession::login`]; `None` without SASL.
    pub(crate) fn login(&self) -> Option<SaslLogin> {
        self.sasl.as_ref()?.borrow().login()
    }

    pub(crate) fn is_revocable(&self) -> bool {
        (self.sasl.as_ref()).is_some_and(|it| it.borrow().is_revocable())
    }

    pub(crate) fn has_altered_users(&self) -> bool {
        (self.sasl.as_ref()).is_some_and(|it| it.borrow().has_altered_users())
    }

    /// As [`SaslSession::revocation`].
    pub(crate) fn revocation(&self) -> Option<&'static str> {
        self.sasl.as_ref()?.borrow().revocation()
    }

    /// As [`SaslSession::resume`].
    pub(crate) fn resume(&self, principal: &Rc<str>, login: SaslLogin) {
        if let Some(sasl) = &self.sasl {
            sasl.borrow_mut().resume(principal, login);
        }
    }

    /// Serves one small request at a time until the client has logged in, and sets the principal. `reader` must have
    /// the pre-login limits. An error is the reason to close the connection.
    pub(crate) async fn log_in(
        &self,
        reader: &mut FrameReader,
        context: &mut ConnectionContext,
        unsent: &Rc<ConnectionUnsent>,
    ) -> Result<(), String> {
        let Some(sasl) = &self.sasl else {
            return Ok(());
        };
        let (transport, charge) = (reader.transport().clone(), Rc::new(unsent.charge()));
        let exchange = Box::pin(async {
            loop {
                let frame = reader.next().await.map_err(|error| error.to_string())?;
                self.count_received(frame.bytes.len() as u64 + 4);
                charge.trace().received(reader.read_at_ns());
                let outcome = match self.start(context, frame, &charge).await {
                    Started::Done(outcome) => outcome,
                    Started::Pending(outcome) | Started::Alone(outcome) => outcome.await,
                };
                charge.trace().ready();
                match outcome {
                    Outcome::Reply(response) => {
                        let sent =
                            reply::send_to_client::<File>(&transport, response, &charge, None)
                                .await;
                        self.count_sent(sent.map_err(|error| error.to_string())?);
                        charge.trace().finish(Some(now_ns()));
                    }
                    Outcome::Nothing => {}
                    Outcome::Close(reason) => return Err(reason),
                }
                if let Some(principal) = sasl.borrow().principal() {
                    return Ok(Rc::clone(principal));
                }
                if sasl.borrow().has_failed() {
                    return Err("the log-in has failed".to_owned());
                }
                executor::yield_if_needed().await;
            }
        });
        let principal = executor::timeout(LOGIN_TIME_MAX, exchange).await;
        context.principal =
            principal.map_err(|_| format!("no log-in within {LOGIN_TIME_MAX:?}"))??;
        self.clients.metrics.count_successful_authentication();
        Ok(())
    }
}

impl<S> Drop for Session<S> {
    fn drop(&mut self) {
        if self
            .sasl
            .as_ref()
            .is_some_and(|it| it.borrow().audit_pending_refusal())
        {
            self.clients.metrics.count_failed_authentication();
        }
    }
}

/// The memory for requests of more than 32 KiB that clients of one listener send to one core before they log in.
pub(super) fn login_budget() -> RequestBudget {
    RequestBudget::new(1 << 20)
}

impl<S: Service<File>> Service<File> for Session<S> {
    async fn start(
        &self,
        context: &ConnectionContext,
        frame: Frame,
        charge: &Rc<ReplyCharge>,
    ) -> Started<SharedFile> {
        let Some(sasl) = &self.sasl else {
            return self.service.start(context, frame, charge).await;
        };
        if sasl.borrow().has_failed() {
            return Started::Done(Outcome::Close("the log-in has failed".to_owned()));
        }
        if let Some((api, header)) = sasl.borrow().request_in(&frame.bytes) {
            let (observer, client_id) =
                (self.clients.request_observer(), header.client_id.as_deref());
            charge
                .trace()
                .begin(observer, api, context.peer, &context.principal, client_id);
        }
        let was_logged_in = sasl.borrow().is_logged_in();
        if sasl.borrow().delegation_token().is_some() {
            charge.mark_token_session();
        }
        let handled = sasl.borrow_mut().handle(&frame.bytes);
        let verdict = match handled {
            Handled::Decided(verdict) => verdict,
            Handled::Blocks(step) => {
                let stepped = Box::pin(workers::run(Lane::Handshake, || step.run())).await;
                sasl.borrow_mut().finish(stepped)
            }
        };
        let respond = |bytes| Outcome::Reply(Reply::from_bytes(bytes));
        Started::Done(match verdict {
            Verdict::Serve => return self.service.start(context, frame, charge).await,
            Verdict::Respond(bytes) if was_logged_in => {
                let charge = Rc::clone(charge);
                return Started::Pending(Box::pin(async move {
                    // Runs in a task, because this future is not polled while earlier responses wait for the socket.
                    executor::spawn_local(executor::sleep(REAUTHENTICATION_PAUSE)).await;
                    charge.trace().ready();
                    respond(bytes)
                }));
            }
            Verdict::Respond(bytes) => respond(bytes),
            Verdict::Proceed => Outcome::Nothing,
            Verdict::Fail(response) => {
                self.clients.metrics.count_failed_authentication();
                let delay = sasl.borrow().failure_delay();
                executor::sleep(delay).await;
                charge.mark_last();
                match response {
                    Some((error, bytes)) => {
                        charge.trace().error(error.code());
                        respond(bytes)
                    }
                    None => Outcome::Close("the log-in has failed".to_owned()),
                }
            }
            Verdict::Close(reason) => {
                self.clients.metrics.count_failed_authentication();
                sasl.borrow().audit("SASL", None, &reason);
                Outcome::Close(reason)
            }
        })
    }

    fn count_received(&self, bytes: u64) {
        self.service.count_received(bytes);
    }

    fn count_sent(&self, bytes: SentBytes) {
        self.service.count_sent(bytes);
    }
}
