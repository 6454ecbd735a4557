use super::*;

#[test]
fn requests_that_store_nothing_do_not_keep_series() {
    let (mut node, client) = (Node::new(), &client(1));
    node.push_gauges(client, 1);
    for second in 1..=60 {
        assert_eq!(node.series().len(), 1, "{second}");
        node.pass_ms(1000);
        node.subscribe(client).unwrap();
    }
    assert_eq!(node.series(), [""; 0]);
    assert_eq!(node.lines("ringmain_client_series_bytes "), ["0"]);
    assert_eq!(node.lines("ringmain_client_instances "), ["1"]);
}

#[test]
fn the_byte_limit_includes_help_and_type_lines() {
    let mut node = Node::new();
    node.bytes_max = 256 << 10;
    let page_bytes = |node: &Node| node.lines("").iter().map(|it| it.len() + 1).sum::<usize>();
    let empty_bytes = page_bytes(&node);
    for number in 10..50 {
        let names = Vec::from_iter((0..100).map(|it| format!("{number}.{it:0190}")));
        let points = names.iter().map(|it| (&**it, Kind::Gauge, &[][..], 1.0));
        node.push(&client(number), &Vec::from_iter(points));
    }
    let bytes = page_bytes(&node) - empty_bytes;
    assert!(bytes <= node.bytes_max, "{bytes}");
    assert!(bytes > node.bytes_max * 3 / 4, "{bytes}");
}

#[test]
fn the_least_recent_instances_of_the_largest_source_are_evicted() {
    let (mut shares, now) = (shares::Shares::default(), Instant::now());
    let at = |seconds| now + Duration::from_secs(seconds);
    let [first, second, empty] = [1, 2, 3].map(|it| client(it).key());
    let (bob, newcomer) = (of_bob(4).key(), on_another_host(5).source());
    shares.add(&empty, at(0), 0);
    shares.add(&bob, at(1), 30);
    shares.add(&second, at(2), 20);
    shares.add(&first, at(3), 20);
    assert_eq!(shares.victim(&newcomer, 39), Some(second.clone()));
    assert_eq!(shares.victim(&newcomer, 40), None);
    assert_eq!(shares.victim(&bob.source, 10), None);
    shares.remove(&second, at(2), 20);
    assert_eq!(shares.victim(&newcomer, 1), Some(bob));
    assert_eq!(shares.total(), 50);
}

#[test]
fn a_source_gets_a_quarter_of_a_core_whatever_ids_and_connections_it_uses() {
    let (mut budget, now) = (CpuBudget::default(), Instant::now());
    for number in 0..5 {
        assert_eq!(budget.admit(&client(number), now), Ok(()));
        budget.charge(&client(number), Duration::from_millis(500), now);
    }
    let after = |ms| budget.admit(&client(9), now + Duration::from_millis(ms));
    assert_eq!(after(1999), Err(ThrottlingQuotaExceeded));
    assert_eq!(after(2000), Ok(()));
    assert_eq!(budget.admit(&of_bob(9), now), Ok(()));
    assert_eq!(budget.admit(&on_another_host(9), now), Ok(()));
}
