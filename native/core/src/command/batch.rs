//! One `CommandBatch`, verified: FlatBuffers structure first, then every rule of `proto/command.fbs`.

use super::error::malformed;
use super::header::{Header, Parts, check_command, check_lengths, check_part, is_condition};
use super::limits::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX, BATCH_RANGES_MAX, SESSION_WINDOW};
use super::root::root;
use super::{BatchError, COMMAND_HEADER_BYTES, NUMBER_MAX, flag, kind};
use crate::generated::command::eraft::command as fbs;

/// What a batch may hold besides its headers and its data. More would be fields that this version does not know.
const OVERHEAD_BYTES_MAX: usize = 128;

/// What the proposer must know of a verified batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchSummary {
    /// Commands, parts of transactions not counted: the revisions that the batch takes.
    pub commands: u32,
    /// The batch registers a session.
    pub register: bool,
}

/// A verified batch, borrowed from its bytes.
#[derive(Clone, Copy, Debug)]
pub struct BatchView<'a> {
    pub session: u64,
    pub sequence: u64,
    pub acknowledged: u64,
    /// Of the session, or of the one that is registered.
    pub secret: u64,
    /// Commands, parts of transactions not counted.
    pub count: u32,
    /// Results of such a batch follow from its first revision: puts and deletes without `previous`, or a register.
    pub plain: bool,
    pub register: bool,
    /// It is about the cluster's own rows.
    pub system: bool,
    /// Its keys may be those of other groups.
    pub wide: bool,
    headers: &'a [[u8; COMMAND_HEADER_BYTES]],
    data: &'a [u8],
}

impl<'a> BatchView<'a> {
    /// Headers of commands and parts, with their bytes, in order.
    pub fn commands(&self) -> Commands<'a> {
        Commands {
            headers: self.headers.iter(),
            data: self.data,
        }
    }

    /// Headers, parts of transactions included.
    pub fn headers(&self) -> usize {
        self.headers.len()
    }
}

/// One header of a verified batch with its bytes.
#[derive(Clone, Copy, Debug)]
pub struct Command<'a> {
    pub kind: u8,
    pub flags: u8,
    /// Of a transaction: how many of the following headers belong to it.
    pub parts: u16,
    pub key: &'a [u8],
    pub value: &'a [u8],
    pub number: i64,
}

impl Command<'_> {
    pub fn is_condition(&self) -> bool {
        is_condition(self.kind)
    }

    /// The time to live that a put, increment, touch or lock asks for; 0: none.
    pub fn ttl_ms(&self) -> u64 {
        match self.kind {
            kind::INCREMENT => self.value.try_into().map_or(0, u64::from_le_bytes),
            _ => self.number as u64,
        }
    }
}

/// Iterator of `BatchView::commands`.
#[derive(Clone)]
pub struct Commands<'a> {
    headers: std::slice::Iter<'a, [u8; COMMAND_HEADER_BYTES]>,
    data: &'a [u8],
}

impl<'a> Iterator for Commands<'a> {
    type Item = Command<'a>;

    #[inline]
    fn next(&mut self) -> Option<Command<'a>> {
        let header = Header::read(self.headers.next()?);
        let (key, rest) = self.data.split_at(header.key_length);
        let (value, rest) = rest.split_at(header.value_length);
        self.data = rest;
        Some(Command {
            kind: header.kind,
            flags: header.flags,
            parts: header.parts,
            key,
            value,
            number: header.number,
        })
    }
}

/// Whether the batch may be proposed. Allocates nothing.
///
/// `bytes` is one `CommandBatch` without padding behind it.
pub fn verify_batch(bytes: &[u8]) -> Result<BatchSummary, BatchError> {
    let batch = parse_batch(bytes)?;
    Ok(BatchSummary {
        commands: batch.count,
        register: batch.register,
    })
}

/// `verify_batch`, with the batch itself.
pub fn parse_batch(bytes: &[u8]) -> Result<BatchView<'_>, BatchError> {
    let table = root::<fbs::CommandBatch>(bytes, BATCH_BYTES_MAX, "not a CommandBatch")?;
    let headers = table.commands().map_or(&[][..], |vector| vector.bytes());
    let data = table.data().map_or(&[][..], |vector| vector.bytes());
    let (headers, rest) = headers.as_chunks::<COMMAND_HEADER_BYTES>();
    if !rest.is_empty()
        || bytes.len() - headers.len() * COMMAND_HEADER_BYTES > data.len() + OVERHEAD_BYTES_MAX
    {
        return malformed("more in a batch than headers and data");
    }
    if headers.len() > BATCH_COMMANDS_MAX {
        return Err(BatchError::TooLarge {
            bytes: bytes.len(),
            commands: headers.len(),
        });
    }
    let mut batch = BatchView {
        session: table.session(),
        sequence: table.sequence(),
        acknowledged: table.acknowledged(),
        secret: table.secret(),
        count: 0,
        plain: true,
        register: false,
        system: table.system(),
        wide: headers
            .first()
            .is_some_and(|first| Header::read(first).flags & flag::WIDE != 0),
        headers,
        data,
    };
    check_session(&batch)?;
    check_commands(&mut batch)?;
    Ok(batch)
}

fn check_session(batch: &BatchView<'_>) -> Result<(), BatchError> {
    if batch.session == 0 {
        if batch.sequence != 0 || batch.acknowledged != 0 {
            return malformed("a sequence without a session");
        }
        return Ok(());
    }
    if batch.session.max(batch.sequence) > NUMBER_MAX as u64 {
        return malformed("a session or sequence of 2^53 or more");
    }
    if batch.acknowledged >= batch.sequence {
        return malformed("a batch acknowledges itself or a later one");
    }
    if batch.sequence - batch.acknowledged > SESSION_WINDOW as u64 {
        return malformed("a batch beyond the window of its session");
    }
    Ok(())
}

/// May this command stand in this batch?
fn check_company(header: &Header, batch: &BatchView<'_>) -> Result<(), BatchError> {
    let is_alone = || batch.headers.len() == 1 && batch.session == 0 && !batch.system;
    match header.kind {
        _ if batch.wide != (header.flags & flag::WIDE != 0) || (batch.wide && batch.system) => {
            malformed("wide commands among others")
        }
        kind::USERS if !batch.system => malformed("users among the keys of clients"),
        kind::LEND..=kind::FORGET if !is_alone() => malformed("a step of a loan that is not alone"),
        _ => Ok(()),
    }
}

fn check_commands(batch: &mut BatchView<'_>) -> Result<(), BatchError> {
    if batch.headers.is_empty() {
        return malformed("a batch without commands");
    }
    let mut parts = Parts::default();
    let mut bytes = 0usize;
    let mut ranges = 0usize;
    for raw in batch.headers {
        let header = Header::read(raw);
        check_lengths(&header)?;
        // At most BATCH_COMMANDS_MAX times the limits of one key and value: far from overflow.
        bytes += header.key_length + header.value_length;
        if header.reserved != 0 {
            return malformed("a reserved field that is not 0");
        }
        if parts.left > 0 {
            check_part(&header, &mut parts)?;
            continue;
        }
        check_company(&header, batch)?;
        ranges += usize::from(header.kind == kind::DELETE_RANGE);
        batch.count += 1;
        batch.plain &= matches!(header.kind, kind::PUT | kind::DELETE | kind::REGISTER)
            && header.flags & flag::PREVIOUS == 0;
        batch.register |= header.kind == kind::REGISTER;
        check_command(&header, &mut parts)?;
    }
    if parts.left > 0 {
        return malformed("a transaction with fewer parts than it says");
    }
    if bytes != batch.data.len() {
        return malformed("lengths that do not add up to the data");
    }
    if ranges > BATCH_RANGES_MAX {
        return Err(BatchError::TooLarge {
            bytes,
            commands: ranges,
        });
    }
    if batch.register && (batch.headers.len() != 1 || batch.session != 0) {
        return malformed("a register command that is not alone");
    }
    if (batch.secret != 0) != (batch.register || batch.session != 0) {
        return malformed("a session without a secret, or a secret without a session");
    }
    Ok(())
}
