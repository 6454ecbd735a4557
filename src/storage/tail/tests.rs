use super::*;

const CHUNK_BYTES_MAX: usize = 64 << 10;
const BASE: Offset = Offset(0);

/// Inserts one batch of a new log, and returns its chunk.
fn insert(cache: &TailCache, len: usize) -> Rc<Chunk> {
    cache.insert(None, BASE, 0, &vec![7; len], CHUNK_BYTES_MAX)
}

fn written(chunk: &Chunk) {
    chunk.mark_written(chunk.end.get());
}

fn batch(chunk: Rc<Chunk>) -> TailBatch {
    TailBatch {
        base_offset: Offset(0),
        last_offset: Offset(0),
        position: 0,
        len: chunk.end.get() as u32,
        chunk,
        leader_epoch: LeaderEpoch(0),
        logged_in: 0,
    }
}

#[test]
fn the_oldest_written_chunks_go_first_and_unwritten_ones_stay() {
    let one = DISK_BLOCK_BYTES + CHUNK_OVERHEAD_BYTES + BATCH_OVERHEAD_BYTES;
    let cache = TailCache::new(3 * one);
    let chunks: Vec<_> = (0..3).map(|_| insert(&cache, 1_000)).collect();
    written(&chunks[1]);
    written(&chunks[2]);
    let fourth = insert(&cache, 1_000);
    assert!(!chunks[0].is_evicted(), "unwritten");
    assert!(chunks[1].is_evicted());
    assert!(!chunks[2].is_evicted());
    assert!(!fourth.is_evicted());
    assert_eq!(cache.used_bytes(), 3 * one);
}

#[test]
fn a_chunk_with_an_unwritten_batch_is_not_evicted() {
    let cache = TailCache::new(0);
    let chunk = insert(&cache, 1_000);
    written(&chunk);
    let same = cache.insert(Some(&chunk), BASE, 1_000, &[8; 1_000], CHUNK_BYTES_MAX);
    assert!(Rc::ptr_eq(&chunk, &same));
    cache.evict();
    assert!(!chunk.is_evicted());
    written(&chunk);
    cache.evict();
    assert!(chunk.is_evicted());
    assert_eq!(cache.used_bytes(), 0);
    let next = cache.insert(Some(&chunk), BASE, 2_000, &[9; 1_000], CHUNK_BYTES_MAX);
    assert!(!Rc::ptr_eq(&chunk, &next));
    assert_eq!(
        next.look(2_000..3_000, <[u8]>::to_vec),
        Some(vec![9; 1_000])
    );
}

#[test]
fn released_chunks_are_charged_no_more() {
    let cache = TailCache::new(1 << 20);
    let chunk = insert(&cache, 1_000);
    cache.release([batch(chunk.clone()), batch(chunk.clone())]);
    assert!(chunk.bytes(0..1_000).is_none());
    assert!(cache.order.borrow().is_empty());
    assert_eq!(cache.used_bytes(), 0);
}

#[test]
fn released_chunks_behind_one_that_stays_are_bounded() {
    let cache = TailCache::new(100 * CHUNK_OVERHEAD_BYTES);
    written(&insert(&cache, 1_000));
    for _ in 1..1_000 {
        cache.release([batch(insert(&cache, 1_000))]);
        assert!(cache.order.borrow().len() <= 100);
    }
}

#[test]
fn a_range_is_written_unchanged_for_any_chunk_layout() {
    let cache = TailCache::new(1 << 30);
    for start in [0, 1, 4_095, 4_096, 10_000] {
        let mut segment = vec![1; start as usize];
        let mut chunks: Vec<Rc<Chunk>> = Vec::new();
        for len in [10, 5_000, 40_000, 3, 4_000, 90_000, 9_000, 1] {
            let position = segment.len() as u64;
            let batch = vec![(position % 251) as u8; len];
            let chunk = cache.insert(chunks.last(), BASE, position, &batch, CHUNK_BYTES_MAX);
            segment.extend(batch);
            if !chunks.last().is_some_and(|last| Rc::ptr_eq(last, &chunk)) {
                chunks.push(chunk);
            }
        }
        assert!(chunks.len() < 8);
        for end in [segment.len() as u64, 45_056, start + 10] {
            let first_block = (start - start % BLOCK) as usize;
            let head = segment[first_block..start as usize].to_vec();
            let (pieces, last_block) = cache.blocks(&chunks, head, start..end).unwrap();
            for piece in &pieces {
                assert_eq!(piece.len() % DISK_BLOCK_BYTES, 0);
                assert_eq!(piece.as_ptr() as usize % DISK_BLOCK_BYTES, 0);
            }
            let end = end as usize;
            let mut expected = segment[first_block..end].to_vec();
            let last_start = end - end % DISK_BLOCK_BYTES;
            assert_eq!(last_block, segment[last_start..end], "{start}..{end}");
            expected.resize(expected.len().next_multiple_of(DISK_BLOCK_BYTES), 0);
            assert!(pieces.concat() == expected, "{start}..{end}");
        }
    }
}

const MIB: usize = 1 << 20;

#[test]
fn resizes_back_and_forth_leave_no_page_pinned_by_a_few_chunks() {
    let cache = TailCache::new(64 * MIB);
    let mut chunks = Vec::new();
    for round in 0..30_u8 {
        let batch = vec![round; 100_000];
        chunks.push(cache.insert(None, BASE, 1_000, &batch, CHUNK_BYTES_MAX));
        cache.resize([8 * MIB, 64 * MIB][usize::from(round % 2)]);
    }
    let used_bytes = cache.used_bytes();
    let shared = chunks[0].share(1_000..101_000).unwrap();
    cache.trim();
    assert_eq!(cache.pool.resident_bytes(), 6 * MIB, "one page is shared");
    assert!(shared[..] == [0; 100_000]);
    drop(shared);
    assert_eq!(cache.pool.resident_bytes(), 4 * MIB);
    assert_eq!(cache.used_bytes(), used_bytes);
    for (round, chunk) in (0..).zip(&chunks) {
        assert!(chunk.push(BASE, 101_000, &[round; 500]));
        assert!(chunk.bytes(1_000..101_500).unwrap() == vec![round; 100_500]);
    }
}

#[test]
fn a_resize_copies_nothing_from_full_pages() {
    let cache = TailCache::new(64 * MIB);
    let chunks = Vec::from_iter((0..17).map(|_| insert(&cache, MIB / 4)));
    let address = |chunk: &Rc<Chunk>| chunk.look(0..1, <[u8]>::as_ptr);
    let before = Vec::from_iter(chunks.iter().map(address));
    cache.resize(32 * MIB);
    cache.trim();
    cache.trim();
    let after = Vec::from_iter(chunks.iter().map(address));
    assert_eq!(before[..16], after[..16]);
    assert_ne!(before[16], after[16]);
    assert_eq!(cache.pool.resident_bytes(), 6 * MIB);
}
