//! `bench net`: measures TCP to another host, or over loopback, as the limit between broker and client.

use std::io;
use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use core_affinity::CoreId;
use serde_json::json;

use super::limit::{NetworkLimit, NetworkSource};
use super::net_traffic::{self, CONNECTIONS_MAX, Found, panicked};
use super::produce::seconds;
use super::report::Report;
use super::{OutputArgs, save};
use ringmain_base::compact::SortCompact;
use ringmain_base::units::{parse_bytes, parse_seconds};
use ringmain_command::options::parse_address;
use ringmain_command::{Failure, print_notice};
use ringmain_io::network_interface::{self, Link};

/// One connection rarely saturates a fast link, and cloud providers cap each connection.
const CONNECTIONS_DEFAULT: u16 = 4;
/// Shorter tests measure TCP's slow start.
const TIME_SURE_MIN: Duration = Duration::from_millis(500);
/// A measurement below this fraction of the link speed hit some other limit.
const LINK_SHARE_SURE_MIN: f64 = 0.8;

#[derive(Debug, Clone, Args)]
#[command(after_help = "\
The network's limit is measured against a second host. Without one, or with an address of this host,
the test runs over loopback, which measures the CPU and says nothing about a network interface.

Examples:
  ringmain bench net                                # loopback, and the interfaces' link speeds
  ringmain bench net --cores 2,3 --seconds 10 --json
  ringmain bench net --serve                        # on one host
  ringmain bench net --connect 10.0.0.7:5210        # on the other
  ringmain bench net --connect 10.0.0.7:5210 --save --data-dir /var/lib/ringmain")]
pub struct NetArgs {
    /// Run the server for `--connect` until Ctrl-C. It has no
    /// authentication: keep the port open only during the test.
    #[arg(long, value_name = "HOST:PORT", num_args = 0..=1, default_missing_value = "0.0.0.0:5210")]
    #[arg(value_parser = parse_address)]
    #[arg(conflicts_with_all = ["connect", "cores", "json", "histogram", "report", "save"])]
    serve: Option<String>,
    /// Address of a host running `ringmain bench net --serve` [default: loopback].
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
    connect: Option<String>,
    /// CPU cores for the receiver and sender; with `--connect`, for the sender only [default: the
    /// first two available cores].
    #[arg(long, value_delimiter = ',', num_args = 1..=2)]
    cores: Vec<usize>,
    /// Size of each write.
    #[arg(long, default_value = "256KiB", value_parser = parse_bytes)]
    piece_bytes: u64,
    /// Connections of the two tests that fill the link to a second host, one in each direction.
    #[arg(long, value_name = "NUMBER", default_value_t = CONNECTIONS_DEFAULT, requires = "connect")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(CONNECTIONS_MAX)))]
    connections: u16,
    /// Duration of each test: four over loopback, seven to a second host.
    #[arg(long, value_name = "SECONDS", default_value_t = 2.0, value_parser = parse_seconds)]
    seconds: f64,
    /// Save the limit in --data-dir, where the node's console finds it. A loopback rate is never
    /// saved, so it needs --connect.
    #[arg(long, requires = "data_dir")]
    save: bool,
    /// The node's data directory, for --save.
    #[arg(long, value_name = "DIR", requires = "save")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    pub output: OutputArgs,
}

/// Returns the cores that this process may use, sorted; never empty.
pub(super) fn own_cores() -> Vec<usize> {
    let mut cores: Vec<usize> = core_affinity::get_core_ids()
        .unwrap_or_default()
        .iter()
        .map(|core| core.id)
        .collect();
    cores.sort_compact();
    if cores.is_empty() {
        cores.push(0);
    }
    cores
}

pub fn run(args: &NetArgs) -> Result<Report, Failure> {
    let time = seconds(args.seconds, "seconds")?;
    if !(1..=64 << 20).contains(&args.piece_bytes) {
        return Err(Failure::usage("--piece-bytes must be from 1 to 64MiB"));
    }
    if let Some(address) = &args.serve {
        return serve_others(address).map_err(Failure::run);
    }
    let save_in = args.data_dir.as_deref().filter(|_| args.save);
    if let Some(dir) = save_in {
        save::check_data_dir(dir)?;
    }
    let own = own_cores();
    if let Some(core) = args.cores.iter().find(|core| !own.contains(core)) {
        return Err(Failure::usage(format!(
            "core {core} is not ours; choose --cores of {own:?}"
        )));
    }
    let plan = Plan {
        cores: args.cores.clone(),
        piece_bytes: args.piece_bytes as usize,
        connections: args.connections,
        time,
    };
    let (limit, mut report) = measure(args.connect.as_deref(), &plan)?;
    if let Some(dir) = save_in {
        report.set("saved", save::network(&limit, dir)?);
    }
    Ok(report)
}

/// Returns the network limit between this host and a broker, and the report of `bench net` if a measurement ran, which
/// takes about `budget`. `server` is the address of a `bench net --serve`.
///
/// With a server, measures against it. Otherwise measures loopback for a broker on this host, or takes the link speed
/// of the interface that leads to the broker; `None` if that interface is virtual.
pub fn find_limit(
    broker: &str,
    server: Option<&str>,
    budget: Duration,
) -> Result<(Option<NetworkLimit>, Option<Report>), Failure> {
    let address = broker.to_socket_addrs().ok().and_then(|mut it| it.next());
    let is_local = address.is_some_and(|it| network_interface::is_loopback(it.ip()));
    if server.is_none() && !is_local {
        let link = address.and_then(Link::towards);
        return Ok((link.as_ref().and_then(NetworkLimit::of_link), None));
    }
    let plan = Plan {
        cores: Vec::new(),
        piece_bytes: 256 << 10,
        connections: CONNECTIONS_DEFAULT,
        time: budget / if server.is_some() { 7 } else { 4 },
    };
    let (limit, report) = measure(server, &plan)?;
    if !is_local && limit.source == NetworkSource::Loopback {
        return Err(Failure::usage(
            "--net names this host, and the broker is on another; run `ringmain bench net --serve` on the broker's host",
        ));
    }
    Ok((Some(limit), Some(report)))
}

struct Plan {
    /// Empty for the default.
    cores: Vec<usize>,
    piece_bytes: usize,
    connections: u16,
    /// The duration of each test.
    time: Duration,
}

fn measure(server: Option<&str>, plan: &Plan) -> Result<(NetworkLimit, Report), Failure> {
    let cores = match plan.cores.is_empty() {
        true => own_cores(),
        false => plan.cores.clone(),
    };
    let (first, second) = (cores[0], *cores.get(1).unwrap_or(&cores[0]));
    let Some(name) = server else {
        let title = format!(
            "net: TCP over loopback (127.0.0.1), receiver on core {first}, sender on core {second}"
        );
        let found = with_own_server(first, |address| one_connection(address, second, plan));
        let found = found.map_err(|error| failed("127.0.0.1", &error))?;
        return Ok(loopback_report(title, &found));
    };
    let lost = |error| failed(name, &error);
    let address = net_traffic::reach(name).map_err(lost)?;
    let found = one_connection(address, first, plan).map_err(lost)?;
    if network_interface::is_loopback(address.ip()) {
        let title = format!("net: TCP over loopback ({name} is this host), sender on core {first}");
        return Ok(loopback_report(title, &found));
    }
    let core = plan.cores.first().copied();
    let (connections, time) = (plan.connections, plan.time);
    let rates = on_core(core, || {
        let sent = net_traffic::send_rate(address, connections, time)?;
        let alone = net_traffic::receive_rate(address, 1, time)?;
        let together = net_traffic::receive_rate(address, connections, time)?;
        Ok((sent, alone.max(together)))
    });
    let (sent, receive) = rates.map_err(lost)?;
    let link = Link::towards(address);
    let send = sent.max(faster(&found));
    let mut limit = NetworkLimit {
        source: NetworkSource::SecondHost,
        interface: link.as_ref().map(|it| it.interface.clone()),
        send,
        receive,
        unsure: Vec::new(),
    };
    limit.unsure = doubts(&limit, link.as_ref(), time);
    let mut report = Report::new("net", format!("net: TCP to {name}, sender on core {first}"));
    let shown = format!("{:.1} / {:.1}", limit.send, limit.receive);
    report.show("network limit, send / receive, MB/s", shown);
    for reason in &limit.unsure {
        report.show("warning: the limit is unsure", reason.clone());
    }
    add_rest(&mut report, &limit, link.as_slice(), &found);
    Ok((limit, report))
}

fn doubts(limit: &NetworkLimit, link: Option<&Link>, time: Duration) -> Vec<String> {
    let mut doubts = Vec::new();
    if time < TIME_SURE_MIN {
        doubts.push("the tests were very short; give more --seconds".to_owned());
    }
    let slower = limit.send.min(limit.receive) * 1e6;
    if let Some(share) = link.and_then(Link::bytes_per_second).map(|it| slower / it)
        && share < LINK_SHARE_SURE_MIN
    {
        doubts.push(format!(
            "it is {:.0} % of the link speed; try more --connections, or a faster second host",
            share * 100.0
        ));
    }
    doubts
}

fn loopback_report(title: String, found: &[Found; 2]) -> (NetworkLimit, Report) {
    let limit = NetworkLimit {
        source: NetworkSource::Loopback,
        interface: None,
        send: faster(found),
        receive: faster(found),
        unsure: Vec::new(),
    };
    let mut report = Report::new("net", title);
    let shown = "not measured: loopback uses no NIC; --connect to a second host".to_owned();
    report.show("network limit", shown);
    add_rest(&mut report, &limit, &Link::all(), found);
    (limit, report)
}

/// Returns the MB/s of the faster send method.
fn faster([copying, zero_copy]: &[Found; 2]) -> f64 {
    f64::max(
        copying.megabytes_per_second(),
        zero_copy.megabytes_per_second(),
    )
}

fn one_connection(address: SocketAddr, core: usize, plan: &Plan) -> io::Result<[Found; 2]> {
    on_core(Some(core), || {
        net_traffic::measure(address, plan.piece_bytes, plan.time)
    })
}

/// Uses a separate thread, because pinning is permanent.
fn on_core<T: Send>(
    core: Option<usize>,
    work: impl FnOnce() -> io::Result<T> + Send,
) -> io::Result<T> {
    std::thread::scope(|scope| {
        let working = scope.spawn(|| {
            if let Some(id) = core {
                core_affinity::set_for_current(CoreId { id });
            }
            work()
        });
        working.join().map_err(|_| panicked())?
    })
}

fn failed(address: &str, error: &io::Error) -> Failure {
    let reason = ringmain_client::error::io_reason(error);
    Failure::run(format!(
        "TCP to {address} failed: {reason}; does `ringmain bench net --serve` run there?"
    ))
}

fn add_rest(report: &mut Report, limit: &NetworkLimit, links: &[Link], found: &[Found; 2]) {
    let is_loopback = limit.source == NetworkSource::Loopback;
    report.set("loopback", is_loopback);
    report.set("limit", json!(limit));
    let mut rows = Vec::new();
    for link in links {
        let rate = link.bytes_per_second().map(|it| it / 1e6);
        let shown = match link.megabits_per_second.zip(rate) {
            Some((speed, rate)) => format!("{speed} Mbit/s, {rate:.0} MB/s of TCP payload"),
            None => "unknown: the interface is virtual or down".to_owned(),
        };
        report.show(&format!("link speed of {}", link.interface), shown);
        rows.push(json!({
            "interface": link.interface,
            "megabits_per_second": link.megabits_per_second,
            "megabytes_per_second": rate,
        }));
    }
    report.set("links", rows);
    let path = if is_loopback { "loopback " } else { "" };
    add_rows(report, &found[0], path, "");
    add_rows(
        report,
        &found[1],
        &format!("{path}zero-copy "),
        "zero_copy_",
    );
}

fn add_rows(report: &mut Report, found: &Found, label: &str, prefix: &str) {
    let rate = found.megabytes_per_second();
    let key = format!("{prefix}megabytes_per_second");
    report.add_number(&format!("{label}throughput, MB/s"), &key, rate, 0);
    let cost = found.usage.client_cpu_seconds * 1e9 / found.bytes.max(1) as f64;
    let key = format!("{prefix}cpu_seconds_per_gigabyte");
    let cost_label = format!("{label}CPU-s/GB of this host's ends");
    report.add_number(&cost_label, &key, cost, 3);
    let key = format!("{prefix}round_trip_ms");
    let trip_label = format!("{label}round trip of 1 KiB");
    report.add_latency(&trip_label, &key, &found.round_trip);
    let share = found.usage.foreign_cpu_share;
    let key = format!("{prefix}foreign_cpu_share");
    let others = format!("{label}CPU of others");
    report.add_share(&others, &key, share);
    report.set(&format!("{prefix}steal_share"), found.usage.steal_share);
}

/// Runs a client against a loopback server on `core`.
fn with_own_server<T>(
    core: usize,
    client: impl FnOnce(SocketAddr) -> io::Result<T>,
) -> io::Result<T> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let (address, served) = (listener.local_addr()?, listener.try_clone()?);
    std::thread::spawn(move || {
        core_affinity::set_for_current(CoreId { id: core });
        // The client sees the same failures, and reports them.
        net_traffic::serve(&served, |_| {})
    });
    let found = client(address);
    rustix::net::shutdown(&listener, rustix::net::Shutdown::Read)?;
    found
}

fn serve_others(address: &str) -> Result<Report, String> {
    let cannot = |error: io::Error| {
        let reason = error.kind();
        format!("cannot listen at {address}: {reason}; give a free HOST:PORT of this host")
    };
    let listener = TcpListener::bind(address).map_err(cannot)?;
    let address = listener.local_addr().map_err(cannot)?;
    print_notice(&format!("serving `bench net --connect` at {address}"));
    let on_lost = |error: &io::Error| print_notice(&format!("a client was lost: {}", error.kind()));
    Err(cannot(net_traffic::serve(&listener, on_lost)))
}
