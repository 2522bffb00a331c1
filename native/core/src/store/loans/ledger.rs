//! The transaction locks of a group: those that it prepared as a participant, and those that it
//! imported as a coordinator. They are held in memory, and stored in the group's session keyspace.
//!
//! The table and each lock in it are copy-on-write. Undo therefore just restores the old table,
//! every read snapshot has its own version, and a lock that begins and ends within one apply batch
//! is never written to RocksDB.
//!
//! ```text
//! key             | `l` (prepared) or `b` (imported) | lock id | chunk u32 BE |
//! chunk 0         | participant time u64 | stage u64 | items in key order |
//! later chunks    | items of the write set |
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use rocksdb::ReadOptions;

use super::parcel::{ITEMS_BYTES_MAX, Item, Name, State, are_items, items};
use crate::store::database::Database;
use crate::store::keys::{
    NEVER, PREFIX_BYTES, Stored, data_prefix, session_prefix, take_u64, timer_prefix,
};
use crate::store::representation::Representation;
use crate::store::{Scope, Store, StoreError};

pub(in crate::store) const BORROWED: u8 = b'b';
pub(in crate::store) const LENT: u8 = b'l';
/// The limit for prepared locks in one group, and also for imported locks. A key lookup searches
/// every lock.
pub(super) const LOANS_MAX: usize = 4_096;

#[derive(Clone)]
pub(super) struct Loan {
    /// The participant's log time at prepare. The TTLs of the locked keys are frozen at this time.
    pub(super) time: u64,
    /// For a prepared lock, the number of write set chunks resolved so far. For an imported lock,
    /// the term in which it may be used, or zero once it is decided.
    pub(super) stage: u64,
    /// The first chunk holds the locked keys. The others hold the write set in order, one
    /// `TxnPayload` each.
    pieces: Vec<Arc<Vec<u8>>>,
    /// The chunk and offset of each key's latest item, in key order. Never empty.
    latest: Vec<(usize, usize)>,
}

impl Loan {
    /// Returns `None` if `keys` is empty or not in strictly ascending order.
    pub(super) fn new(time: u64, stage: u64, keys: Vec<u8>) -> Option<Loan> {
        let latest: Vec<_> = offsets(&keys).map(|(at, _)| (0, at)).collect();
        let ascend = items(&keys).is_sorted_by(|a, b| a.key < b.key);
        (ascend && !latest.is_empty()).then(|| Loan {
            time,
            stage,
            pieces: vec![Arc::new(keys)],
            latest,
        })
    }

    /// Creates a lock that holds only keys, without their values.
    pub(super) fn of_keys<'k>(stage: u64, keys: impl Iterator<Item = &'k [u8]>) -> Option<Loan> {
        let mut bytes = Vec::new();
        keys.for_each(|key| Item::unseen(key).push_to(&mut bytes));
        Loan::new(0, stage, bytes)
    }

    fn item(&self, &(piece, at): &(usize, usize)) -> Item<'_> {
        Item::decode(&self.pieces[piece][at..]).expect("the offset points to a valid item")
    }

    fn place_of(&self, key: &[u8]) -> Result<usize, usize> {
        self.latest
            .binary_search_by(|at| self.item(at).key.cmp(key))
    }

    pub(super) fn find(&self, key: &[u8]) -> Option<Item<'_>> {
        Some(self.item(&self.latest[self.place_of(key).ok()?]))
    }

    fn keys_from(&self, first: &[u8]) -> impl Iterator<Item = &[u8]> {
        let (Ok(from) | Err(from)) = self.place_of(first);
        self.latest[from..].iter().map(|at| self.item(at).key)
    }

    /// Returns the lowest and the highest key.
    fn edges(&self) -> [&[u8]; 2] {
        [0, self.latest.len() - 1].map(|place| self.item(&self.latest[place]).key)
    }

    pub(super) fn changes(&self) -> &[Arc<Vec<u8>>] {
        &self.pieces[1..]
    }

    pub(super) fn change(&mut self, item: Item<'_>) {
        if self
            .changes()
            .last()
            .is_none_or(|last| last.len() + item.bytes() > ITEMS_BYTES_MAX)
        {
            self.pieces.push(Arc::default());
        }
        let (place, piece) = (self.place_of(item.key), self.pieces.len() - 1);
        if let Ok(place) = place {
            self.latest[place] = (piece, self.pieces[piece].len());
        }
        item.push_to(Arc::make_mut(&mut self.pieces[piece]));
    }

    /// Returns the form that is kept after decide: the write set, and the key bounds by which it is
    /// routed to the participants.
    pub(super) fn released(&self) -> Loan {
        let edges = self.edges().into_iter().take(self.latest.len());
        let mut released = Loan::of_keys(0, edges).expect("a lock has at least one key");
        released.pieces.extend_from_slice(self.changes());
        released
    }
}

fn offsets(bytes: &[u8]) -> impl Iterator<Item = (usize, Item<'_>)> {
    items(bytes).scan(0, |at, item| {
        Some((std::mem::replace(at, *at + item.bytes()), item))
    })
}

type Book = BTreeMap<Name, Arc<Loan>>;

#[derive(Clone, Default)]
pub(in crate::store) struct Loans {
    pub(super) lent: Book,
    pub(super) borrowed: Book,
}

impl Loans {
    #[inline]
    pub(in crate::store) fn has_lent(&self) -> bool {
        !self.lent.is_empty()
    }

    pub(in crate::store) fn is_lent(&self, key: &[u8]) -> bool {
        self.may_change(key, u64::MAX)
    }

    /// Returns true if `key` is locked, and either resolve may still write it at or below
    /// `revision`, or its lock is partly resolved.
    pub(in crate::store) fn may_change(&self, key: &[u8], revision: u64) -> bool {
        self.lent_before(revision)
            .any(|loan| loan.place_of(key).is_ok())
    }

    /// Like `blocks_key`, for any key in `[first, end)`. An empty `end` is unbounded.
    pub(in crate::store) fn may_change_in(&self, first: &[u8], end: &[u8], revision: u64) -> bool {
        let mut least = self
            .lent_before(revision)
            .filter_map(|loan| loan.keys_from(first).next());
        least.any(|key| end.is_empty() || key < end)
    }

    fn lent_before(&self, revision: u64) -> impl Iterator<Item = &Arc<Loan>> {
        self.lent
            .iter()
            .filter(move |(name, loan)| name.revision() < revision || loan.stage > 0)
            .map(|(_, loan)| loan)
    }

    /// Finds an imported key that a record of `term` may use.
    pub(super) fn guest(&self, key: &[u8], term: u64) -> Option<(Name, &Loan, Item<'_>)> {
        let mut usable = self.borrowed.iter().filter(|(_, loan)| loan.stage == term);
        usable.find_map(|(name, loan)| Some((*name, &**loan, loan.find(key)?)))
    }

    /// Returns the locks of the parent and of the child after a split. Prepared locks follow their
    /// keys, and imported locks stay with the parent.
    pub(in crate::store) fn split(&self, off: &Scope) -> (Loans, Loans) {
        let part = |goes: bool| -> Book {
            let parts = self.lent.iter().filter_map(|(name, loan)| {
                let keys = loan.keys_from(&[]).filter(|key| off.contains(key) == goes);
                Some((*name, Arc::new(Loan::of_keys(loan.stage, keys)?)))
            });
            parts.collect()
        };
        (
            Loans {
                lent: part(false),
                borrowed: self.borrowed.clone(),
            },
            Loans {
                lent: part(true),
                borrowed: Book::new(),
            },
        )
    }

    fn books(&self) -> [(u8, &Book); 2] {
        [(BORROWED, &self.borrowed), (LENT, &self.lent)]
    }

    /// Adds the writes that turn the stored rows of `previous` into those of `self`.
    pub(in crate::store) fn write(&self, before: &Loans, home: u32, batch: &mut Representation) {
        let prefix = session_prefix(home);
        for ((tag, now), (_, before)) in self.books().into_iter().zip(before.books()) {
            let key = |name: &Name, piece: usize| {
                [&[tag][..], &name.0, &(piece as u32).to_be_bytes()].concat()
            };
            for (name, loan) in before {
                let kept = now.get(name).map_or(0, |loan| loan.pieces.len());
                (kept..loan.pieces.len())
                    .for_each(|piece| batch.delete(&prefix, &key(name, piece)));
            }
            for (name, loan) in now {
                if before.get(name).is_some_and(|old| Arc::ptr_eq(old, loan)) {
                    continue;
                }
                let head = [loan.time, loan.stage].map(u64::to_le_bytes).concat();
                for (piece, bytes) in loan.pieces.iter().enumerate() {
                    batch.put(
                        &prefix,
                        &key(name, piece),
                        if piece == 0 { &head } else { &[] },
                        bytes,
                    );
                }
            }
        }
    }

    pub(in crate::store) fn load(database: &Database, home: u32) -> Result<Loans, StoreError> {
        let book = |tag: u8| -> Result<Book, StoreError> {
            let mut options = ReadOptions::default();
            options.set_iterate_lower_bound([&session_prefix(home)[..], &[tag]].concat());
            options.set_iterate_upper_bound([&session_prefix(home)[..], &[tag + 1]].concat());
            let (mut rows, mut book) = (database.db.raw_iterator_opt(options), Book::new());
            rows.seek_to_first();
            while let Some((key, value)) = rows.item() {
                add_row(&mut book, &key[PREFIX_BYTES + 1..], value)
                    .ok_or_else(|| StoreError::damaged("a transaction lock row is malformed"))?;
                rows.next();
            }
            rows.status()?;
            Ok(book)
        };
        Ok(Loans {
            lent: book(LENT)?,
            borrowed: book(BORROWED)?,
        })
    }
}

fn add_row(book: &mut Book, key: &[u8], value: &[u8]) -> Option<()> {
    let (&name, piece) = key.split_first_chunk()?;
    if piece == [0; 4] {
        let (time, rest) = take_u64(value)?;
        let (stage, keys) = take_u64(rest).filter(|(_, keys)| are_items(keys))?;
        book.insert(Name(name), Arc::new(Loan::new(time, stage, keys.to_vec())?));
    } else {
        let loan = Arc::make_mut(book.get_mut(&Name(name))?);
        items(value).for_each(|item| loan.change(item));
    }
    Some(())
}

/// Validates a lock row. `key` is the part after the tag `l` or `b`.
pub(in crate::store) fn is_loan_row(key: &[u8], value: &[u8]) -> bool {
    match key.get(size_of::<Name>()..) {
        Some([0, 0, 0, 0]) => add_row(&mut Book::new(), key, value).is_some(),
        Some([_, _, _, _]) => are_items(value),
        _ => false,
    }
}

/// The information needed to finish the transaction that holds a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenLoan {
    pub name: [u8; 16],
    pub home: u32,
    /// The lowest and the highest locked key. On a participant, they cover only the keys in its own
    /// range.
    pub edges: [Vec<u8>; 2],
}

impl Store {
    /// Returns the group's prepared and imported locks in the applied state. Does no I/O.
    pub fn loans(&self, group: u32) -> Vec<OpenLoan> {
        let loans = self.ledger(group);
        let all = loans.lent.iter().chain(&loans.borrowed);
        all.map(|(name, loan)| OpenLoan {
            name: name.0,
            home: name.home(),
            edges: loan.edges().map(<[u8]>::to_vec),
        })
        .collect()
    }

    fn ledger(&self, group: u32) -> Arc<Loans> {
        let published = self.published.lock();
        published
            .state(group)
            .map(|state| state.place.loans.clone())
            .unwrap_or_default()
    }

    /// Resolves a group's prepared locks directly, in a store whose shards are being merged.
    /// Applies the coordinators' write sets to the keys for which `owns_key` is true, and deletes
    /// the group's lock rows.
    pub(in crate::store) fn end_loans(
        &self,
        group: u32,
        keeps: impl Fn(&[u8]) -> bool,
    ) -> Result<(), StoreError> {
        let view = self.view(group).ok_or(StoreError::NotHere)?;
        let (place, space) = (view.place(), view.place().data.number());
        let mut batch = Representation::default();
        batch.clear();
        for (name, lent) in &place.loans.lent {
            let home = self.ledger(name.home());
            let changes = home
                .borrowed
                .get(name)
                .map_or(&[][..], |loan| loan.changes());
            let changes = changes.iter().flat_map(|piece| items(piece));
            for Item {
                state, key, entry, ..
            } in changes.filter(|item| lent.find(item.key).is_some() && keeps(item.key))
            {
                match state {
                    State::Absent => batch.delete(&data_prefix(space), key),
                    _ => batch.put_value(&data_prefix(space), key, entry),
                }
                if entry.expires != NEVER {
                    let timer = Stored {
                        revision: entry.expires,
                        expires: NEVER,
                        bytes: &[],
                    };
                    batch.put_value(&timer_prefix(space), key, timer);
                }
            }
        }
        Loans::default().write(&place.loans, place.home.number(), &mut batch);
        self.database.write(batch.finish(), false)
    }
}
