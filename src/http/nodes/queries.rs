//! Sends statistics queries to all nodes, and responds to those of other nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::{Nodes, handshake};
use ringmain_base::NodeId;
use ringmain_base::compact::CollectCompact;
use ringmain_engine::net::console_link::{Purpose, REQUEST_BYTES_MAX};
use ringmain_engine::shard::connections::StatsQuery;
use ringmain_status::AdminState;
use ringmain_status::stats::{self, Query, QueryResponse};

const QUEUE_TIME_MAX: Duration = Duration::from_secs(2);
/// The response timeout for a live node.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(5);

/// Each round takes a thread for every node.
static ROUNDS: Semaphore = Semaphore::const_new(8);

impl Nodes {
    pub(crate) async fn query_all(
        self: &Arc<Self>,
        query: Query,
    ) -> Vec<(NodeId, Result<QueryResponse, String>)> {
        let mut nodes: BTreeSet<NodeId> = self
            .state
            .image()
            .brokers()
            .map(|it| it.id)
            .collect_compact();
        nodes.insert(self.own_id);
        let Ok(Ok(permit)) = timeout(QUEUE_TIME_MAX, ROUNDS.acquire()).await else {
            let busy = |node| (node, Err("the console is busy; try again".to_owned()));
            return nodes.into_iter().map(busy).collect();
        };
        let round = Arc::new((query, permit));
        let start = |node| {
            let (this, round) = (Arc::clone(self), Arc::clone(&round));
            (
                node,
                spawn_blocking(move || this.query_node(node, &round.0)),
            )
        };
        let asking: Vec<_> = nodes.into_iter().map(start).collect();
        let mut answers = Vec::new();
        for (node, task) in asking {
            answers.push((node, task.await.unwrap_or_else(|it| Err(it.to_string()))));
        }
        answers
    }

    fn query_node(&self, node: NodeId, query: &Query) -> Result<QueryResponse, String> {
        if node == self.own_id {
            return Ok(stats::answer(&self.state, query));
        }
        let query = serde_json::to_string(query).map_err(|it| it.to_string())?;
        if query.len() >= REQUEST_BYTES_MAX {
            return Err("the query is too long".to_owned());
        }
        let mut stream = match self.query_streams.take(&node).filter(|it| !it.has_input()) {
            Some(stream) => stream,
            None => self.connect(node, Purpose::Stats)?,
        };
        let failed = |error| self.failed(node, &error);
        handshake::send(&mut stream, &query).map_err(failed)?;
        self.await_response(node, &stream, RESPONSE_TIME_MAX)?;
        let response: Result<String, String> = handshake::receive(&mut stream).map_err(failed)?;
        self.query_streams.put(node, stream);
        let json = response.map_err(|it| format!("node {node} cannot be asked: {it:.500}"))?;
        serde_json::from_str(&json).map_err(|_| {
            format!("the response of node {node} is unreadable; run one release on all nodes")
        })
    }
}

/// Responds to the queries that the shards forward, one at a time.
pub(super) async fn serve(state: AdminState, queries: flume::Receiver<StatsQuery>) {
    while let Ok((query, response)) = queries.recv_async().await {
        let state = state.clone();
        let _ = spawn_blocking(move || drop(response.try_send(respond(&state, &query)))).await;
    }
}

fn respond(state: &AdminState, query: &str) -> Result<String, String> {
    let query = serde_json::from_str(query)
        .map_err(|_| "it does not know the query; run one release on all nodes")?;
    serde_json::to_string(&stats::answer(state, &query)).map_err(|it| it.to_string())
}
