//! Lists, counts and bulk operations by status, key and time agree with a full scan, in memory and on disk.

use uuid::{Builder, Uuid};
use xxhash_rust::xxh3::xxh3_128;

use super::two_stores::TwoStores;
use super::{bytes_of, submit};
use crate::now::Now;
use crate::proto::durable::{self, Filter, Submit, bulk::Act, command::Kind};
use crate::queue::base::filter::matches;
use crate::queue::{Outcome, TaskRow};
use crate::read::list::{Order, Scope, Search, read_page};
use crate::store::View;
use crate::store::rows::{Direction, Status, Statuses};

const MS: i64 = 1_000_000;
const START: Now = Now {
    wall_ns: 1_800_000_000_000 * MS,
    steady_ns: MS,
};

/// Advances the time, and returns a submit with a time-ordered, a skewed or a random uuid.
fn next_submit(stores: &mut TwoStores, kind: u64) -> Submit {
    stores.now.wall_ns += 2 * MS;
    stores.now.steady_ns += 2 * MS;
    let random = xxh3_128(&stores.now.wall_ns.to_le_bytes()).to_le_bytes();
    let ms = (stores.now.wall_ns / MS).unsigned_abs();
    let uuid = match [ms, ms - 5000, ms + 5000].get(kind as usize) {
        Some(ms) => Builder::from_unix_timestamp_millis(*ms, random.first_chunk().unwrap()),
        None => Builder::from_random_bytes(random),
    };
    Submit {
        uuid: bytes_of(uuid.into_uuid()),
        ..submit("")
    }
}

fn add_tasks(stores: &mut TwoStores, seeds: std::ops::Range<u64>) {
    for seed in seeds {
        let pick = |salt: u8, below: u8| {
            xxh3_128(&seed.to_le_bytes()).to_le_bytes()[usize::from(salt)] % below
        };
        let queue = ["a", "b"][usize::from(pick(0, 2))];
        let delay_s = 100 + i64::from(pick(1, 50));
        let task = Submit {
            queue: queue.into(),
            not_before_ns: i64::from(pick(2, 5) == 0) * (START.wall_ns + delay_s * 1000 * MS),
            unique_key: if pick(3, 2) == 0 {
                format!("key{}", pick(6, 6))
            } else {
                String::new()
            },
            unique_mode: durable::UniqueMode::Replace.into(),
            ..next_submit(stores, pick(4, 4).into())
        };
        stores.apply(Kind::Submit(task));
        let Some(uuid) = (pick(7, 4) > 0).then(|| stores.claim(queue)).flatten() else {
            continue;
        };
        let target = Some(durable::Target {
            uuid: bytes_of(uuid),
            ..Default::default()
        });
        stores.apply(match pick(5, 4) {
            0 => Kind::Complete(durable::Complete {
                target,
                ..Default::default()
            }),
            1 => continue,
            fate => Kind::Fail(durable::Fail {
                target,
                retry_after_s: if fate == 2 { delay_s } else { -1 },
                ..Default::default()
            }),
        });
    }
}

fn list(view: &dyn View, filter: &Filter, order: Order, direction: Direction) -> Vec<TaskRow> {
    let search = Search {
        filter,
        scope: match Statuses(filter.statuses).intersects(Statuses::LIVE) {
            true => Scope::Live,
            false => Scope::Both,
        },
        order,
        direction,
    };
    let (mut rows, mut after) = (Vec::new(), None);
    loop {
        let page = read_page(view, search, after, 3).unwrap();
        rows.extend(page.rows);
        after = page.resume;
        if after.is_none() {
            return rows;
        }
    }
}

fn filter(queue: &str, statuses: &[Status], key: &str) -> Filter {
    Filter {
        queue: queue.into(),
        statuses: Statuses::of(statuses).0,
        unique_key: key.into(),
        ..Filter::default()
    }
}

fn scan(stores: &TwoStores, filter: &Filter) -> Vec<TaskRow> {
    let mut rows = list(
        &stores.memory,
        &Filter::default(),
        Order::Uuid,
        Direction::Forward,
    );
    rows.retain(|row| matches(filter, row, row.is_archived()));
    rows
}

fn check_orders(stores: &TwoStores, filter: &Filter) {
    let uuids = |rows: &[TaskRow]| rows.iter().map(|row| row.uuid).collect::<Vec<Uuid>>();
    let check = |rows: &[TaskRow], order, direction| {
        for view in [&stores.memory as &dyn View, &*stores.store().lock()] {
            let listed = list(view, filter, order, direction);
            assert_eq!(
                uuids(&listed),
                uuids(rows),
                "{order:?} {direction:?} {filter:?}"
            );
        }
    };
    let mut rows = scan(stores, filter);
    check(&rows, Order::Uuid, Direction::Forward);
    rows.sort_by_key(|row| row.submit_time_ns);
    check(&rows, Order::SubmitTime, Direction::Forward);
    rows.reverse();
    check(&rows, Order::SubmitTime, Direction::Backward);
    rows.retain(|row| Statuses::TIMED.contains(row.status(row.is_archived())));
    rows.sort_by_key(|row| (row.not_before_ns, row.seq));
    let clock_offset_ns = START.wall_ns - START.steady_ns;
    check(
        &rows,
        Order::DueTime { clock_offset_ns },
        Direction::Forward,
    );
}

fn check(stores: &TwoStores) {
    stores.store().lock().check().unwrap();
    for queue in ["", "a"] {
        for key in ["", "key0", "key1", "key2", "unused"] {
            check_orders(stores, &filter(queue, &[], key));
        }
        for status in Status::ALL {
            check_orders(stores, &filter(queue, &[status], ""));
        }
    }
    for status in Statuses::LIVE.iter() {
        let counted = stores
            .store()
            .lock()
            .counts()
            .queue("a")
            .unwrap()
            .with_status(status);
        assert_eq!(
            counted,
            scan(stores, &filter("a", &[status], "")).len() as u64,
            "{status:?}"
        );
    }
}

fn bulk(stores: &mut TwoStores, filter: Filter, act: Act) -> usize {
    match stores.apply(Kind::Bulk(durable::Bulk {
        filter: Some(filter),
        include_in_flight: matches!(act, Act::Cancel(_)),
        act: Some(act),
        ..Default::default()
    })) {
        Outcome::Bulk { changed, .. } => changed as usize,
        outcome => panic!("{outcome:?}"),
    }
}

#[test]
fn lists_and_counts_survive_checkpoints_and_purges() {
    let mut stores = TwoStores::new(START);
    add_tasks(&mut stores, 0..80);
    check(&stores);
    stores.restart();
    add_tasks(&mut stores, 80..120);
    check(&stores);

    for key in ["key0", "key1", "key2"] {
        let keyed = filter("", &[], key);
        let live = scan(&stores, &keyed)
            .into_iter()
            .filter(|row| !row.is_archived());
        assert_eq!(
            bulk(&mut stores, keyed, Act::Cancel(Default::default())),
            live.count()
        );
    }
    stores.apply(Kind::PurgeArchive(durable::PurgeArchive {
        before_ns: i64::MAX,
        limit: 1000,
        queue: "a".into(),
    }));
    assert!(scan(&stores, &filter("a", &[Status::Completed], "")).is_empty());
    futures::executor::block_on(stores.store().checkpoint_now()).unwrap();
    check(&stores);
}

#[test]
fn a_requeue_ends_only_the_delays_that_its_filter_names() {
    let mut stores = TwoStores::new(START);
    add_tasks(&mut stores, 0..60);
    let mut requeue = |statuses: &[Status]| {
        bulk(
            &mut stores,
            filter("", statuses, ""),
            Act::Requeue(Default::default()),
        );
        [Status::Scheduled, Status::Retrying].map(|it| scan(&stores, &filter("", &[it], "")).len())
    };
    let [scheduled, retrying] = requeue(&[]);
    assert!(scheduled > 0 && retrying > 0);
    assert_eq!(requeue(&Status::ALL), [scheduled, retrying]);
    assert_eq!(requeue(&[Status::Dead, Status::Retrying]), [scheduled, 0]);
    assert_eq!(requeue(&[Status::Scheduled]), [0, 0]);
}

#[test]
fn the_newest_tasks_with_random_uuids_are_found_without_a_full_scan() {
    let mut stores = TwoStores::new(START);
    let tasks: Vec<_> = (0..1000).map(|_| next_submit(&mut stores, 3)).collect();
    stores.submit_all(tasks[..999].to_vec());
    stores.now.wall_ns += MS;
    stores.submit_all([tasks[999].clone()]);
    let search = Search {
        filter: &Filter::default(),
        scope: Scope::Both,
        order: Order::SubmitTime,
        direction: Direction::Backward,
    };
    let page = read_page(&*stores.store().lock(), search, None, 10).unwrap();
    assert_eq!(bytes_of(page.rows[0].uuid), tasks[999].uuid);
    assert!(page.looked_at <= 20);
}

#[test]
fn the_run_time_is_that_of_the_last_attempt_that_ended() {
    let mut stores = TwoStores::new(START);
    stores.apply(Kind::Submit(submit("task")));
    let mut last_ns = 0;
    for run_ns in [7 * MS, 3 * MS] {
        let uuid = stores.claim("default").unwrap();
        let run_time = |stores: &TwoStores| {
            stores
                .memory
                .live(uuid)
                .unwrap()
                .unwrap()
                .last_run_time_ns()
        };
        assert_eq!(run_time(&stores), last_ns);
        stores.now.wall_ns += run_ns;
        let target = Some(durable::Target {
            uuid: bytes_of(uuid),
            ..Default::default()
        });
        stores.apply(Kind::Fail(durable::Fail {
            target,
            retry_after_s: -1,
            ..Default::default()
        }));
        stores.now.wall_ns += 100 * MS;
        bulk(
            &mut stores,
            Filter::default(),
            Act::Requeue(Default::default()),
        );
        assert_eq!(run_time(&stores), run_ns);
        last_ns = run_ns;
    }
}
