//! Reads, scans, log fetches and their limits. A cached key is read synchronously. Other keys are
//! read later from the same read snapshot, and returned through the response queue.

use eraft_core::engine::{Attachment, Engine, ErrorCode, Options, ReadOutcome};
use eraft_core::record;

use crate::support::batches::{Batch, GROUP, Log, Scan, read_batch, read_result, scan_page};
use crate::support::engines::*;

/// Applies and flushes records 1 to `count`, and reopens the engine so that its cache is empty.
fn cold(name: &str, count: u64) -> Attachment {
    let held = open(memory(name)).unwrap();
    let mut log = Log::default();
    for n in 1..=count {
        // The filler values keep the test keys out of the blocks that are read at startup.
        let filler = Batch::new().put(format!("filler-{n}").as_bytes(), &[n as u8; 8_192]);
        submit(&held, &mut log, &[put(n, n), filler]).unwrap();
    }
    settle(&held);
    held.apply(GROUP, count, false).unwrap();
    settle(&held);
    close(held);
    open(memory(name)).unwrap()
}

#[test]
fn what_is_not_in_memory_comes_as_an_answer_over_the_same_view() {
    let held = cold(&disk_name("cold"), 20);
    let mut log = Log {
        index: 20,
        next_revision: 41,
        ..Log::default()
    };
    submit(&held, &mut log, &[put(100, 1)]).unwrap();
    settle(&held);
    held.apply(GROUP, 21, false).unwrap();
    let frames = [
        frame(1, &read_batch(&[b"key-0003"], false)),
        frame(2, &read_batch(&[b"key-0100"], false)),
    ]
    .concat();
    let mut room = vec![0; MIB];
    let outcome = held.read(GROUP, &frames, &mut room).unwrap();
    assert!(
        matches!(outcome, ReadOutcome::Written(bytes) if bytes > 0),
        "{outcome:?}"
    );
    let number = |at: usize| u32::from_le_bytes(room[at..at + 4].try_into().unwrap());
    assert_eq!(
        (number(0), number(4)),
        (0, 1),
        "the read of the key on disk is deferred"
    );
    assert!(number(8) > 0, "the key in the memtable is read synchronously");
    assert_eq!(number(12), 2);
    // A write that is applied after the read began is not in its read snapshot.
    submit(&held, &mut log, &[put(3, 999)]).unwrap();
    settle_log(&held);
    held.apply(GROUP, 22, false).unwrap();
    settle(&held);
    let answers = take_answers(&held);
    assert_eq!((answers.len(), answers[0].0, answers[0].1), (1, 1, 0));
    let (revision, entries) = read_result(&answers[0].2);
    assert_eq!(revision, 41);
    assert_eq!(
        entries[0].as_ref().unwrap().value,
        Some(b"value-3".to_vec())
    );
    assert_eq!(value(&held, 3), Some(b"value-999".to_vec()));
}

/// Steps only until the WAL queue is empty. WAL writes have priority, so queued reads stay queued.
fn settle_log(held: &Attachment) {
    while held.poll().queued_bytes > 0 {
        assert!(held.step().unwrap());
    }
}

#[test]
fn answers_what_there_is_room_for() {
    let held = open(memory(&disk_name("little"))).unwrap();
    let mut log = Log::default();
    submit(&held, &mut log, &[put(1, 1)]).unwrap();
    settle(&held);
    held.apply(GROUP, 1, false).unwrap();
    let frames = [
        frame(1, &read_batch(&[b"key-0001"], false)),
        frame(2, b"garbage."),
    ]
    .concat();
    let ReadOutcome::Needs(bytes) = held.read(GROUP, &frames, &mut [0; 10]).unwrap() else {
        panic!("the response should not fit into 10 bytes")
    };
    let mut room = vec![0; bytes];
    assert_eq!(
        held.read(GROUP, &frames, &mut room).unwrap(),
        ReadOutcome::Written(bytes),
        "only the first frame fits"
    );
    assert!(take_answers(&held).is_empty());
    room.resize(MIB, 0);
    assert_eq!(
        held.read(GROUP, &frames, &mut room).unwrap(),
        ReadOutcome::Written(bytes + 8)
    );
    let answers = take_answers(&held);
    assert_eq!(answers.len(), 1);
    assert_eq!(
        (answers[0].0, answers[0].1),
        (2, u32::from(ErrorCode::BadRequest.wire()))
    );
    assert!(!answers[0].2.is_empty(), "an error response has a message");
    for cut in [frames.len() - 9, 5] {
        assert_eq!(
            refusal(held.read(GROUP, &frames[..cut], &mut room)),
            ErrorCode::BadRequest,
            "truncated to {cut} bytes"
        );
    }
}

#[test]
fn what_is_read_at_once_follows_the_room_and_not_the_number_of_frames() {
    let held = open(memory(&disk_name("pieces"))).unwrap();
    let mut log = Log::default();
    submit(&held, &mut log, &[Batch::new().put(b"large", &[1; 10_000])]).unwrap();
    settle(&held);
    held.apply(GROUP, 1, false).unwrap();
    settle(&held);
    let one = frame(1, &read_batch(&[b"large"], false));
    let mut room = vec![0; 35_000];
    let outcome = held.read(GROUP, &one.repeat(1_000), &mut room).unwrap();
    assert!(
        matches!(outcome, ReadOutcome::Written(bytes) if (30_000..35_000).contains(&bytes)),
        "{outcome:?}"
    );
}

#[test]
fn scans_page_over_a_pinned_view_until_it_is_closed() {
    let held = cold(&disk_name("scan"), 10);
    let ask = |tag, snapshot| {
        held.scan(
            GROUP,
            tag,
            &Scan {
                limit: 4,
                snapshot,
                ..Scan::default()
            }
            .encode(),
        )
        .unwrap();
        settle(&held);
        take_answers(&held).pop().expect("a response")
    };
    let (tag, status, bytes) = ask(1, 1);
    assert_eq!((tag, status), (1, 0));
    let page = scan_page(&bytes);
    assert!(page.more && page.snapshot > 1 && page.keys().len() == 4);
    let mut log = Log {
        index: 10,
        next_revision: 21,
        ..Log::default()
    };
    submit(&held, &mut log, &[Batch::new().delete(b"filler-1")]).unwrap();
    settle(&held);
    held.apply(GROUP, 11, false).unwrap();
    settle(&held);
    assert_eq!(scan_page(&ask(2, page.snapshot).2).keys()[0], b"filler-1");
    assert_eq!(scan_page(&ask(3, 0).2).keys()[0], b"filler-10");
    held.close_view(page.snapshot).unwrap();
    assert_eq!(
        ask(4, page.snapshot).1,
        u32::from(ErrorCode::SnapshotLost.wire())
    );
    held.scan(GROUP, 5, b"garbage").unwrap();
    settle(&held);
    assert_eq!(
        take_answers(&held)[0].1,
        u32::from(ErrorCode::BadRequest.wire())
    );
}

#[test]
fn an_idle_view_is_released_by_time() {
    let held = cold(&disk_name("idle"), 3);
    held.set_now(10_000).unwrap();
    held.scan(
        GROUP,
        1,
        &Scan {
            limit: 1,
            snapshot: 1,
            ..Scan::default()
        }
        .encode(),
    )
    .unwrap();
    settle(&held);
    let view = scan_page(&take_answers(&held)[0].2).snapshot;
    held.set_now(11_500).unwrap();
    held.scan(
        GROUP,
        2,
        &Scan {
            snapshot: view,
            ..Scan::default()
        }
        .encode(),
    )
    .unwrap();
    settle(&held);
    assert_eq!(
        take_answers(&held)[0].1,
        u32::from(ErrorCode::SnapshotLost.wire())
    );
}

#[test]
fn records_come_from_memory_or_from_disk() {
    let name = disk_name("records");
    let held = cold(&name, 30);
    let mut room = vec![0; MIB];
    assert_eq!(
        held.read_tail(GROUP, 1, 30, MIB, &mut room).unwrap(),
        0,
        "no records are in memory after a restart"
    );
    held.fetch(GROUP, 5, 9, 100_000, 7).unwrap();
    held.fetch(GROUP, 5, 30, 1, 8).unwrap();
    held.fetch(GROUP, 31, 40, 100_000, 9).unwrap();
    settle(&held);
    let answers = take_answers(&held);
    let indexes = |bytes: &[u8]| -> Vec<u64> {
        record::records(bytes)
            .map(|r| r.unwrap().header().index)
            .collect()
    };
    assert_eq!(
        (answers[0].0, indexes(&answers[0].2)),
        (7, vec![5, 6, 7, 8, 9])
    );
    assert_eq!((answers[1].0, indexes(&answers[1].2)), (8, vec![5]));
    assert_eq!(
        (answers[2].0, answers[2].1),
        (9, u32::from(ErrorCode::BadRequest.wire()))
    );
    let mut log = Log {
        index: 30,
        next_revision: 61,
        ..Log::default()
    };
    submit(&held, &mut log, &[put(1, 2)]).unwrap();
    submit(&held, &mut log, &[put(1, 3)]).unwrap();
    let needed = held.read_tail(GROUP, 31, 32, MIB, &mut room[..8]).unwrap();
    assert!(needed < 0);
    assert_eq!(
        held.read_tail(GROUP, 31, 32, MIB, &mut room).unwrap(),
        -needed
    );
    assert_eq!(indexes(&room[..-needed as usize]), [31, 32]);
}

#[test]
fn answers_that_nobody_takes_are_bounded() {
    let options = Options {
        answers_bytes_max: 1000,
        ..memory(&disk_name("bounded"))
    };
    let held = open(options).unwrap();
    let mut log = Log::default();
    submit(&held, &mut log, &[Batch::new().put(b"k", &[1; 2000])]).unwrap();
    settle(&held);
    held.fetch(GROUP, 1, 1, MIB, 1).unwrap();
    settle(&held);
    held.fetch(GROUP, 1, 1, MIB, 2).unwrap();
    let needed = held.answers(&mut [0; 20]);
    assert!(needed < -2000, "{needed}");
    let answers = take_answers(&held);
    assert_eq!(
        answers.iter().map(|a| (a.0, a.1)).collect::<Vec<_>>(),
        [(1, 0), (2, u32::from(ErrorCode::Overloaded.wire()))]
    );
    held.fetch(GROUP, 1, 1, MIB, 3).unwrap();
    settle(&held);
    assert_eq!(take_answers(&held)[0].1, 0, "the queue has space again");
}

#[test]
fn requests_that_are_not_answered_yet_are_bounded_too() {
    let options = Options {
        answers_bytes_max: 1000,
        ..memory(&disk_name("requests"))
    };
    let held = open(options).unwrap();
    let mut log = Log::default();
    submit(&held, &mut log, &[put(1, 1)]).unwrap();
    settle(&held);
    held.apply(GROUP, 1, false).unwrap();
    settle(&held);
    held.fetch(GROUP, 1, 1, 2000, 1).unwrap();
    held.scan(GROUP, 2, &Scan::default().encode()).unwrap();
    let refused = take_answers(&held);
    assert_eq!(refused.len(), 1);
    assert_eq!(
        (refused[0].0, refused[0].1),
        (2, u32::from(ErrorCode::Overloaded.wire()))
    );
    settle(&held);
    assert_eq!(take_answers(&held)[0].0, 1);
    held.scan(GROUP, 3, &Scan::default().encode()).unwrap();
    settle(&held);
    assert_eq!(take_answers(&held)[0].1, 0);
}

#[test]
fn peek_looks_into_memory_alone() {
    let held = cold(&disk_name("peek"), 3);
    let mut room = [0; 64];
    assert_eq!(held.peek(GROUP, b"key-0001", &mut room).unwrap(), -2);
    let mut log = Log {
        index: 3,
        next_revision: 7,
        ..Log::default()
    };
    submit(
        &held,
        &mut log,
        &[put(1, 5), Batch::new().delete(b"key-0002")],
    )
    .unwrap();
    settle(&held);
    held.apply(GROUP, 4, false).unwrap();
    assert_eq!(held.peek(GROUP, b"key-0001", &mut room).unwrap(), 7);
    assert_eq!(&room[..7], b"value-5");
    assert_eq!(
        held.peek(GROUP, b"key-0001", &mut room[..3]).unwrap(),
        -3 - 7
    );
    assert_eq!(held.peek(GROUP, b"key-0002", &mut room).unwrap(), -1);
}

#[test]
fn each_attachment_gets_its_own_answers_and_results() {
    let one = open(memory(&disk_name("two"))).unwrap();
    let two = Attachment::new(Engine::find(one.engine().token()).unwrap(), None).unwrap();
    let mut log = Log::default();
    submit(&one, &mut log, &[put(1, 1)]).unwrap();
    submit(&one, &mut log, &[put(2, 2)]).unwrap();
    settle(&one);
    one.apply(GROUP, 1, true).unwrap();
    two.apply(GROUP, 2, true).unwrap();
    one.fetch(GROUP, 1, 1, MIB, 1).unwrap();
    two.fetch(GROUP, 2, 2, MIB, 1).unwrap();
    settle(&one);
    for (held, index) in [(&one, 1), (&two, 2)] {
        assert_eq!(
            take_results(held).iter().map(|r| r.0).collect::<Vec<_>>(),
            [index]
        );
        let answers = take_answers(held);
        assert_eq!(answers.len(), 1);
        assert_eq!(record::parse(&answers[0].2).unwrap().header().index, index);
    }
    one.engine().close(true);
    assert_eq!(
        refusal(two.submit(&[], hard_state(1, 1, 0))),
        ErrorCode::Closed
    );
    assert_eq!(two.poll().failed, ErrorCode::Closed.wire());
}
