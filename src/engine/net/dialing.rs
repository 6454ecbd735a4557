//! Tries every address of a host name, on a shard or on tokio.

use std::future::{pending, poll_fn};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use futures_lite::future::or;

/// The delay before the next attempt starts in parallel, as RFC 8305 recommends.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Returns the result of the first attempt that succeeds, or all errors. An attempt should include the handshake, so
/// that reaching the wrong server counts as a failure. The caller must apply a timeout.
pub async fn first_success<T, E, Attempt, Sleep>(
    addresses: Vec<SocketAddr>,
    attempt: impl Fn(SocketAddr) -> Attempt,
    sleep: impl Fn(Duration) -> Sleep,
) -> Result<T, Vec<E>>
where
    Attempt: Future<Output = Result<T, E>>,
    Sleep: Future<Output = ()>,
{
    let mut untried = addresses.into_iter();
    let mut running: Vec<Pin<Box<Attempt>>> = Vec::new();
    let mut errors = Vec::new();
    loop {
        if let Some(address) = untried.next() {
            running.push(Box::pin(attempt(address)));
        }
        if running.is_empty() {
            return Err(errors);
        }
        let ended = poll_fn(|context| {
            for index in 0..running.len() {
                if let Poll::Ready(result) = running[index].as_mut().poll(context) {
                    drop(running.remove(index));
                    return Poll::Ready(Some(result));
                }
            }
            Poll::Pending
        });
        let delay = (untried.len() > 0).then(|| sleep(ATTEMPT_DELAY));
        let next_is_due = async move {
            match delay {
                Some(delay) => delay.await,
                None => pending().await,
            }
            None
        };
        match or(ended, next_is_due).await {
            Some(Ok(connection)) => return Ok(connection),
            Some(Err(error)) => errors.push(error),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{block_on, yield_now};

    use super::*;

    #[test]
    fn neither_a_failure_nor_silence_keeps_later_addresses_from_being_tried() {
        const SILENT: u16 = 0;
        const WORKS: u16 = 9;
        let attempt = |address: SocketAddr| async move {
            match address.port() {
                SILENT => pending().await,
                WORKS => Ok(WORKS),
                port => Err(port),
            }
        };
        for (ports, expected) in [
            (vec![WORKS, 1], Ok(WORKS)),
            (vec![1, SILENT, 2, SILENT, WORKS], Ok(WORKS)),
            (vec![1, 2], Err(vec![1, 2])),
            (vec![], Err(vec![])),
        ] {
            let addresses = ports
                .iter()
                .map(|it| SocketAddr::from(([127, 0, 0, 1], *it)));
            let result = block_on(first_success(addresses.collect(), attempt, |_| yield_now()));
            assert_eq!(result, expected, "{ports:?}");
        }
    }
}
