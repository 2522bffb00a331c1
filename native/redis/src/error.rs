//! The ways in which a command fails.

use super::Reply;

#[derive(Debug)]
pub enum RedisError {
    /// This command failed and changed nothing. A transaction continues, and a script may catch the
    /// error.
    Error(String),
    /// The whole request failed and must be rolled back.
    Abort(&'static str),
    /// The command needs a page that another shard has not sent, so the request must be repeated.
    PageMissing,
}

/// Why a request must be rolled back: the cases of `RedisError` that do not become a `Reply`.
#[derive(Debug, PartialEq, Eq)]
pub enum Abort {
    /// Holds the error message for the client.
    Failed(&'static str),
    PageMissing,
}

pub type RedisResult<T = Reply> = Result<T, RedisError>;

pub const BUDGET_EXCEEDED: RedisError = RedisError::Abort(
    "ERR the command, script or transaction needs too many instructions or too much memory; nothing was changed. Divide the work",
);

pub const MEMORY_EXCEEDED: RedisError = RedisError::Abort(
    "ERR the command, script or transaction needs too much memory (the limits are 64 MiB for one command, 64 MiB for Lua, and 128 MiB for all writes and pages); nothing was changed. Divide the work",
);

/// Returns the error for a request that has exceeded its cost budget of `bytes`. The budget is the
/// cluster setting `restricted-cost-budget` if `is_restricted`, and otherwise `cost-budget`.
pub fn over_budget_message(bytes: usize, is_restricted: bool) -> String {
    let prefix = if is_restricted { "restricted-" } else { "" };
    format!(
        "ERR the command, script or transaction exceeds its cost budget of {} MiB; nothing was changed. Divide the work, or raise the budget with: eraft cluster set {prefix}cost-budget",
        bytes >> 20
    )
}

pub(crate) fn command_error<T>(message: impl std::fmt::Display) -> RedisResult<T> {
    Err(RedisError::Error(format!("ERR {message}")))
}
