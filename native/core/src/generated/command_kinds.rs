// Generated from proto/command-kinds.txt by `npm run proto`. Do not edit it by hand.

/// The values of `CommandHeader.kind`.
pub mod kind {
    pub const PUT: u8 = 1;
    pub const APPEND: u8 = 2;
    pub const DELETE: u8 = 3;
    pub const INCREMENT: u8 = 4;
    pub const DELETE_RANGE: u8 = 5;
    pub const TRANSACT: u8 = 6;
    pub const REGISTER: u8 = 7;
    pub const TOUCH: u8 = 8;
    pub const EXPIRE: u8 = 9;
    pub const RETAIN_CHANGES: u8 = 10;
    pub const LOCK: u8 = 11;
    pub const RENEW: u8 = 12;
    pub const UNLOCK: u8 = 13;
    pub const REDIS: u8 = 14;
    pub const USERS: u8 = 15;
    pub const REVISION_IS: u8 = 16;
    pub const VALUE_IS: u8 = 17;
    pub const EXISTS: u8 = 18;
    pub const ABSENT: u8 = 19;
    pub const USES: u8 = 20;
    pub const UNCHANGED: u8 = 21;
    pub const COUNT_IS: u8 = 22;
    pub const JOURNAL: u8 = 32;
    pub const PREPARE: u8 = 33;
    pub const IMPORT: u8 = 34;
    pub const DECIDE: u8 = 35;
    pub const RESOLVE: u8 = 36;
    pub const FORGET: u8 = 37;
    pub const FETCH: u8 = 38;
    pub const WOUND: u8 = 39;
    pub const REQUEST_PREPARE: u8 = 40;
    pub const EVENTS: u8 = 45;
    pub const RECLAIM_PAGES: u8 = 46;
    pub const BACKUP_RECORD: u8 = 47;
}

#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    Put = 1,
    Append = 2,
    Delete = 3,
    Increment = 4,
    DeleteRange = 5,
    Transact = 6,
    Register = 7,
    Touch = 8,
    Expire = 9,
    RetainChanges = 10,
    Lock = 11,
    Renew = 12,
    Unlock = 13,
    Redis = 14,
    Users = 15,
    RevisionIs = 16,
    ValueIs = 17,
    Exists = 18,
    Absent = 19,
    Uses = 20,
    Unchanged = 21,
    CountIs = 22,
    Journal = 32,
    Prepare = 33,
    Import = 34,
    Decide = 35,
    Resolve = 36,
    Forget = 37,
    Fetch = 38,
    Wound = 39,
    RequestPrepare = 40,
    Events = 45,
    ReclaimPages = 46,
    BackupRecord = 47,
}

impl Kind {
    #[inline]
    pub fn from_number(number: u8) -> Option<Kind> {
        match number {
            1 => Some(Kind::Put),
            2 => Some(Kind::Append),
            3 => Some(Kind::Delete),
            4 => Some(Kind::Increment),
            5 => Some(Kind::DeleteRange),
            6 => Some(Kind::Transact),
            7 => Some(Kind::Register),
            8 => Some(Kind::Touch),
            9 => Some(Kind::Expire),
            10 => Some(Kind::RetainChanges),
            11 => Some(Kind::Lock),
            12 => Some(Kind::Renew),
            13 => Some(Kind::Unlock),
            14 => Some(Kind::Redis),
            15 => Some(Kind::Users),
            16 => Some(Kind::RevisionIs),
            17 => Some(Kind::ValueIs),
            18 => Some(Kind::Exists),
            19 => Some(Kind::Absent),
            20 => Some(Kind::Uses),
            21 => Some(Kind::Unchanged),
            22 => Some(Kind::CountIs),
            32 => Some(Kind::Journal),
            33 => Some(Kind::Prepare),
            34 => Some(Kind::Import),
            35 => Some(Kind::Decide),
            36 => Some(Kind::Resolve),
            37 => Some(Kind::Forget),
            38 => Some(Kind::Fetch),
            39 => Some(Kind::Wound),
            40 => Some(Kind::RequestPrepare),
            45 => Some(Kind::Events),
            46 => Some(Kind::ReclaimPages),
            47 => Some(Kind::BackupRecord),
            _ => None,
        }
    }

    #[inline]
    pub fn has_key(self) -> bool {
        matches!(self, Kind::Put | Kind::Append | Kind::Delete | Kind::Increment | Kind::DeleteRange | Kind::Touch | Kind::Expire | Kind::RetainChanges | Kind::Lock | Kind::Renew | Kind::Unlock | Kind::Redis | Kind::RevisionIs | Kind::ValueIs | Kind::Exists | Kind::Absent | Kind::Uses | Kind::Unchanged | Kind::CountIs | Kind::Journal | Kind::Prepare | Kind::Resolve | Kind::Fetch | Kind::RequestPrepare | Kind::ReclaimPages)
    }

    #[inline]
    pub fn requires_key(self) -> bool {
        matches!(self, Kind::Put | Kind::Append | Kind::Delete | Kind::Increment | Kind::Touch | Kind::RetainChanges | Kind::Lock | Kind::Renew | Kind::Unlock | Kind::Redis | Kind::RevisionIs | Kind::ValueIs | Kind::Exists | Kind::Absent | Kind::Uses | Kind::Unchanged | Kind::Journal | Kind::Prepare | Kind::Resolve | Kind::Fetch | Kind::RequestPrepare | Kind::ReclaimPages)
    }

    #[inline]
    pub fn is_range(self) -> bool {
        matches!(self, Kind::DeleteRange | Kind::CountIs)
    }

    #[inline]
    pub fn is_txn_step(self) -> bool {
        matches!(self, Kind::Prepare | Kind::Import | Kind::Decide | Kind::Resolve | Kind::Forget | Kind::Fetch | Kind::Wound | Kind::RequestPrepare)
    }

    #[inline]
    pub fn may_add_data(self) -> bool {
        matches!(self, Kind::Put | Kind::Append | Kind::Increment | Kind::Transact | Kind::Lock | Kind::Redis | Kind::Journal)
    }

    #[inline]
    pub fn may_cross_shards(self) -> bool {
        matches!(self, Kind::Put | Kind::Append | Kind::Delete | Kind::Increment | Kind::Transact | Kind::Touch | Kind::Redis)
    }
}
