//! Single cases: refused batches, extents, a full disk, compacted leaders, damaged files, formats.

use super::*;
use ringmain_io::disk::Extent;
use ringmain_storage::high_watermarks;
use ringmain_storage::partition_files::LEADER_EPOCH_CHECKPOINT;

fn run_node<T>(
    disk: &SimDisk,
    test: impl AsyncFnOnce(&Node, &SimExecutor) -> Outcome<T>,
) -> Option<T> {
    run_node_with(None, disk, test)
}

fn run_node_with<T>(
    flaw: Option<Flaw>,
    disk: &SimDisk,
    test: impl AsyncFnOnce(&Node, &SimExecutor) -> Outcome<T>,
) -> Option<T> {
    let executor = SimExecutor::new(1);
    let lived = executor
        .run(async { test(&Node::start(disk, &executor, 1, flaw).await?, &executor).await });
    assert!(lived.is_some() || disk.has_crashed(), "it hangs");
    lived.map(Result::unwrap)
}

async fn push(partition: &Part, epoch: i32, batch: BytesMut) -> Outcome {
    partition
        .append_copied(
            at(partition.log_end().0, epoch, batch),
            &CopySource::default(),
            ANY_EPOCH,
            NOW,
        )
        .await?;
    commit(partition, partition.log_end()).await
}

/// Eight batches of two records, each in an epoch of its own.
async fn fill(partition: &Part, first_epoch: i32) -> Outcome {
    for epoch in first_epoch..first_epoch + 8 {
        push(partition, epoch, records(0..2, Some(700), None)).await?;
    }
    // Lets the rolled segments be finished.
    for _ in 0..2_000 {
        futures_lite::future::yield_now().await;
    }
    Ok(())
}

#[test]
fn damaged_misplaced_and_misdated_batches_are_refused() {
    run_node(&SimDisk::new(1), async |Node { partition, .. }, _| {
        push(partition, 3, records(0..2, Some(9_000), None)).await?;
        let batch = |offset, epoch| at(offset, epoch, records(0..2, Some(1), None));
        let mut flipped = batch(2, 3).to_vec();
        flipped[70] ^= 1;
        let rows = [
            (flipped.into(), 0),
            (batch(2, 3).slice(..70), 0),
            (batch(0, 3), 0),
            (batch(1, 3), 0),
            (batch(3, 3), 0),
            (batch(2, 2), 0),
            (batch(2, 6), 0),
            (batch(i64::MIN, 3), 0),
            (batch(1 << 40, 3), i64::MAX),
            (batch(i64::MAX, 3), i64::MAX),
        ];
        for (row, (bytes, gaps_below)) in rows.into_iter().enumerate() {
            let source = CopySource {
                gaps_below: Offset(gaps_below),
                ..CopySource::default()
            };
            let appended = partition
                .append_copied(bytes, &source, LeaderEpoch(5), NOW)
                .await;
            assert!(
                appended.is_err() && partition.log_end() == Offset(2),
                "row {row}"
            );
        }
        Ok(())
    });
}

#[test]
fn extents_of_committed_records_survive_a_truncation_and_a_reset() {
    for resets in [false, true] {
        run_node(&SimDisk::new(1), async |Node { partition, .. }, _| {
            fill(partition, 0).await?;
            let (extents, _) = partition.read_for_copy(Offset(0), 9_000).await?;
            assert!(matches!(extents[..], [Extent::File { .. }]));
            let before = bytes_of::<SimDisk>(extents.clone()).await?;
            match resets {
                true => {
                    partition
                        .reset_to(Offset(0), LeaderEpoch::UNKNOWN, NOW)
                        .await?
                }
                false => partition.truncate_to(Offset(3), NOW).await?,
            }
            assert_eq!(partition.high_watermark().0, if resets { 0 } else { 2 });
            fill(partition, 10).await?;
            assert_eq!(bytes_of::<SimDisk>(extents).await?, before);
            Ok(())
        });
    }
}

#[test]
fn a_truncation_on_a_full_disk_fails_and_succeeds_later() {
    let disk = SimDisk::new(1);
    run_node(&disk, async |node, _| {
        let partition = &node.partition;
        fill(partition, 0).await?;
        let (before, mut free_bytes) = (stored(partition).await?, 0);
        disk.set_capacity(Some(disk.used_bytes()));
        while partition.truncate_to(Offset(4), NOW).await.is_err() {
            assert_eq!(stored(partition).await?, before);
            free_bytes += 200;
            assert!(free_bytes < 100_000);
            disk.set_capacity(Some(disk.used_bytes() + free_bytes));
            node.core().logs.tick(NOW);
        }
        assert!(free_bytes > 0);
        assert_eq!(stored(partition).await?, before[..2]);
        Ok(())
    });
}

#[test]
fn expired_producers_stay_expired_after_a_truncation_and_a_checkpoint() {
    let ids =
        |partition: &Part| Vec::from_iter(partition.active_producers().iter().map(|it| it.id.0));
    let write = async |partition: &Part, id| {
        push(partition, 0, records(0..1, Some(1), Some(id))).await?;
        push(partition, 0, marker(id, TransactionResult::Commit)).await
    };
    for truncates in [true, false] {
        let disk = SimDisk::new(1);
        run_node(&disk, async |node, _| {
            let partition = &node.partition;
            write(partition, 1).await?;
            push(partition, 0, records(0..1, Some(1), Some(2))).await?;
            node.core().logs.write_checkpoint().await?;
            assert_eq!(partition.expire_producers(NOW, 0), 1);
            if truncates {
                write(partition, 3).await?;
                partition.truncate_to(Offset(3), NOW).await?;
                assert_eq!(ids(partition), [2]);
            }
            Ok(node.core().logs.write_checkpoint().await?)
        });
        let known = run_node(&disk.crash(1), async |node, _| Ok(ids(&node.partition)));
        assert_eq!(known, Some(vec![2]), "truncates: {truncates}");
    }
}

#[test]
fn no_damage_to_an_old_batch_makes_a_truncation_panic_or_lose_records_unnoticed() {
    let length = records(0..1, Some(1), Some(1)).len();
    for (nth, byte) in (0..3).flat_map(|nth| (0..length).map(move |byte| (nth, byte))) {
        let disk = SimDisk::new(1);
        run_node(&disk, async |Node { partition, .. }, _| {
            for id in 0..5 {
                push(partition, 0, records(0..1, Some(1), Some(id))).await?;
            }
            fill(partition, 0).await?;
            let file = Path::new(DIR).join("00000000000000000000.log");
            let position = nth * length + byte;
            let flipped = !disk.read_file(&file).await?[position];
            disk.damage(&file, position, &[flipped])?;
            let row = format!("byte {byte} of batch {nth}");
            if partition.truncate_to(Offset(3), NOW).await.is_ok() {
                // Damage may have moved the cut down; the rest is fetched again.
                let (end, open) = (partition.log_end(), partition.producer_count());
                assert_eq!(end.0, open as i64, "{row}");
                push(partition, 1, records(0..1, Some(1), Some(9))).await?;
            } else {
                let log = &partition.log;
                assert!(log.is_broken() || log.take_suspect().is_some(), "{row}");
            }
            Ok(())
        });
    }
}

/// An aborted record, its marker at 1, a record, and its tombstone at 3; both deletions are about to expire.
async fn fill_with_deletions(partition: &Part) -> Outcome {
    push(partition, 0, records(7..8, Some(1), Some(1))).await?;
    push(partition, 1, marker(1, TransactionResult::Abort)).await?;
    push(partition, 2, records(8..9, Some(1), None)).await?;
    push(partition, 2, records(8..9, None, None)).await?;
    partition.expire_producers(NOW, 0);
    for round in 1..=3 {
        fill(partition, round * 10).await?;
        partition.compact(100, NOW).await?.unwrap();
    }
    fill(partition, 40).await
}

async fn first_offset(partition: &Part) -> Outcome<i64> {
    Ok(view(&stored(partition).await?[0]).base_offset().0)
}

#[test]
fn deletions_expire_only_below_the_bound_and_a_copy_inherits_that() {
    run_node(
        &SimDisk::new(1),
        async |Node { partition, .. }, executor| {
            fill_with_deletions(partition).await?;
            assert_eq!(
                (first_offset(partition).await?, partition.dropped_below().0),
                (1, 0)
            );
            partition.compact_below(100, Offset(3), NOW).await?;
            assert_eq!(
                (first_offset(partition).await?, partition.dropped_below().0),
                (3, 2)
            );

            let copy = Node::start(&SimDisk::new(2), executor, 1, None)
                .await?
                .partition;
            while copy.log_end() < partition.log_end() {
                let (extents, source) = partition.read_for_copy(copy.log_end(), 1).await?;
                copy.append_copied(bytes_of::<SimDisk>(extents).await?, &source, ANY_EPOCH, NOW)
                    .await?;
            }
            commit(&copy, copy.log_end()).await?;
            assert_eq!(stored(&copy).await?, stored(partition).await?);
            assert_eq!(
                copy.replayed.borrow().epochs,
                partition.replayed.borrow().epochs
            );
            assert_eq!(copy.state.borrow().last_stable_offset(), copy.log_end());
            assert_eq!(copy.dropped_below(), Offset(2));
            Ok(())
        },
    );
}

#[test]
#[ignore = "gate"]
fn dropped_below_rises_together_with_the_removal_whenever_the_power_fails() {
    for operation in 1.. {
        let disk = SimDisk::new(operation);
        let ended = run_node(&disk, async |Node { partition, .. }, _| {
            fill_with_deletions(partition).await?;
            disk.crash_at(disk.operations() + operation);
            Ok(partition.compact_below(100, Offset(9), NOW).await?)
        });
        let is_removed = run_node(
            &disk.crash(operation),
            async |Node { partition, .. }, _| {
                let is_removed = first_offset(partition).await? > 3;
                assert_eq!(
                    partition.dropped_below().0,
                    if is_removed { 4 } else { 0 },
                    "operation {operation}"
                );
                Ok(is_removed)
            },
        );
        if ended.is_some() {
            assert_eq!(is_removed, Some(true));
            break;
        }
    }
}

#[test]
fn aborts_are_kept_until_no_crash_can_bring_their_records_back() {
    // The log start and the number of aborts after a power loss.
    let recovered = |delete: &dyn Fn(&Part) -> Offset, is_saved: bool| {
        let disk = SimDisk::new(1);
        run_node(&disk, async |node, _| {
            let partition = &node.partition;
            push(partition, 0, records(7..8, Some(1), Some(1))).await?;
            push(partition, 0, marker(1, TransactionResult::Abort)).await?;
            fill(partition, 1).await?;
            let start = delete(partition);
            if is_saved {
                node.core().logs.write_checkpoint().await?;
                assert!(partition.remove_old_segments(start).await? > 0);
                assert_eq!(partition.aborted_transactions(), []);
            }
            fill(partition, 10).await?;
            Ok(node.core().logs.write_checkpoint().await?)
        });
        let flaw = (!is_saved).then_some(Flaw::StartUnsaved);
        run_node_with(flaw, &disk.crash(1), async |Node { partition, .. }, _| {
            let aborts = partition.aborted_transactions().len();
            Ok((partition.log_start().0, aborts))
        })
    };
    let delete = |partition: &Part| partition.delete_records(None).unwrap();
    assert_eq!(recovered(&delete, false), Some((0, 1)));
    assert_eq!(recovered(&delete, true), Some((18, 0)));

    // Shows that recovery depends on that snapshot.
    let forget_at_once = |partition: &Part| {
        let start = delete(partition);
        let mut replayed = partition.replayed.borrow_mut();
        replayed.producers.forget_aborted_below(start);
        start
    };
    assert_eq!(recovered(&forget_at_once, false), Some((0, 0)));
}

#[test]
fn compaction_cleans_the_records_that_a_crash_brings_back() {
    let disk = SimDisk::new(1);
    run_node(&disk, async |Node { partition, .. }, _| {
        push(partition, 0, records(8..9, Some(1), None)).await?;
        push(partition, 0, records(8..9, None, None)).await?;
        fill(partition, 1).await?;
        partition.delete_records(None)?;
        fill(partition, 10).await?;
        partition.compact(100, NOW).await?.unwrap();
        Ok(())
    });
    let flaw = Some(Flaw::StartUnsaved);
    let recovered = run_node_with(flaw, &disk.crash(1), async |Node { partition, .. }, _| {
        Ok((partition.log_start().0, first_offset(partition).await?))
    });
    // The tombstone has replaced its key's value.
    assert_eq!(recovered, Some((0, 1)));
}

#[test]
fn damaged_epochs_are_rebuilt_from_all_batches() {
    let disk = SimDisk::new(1);
    let epochs = |node: &Node| node.partition.replayed.borrow().epochs.clone();
    let before = run_node(&disk, async |node, _| {
        fill(&node.partition, 1).await?;
        node.core().logs.close().await?;
        Ok(epochs(node))
    });
    let disk = disk.crash(1);
    disk.damage(&Path::new(DIR).join(LEADER_EPOCH_CHECKPOINT), 0, b"x")
        .unwrap();
    assert_eq!(run_node(&disk, async |node, _| Ok(epochs(node))), before);
}

#[test]
fn rebuilt_epochs_do_not_extend_an_epoch_over_compacted_offsets() {
    let disk = SimDisk::new(1);
    run_node(&disk, async |node, _| {
        push(&node.partition, 0, records(8..9, Some(1), None)).await?;
        fill(&node.partition, 1).await?;
        node.partition.compact(100, NOW).await?.unwrap();
        Ok(node.core().logs.close().await?)
    });
    let disk = disk.crash(1);
    disk.damage(&Path::new(DIR).join(LEADER_EPOCH_CHECKPOINT), 0, b"x")
        .unwrap();
    let epochs = run_node(&disk, async |Node { partition, .. }, _| {
        Ok(partition.replayed.borrow().epochs.clone())
    });
    let (first, second) = (
        epochs.as_ref().unwrap().entries()[0],
        epochs.unwrap().entries()[1],
    );
    assert_eq!(first, (LeaderEpoch(0), Offset(0)));
    assert!(second.0 > LeaderEpoch(1), "epoch 1 is not compacted away");
    assert_eq!(second.1, Offset(1));
}

#[test]
fn a_saved_high_watermark_is_restored_unless_truncated_or_damaged() {
    for (cut, is_damaged, expected) in [(16, false, 16), (14, false, 0), (16, true, 0)] {
        let (disk, data) = (SimDisk::new(1), Path::new(DATA));
        run_node(&disk, async |Node { partition, .. }, _| {
            fill(partition, 0).await?;
            high_watermarks::write(
                &disk,
                data,
                ShardId(0),
                high_watermarks::HIGH_WATERMARKS,
                &[(KEY, partition.high_watermark_to_save())].into(),
            )
            .await?;
            partition.truncate_to(Offset(cut), NOW).await?;
            fill(partition, 10).await
        });
        let disk = disk.crash(1);
        if is_damaged {
            disk.damage(&data.join("core-000/high-watermarks"), 39, &[15])
                .unwrap();
        }
        run_node(&disk, async |Node { partition, .. }, _| {
            for saved in high_watermarks::read_all(&disk, data, high_watermarks::HIGH_WATERMARKS)
                .await
                .into_values()
            {
                partition.restore_high_watermark(saved);
            }
            assert_eq!(partition.high_watermark().0, expected);
            Ok(())
        });
    }
}

#[test]
fn the_files_have_their_golden_bytes() {
    let (disk, data) = (SimDisk::new(1), Path::new(DATA));
    run_node(&disk, async |Node { partition, .. }, _| {
        for _ in 0..3 {
            push(partition, 5, records(0..1, Some(1), None)).await?;
        }
        partition.log.raise_dropped_below(Offset(1)).await?;
        partition.truncate_to(Offset(2), NOW).await?;
        high_watermarks::write(
            &disk,
            data,
            ShardId(0),
            high_watermarks::HIGH_WATERMARKS,
            &[(KEY, partition.high_watermark_to_save())].into(),
        )
        .await?;
        for (name, golden) in [
            (
                "t-0/truncation",
                "524d545200000001be3c6ae60000000100000000000000000000000000000002000000000000000000000000000000010000000000000000000000000000009a",
            ),
            (
                "t-0/dropped-below",
                "524d4442000000017e4331890000000000000001",
            ),
            (
                "core-000/high-watermarks",
                "524d48570000000190a621b10000000000000000000000000000000100000000000000000000000200000005",
            ),
        ] {
            let bytes = disk.read_file(&data.join(name)).await?;
            let hex: Vec<_> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            assert_eq!(hex.concat(), golden, "{name}");
        }
        assert!(
            partition
                .log()
                .last_checkpoint()
                .snapshot
                .unwrap()
                .1
                .starts_with(b"RMTR\0\0\0\x01\0\x01")
        );
        Ok(())
    });
}
