use std::collections::VecDeque;

use super::*;
use crate::sim_disk::SimRandom;

const PAGE: usize = HUGE_PAGE_BYTES;

fn resident_pages(pool: &BlockPool) -> usize {
    pool.resident_bytes() / PAGE
}

/// One batch in blocks of its own.
fn filled(pool: &BlockPool, bytes: &[u8]) -> Bytes {
    pool.padded(bytes).expect("there are bytes")
}

#[test]
fn appended_bytes_can_be_shared_during_further_appends() {
    let pool = BlockPool::new(PAGE);
    for (skip, capacity) in [(0, 4096), (1, 9_000), (4_095, 2 * POOLED_BYTES_MIN)] {
        let mut buffer = pool.buffer(skip, capacity);
        let mut all = Vec::new();
        let mut shared = Vec::new();
        for len in [1, 0, 700, 5_000, STREAMED_BYTES_MIN]
            .into_iter()
            .cycle()
            .take(40)
        {
            let piece = vec![(all.len() % 251) as u8; len];
            if !buffer.push(&piece) {
                assert!(len > buffer.remaining());
                continue;
            }
            all.extend(piece);
            shared.extend(buffer.share(skip..skip + all.len()));
        }
        assert!(buffer.capacity() >= skip + capacity);
        for part in shared {
            assert!(part[..] == all[..part.len()]);
        }
        let end = skip + all.len();
        assert_eq!(buffer.get(skip..end), Some(&all[..]));
        for wrong in [skip..end + 1, end + 1..end + 1] {
            assert!(buffer.get(wrong.clone()).is_none());
            assert!(buffer.share(wrong).is_none());
        }
        assert!(skip == 0 || buffer.get(skip - 1..end).is_none());
    }
}

#[test]
fn a_copy_is_padded_to_whole_blocks() {
    let pool = BlockPool::new(PAGE);
    assert!(pool.padded(&[]).is_none());
    for len in [1, 4095, 4096, 4097, POOLED_BYTES_MIN] {
        let blocks = filled(&pool, &vec![3; len]);
        assert_eq!(blocks.len(), len.next_multiple_of(DISK_BLOCK_BYTES));
        assert!(blocks[..len].iter().all(|byte| *byte == 3));
        assert!(blocks[len..].iter().all(|byte| *byte == 0));
        assert_eq!(blocks.as_ptr() as usize % DISK_BLOCK_BYTES, 0);
    }
}

#[test]
fn live_buffers_are_unaffected_by_other_allocations() {
    let pool = BlockPool::new(4 * PAGE);
    let mut random = SimRandom::new(1);
    let mut held: VecDeque<(u8, Bytes)> = VecDeque::new();
    let mut held_bytes = 0;
    for round in 0..2_000_u32 {
        let len = POOLED_BYTES_MIN + random.below(400_000) as usize;
        let fill = (round % 251) as u8;
        held.push_back((fill, filled(&pool, &vec![fill; len])));
        held_bytes += len;
        // Holds slightly more than the region's size, and occasionally frees everything.
        let limit = if round % 100 == 0 { 0 } else { 5 * PAGE };
        while held_bytes > limit {
            let Some((fill, bytes)) = held.pop_front() else {
                break;
            };
            // The rest of the last block may be padding.
            let used = bytes.len() + 1 - DISK_BLOCK_BYTES;
            assert!(bytes[..used] == vec![fill; used], "round {round}");
            held_bytes = held_bytes.saturating_sub(bytes.len());
        }
        if round % 7 == 0 {
            pool.trim();
        }
    }
}

#[test]
fn unused_pages_are_released_once_allocations_stop() {
    let pool = BlockPool::new(4 * PAGE);
    let long = vec![1; 3 * PAGE / 2];
    let kept = filled(&pool, &long);
    let dropped = filled(&pool, &long);
    assert_eq!(resident_pages(&pool), 3);
    drop(dropped);
    pool.trim();
    assert_eq!(resident_pages(&pool), 3, "some were taken just before");
    pool.trim();
    assert_eq!(resident_pages(&pool), 2);
    assert!(kept[..long.len()].iter().all(|byte| *byte == 1));
    let again = filled(&pool, &long);
    assert!(again[..long.len()].iter().all(|byte| *byte == 1));
}

#[test]
fn a_resized_pool_gives_its_former_pages_back_while_it_is_in_use() {
    let pool = BlockPool::new(4 * PAGE);
    let kept = filled(&pool, &vec![1; PAGE]);
    drop(filled(&pool, &vec![2; 3 * PAGE]));
    pool.resize(PAGE);
    for _ in 0..2 {
        assert!(pool.take(1).is_some());
        pool.trim();
    }
    assert_eq!(resident_pages(&pool), 2);
    assert!(kept.iter().all(|byte| *byte == 1));
    drop(kept);
    assert_eq!(resident_pages(&pool), 1);
}

#[test]
fn another_thread_may_read_and_drop() {
    let pool = BlockPool::new(PAGE);
    let blocks = filled(&pool, &vec![7; POOLED_BYTES_MIN]);
    let sum = std::thread::spawn(move || blocks.iter().map(|byte| u64::from(*byte)).sum::<u64>());
    assert_eq!(sum.join().ok(), Some(7 * POOLED_BYTES_MIN as u64));
    let all = filled(&pool, &vec![1; PAGE]);
    assert!(pool.take(1).is_none(), "all of the region is in use");
    drop(all);
    assert!(pool.take(1).is_some());
}

#[test]
fn a_resize_to_the_same_size_keeps_the_region() {
    let pool = BlockPool::new(4 * PAGE);
    let mut kept = Vec::new();
    for _ in 0..20 {
        kept.push(filled(&pool, &vec![1; POOLED_BYTES_MIN]));
        pool.resize(4 * PAGE);
    }
    assert_eq!(resident_pages(&pool), 1);
    assert!(!pool.has_sparse_pages());
}
