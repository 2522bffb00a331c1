//! Passes a command to the file that implements its family, and implements the commands without
//! keys.

use super::arguments::{SizeLimit, WRONG_ARITY, lowercase_name};
use super::database::{self, with_selected_database};
use super::generated::{Command, KeylessCommand, Spec};
use super::{
    RedisResult, Reply, Request, bitmaps, command_error, expiry, hashes, hyperloglog, keys,
    keyspace, lists, set_algebra, sets, sort, sorted_sets, streams, strings,
};

/// The amount that every command charges to the request's cost budget.
const COMMAND_COST: usize = 256;
const COMMANDS_WITH_SUBCOMMANDS: [&str; 3] = ["memory", "xgroup", "xinfo"];

/// Executes a command in the selected database. `spec` is its row of
/// `proto/redis-commands.txt`, if it has one.
///
/// The errors mention scripts, because a client's commands are validated before they enter the log.
pub(super) fn dispatch(
    request: &mut Request<'_>,
    name: &str,
    spec: Option<&Spec>,
    args: &[&[u8]],
) -> RedisResult {
    request.keys.charge(COMMAND_COST)?;
    let Some(spec) = spec else {
        return match args
            .first()
            .filter(|_| COMMANDS_WITH_SUBCOMMANDS.contains(&name))
        {
            Some(subcommand) => unknown_command(&format!("{name}|{}", lowercase_name(subcommand))),
            None => unknown_command(name),
        };
    };
    let Some(command) = (spec.bind)(args) else {
        return command_error(WRONG_ARITY);
    };
    request.keys.begin_command(spec);
    let uses_stored_keys = match command {
        Command::Database(_) => true,
        // Even database 0 must not list the keys of the others.
        Command::Keyspace(_) => false,
        // The keys of database 0 have no prefix.
        _ => request.database == 0,
    };
    match uses_stored_keys {
        true => execute(request, name, command),
        false => with_selected_database(request, |request| execute(request, name, command)),
    }
}

fn unknown_command(name: &str) -> RedisResult {
    command_error(format!(
        "Unknown Redis command called from script: '{name}'"
    ))
}

/// `name` is for error messages.
fn execute(request: &mut Request<'_>, name: &str, command: Command<'_>) -> RedisResult {
    match command {
        Command::Key(command) => keys::execute(request, command),
        Command::Expiry(command) => expiry::execute(request, name, command),
        Command::String(command) => strings::execute(request, name, command),
        Command::Bitmap(command) => bitmaps::execute(request, command),
        Command::HyperLogLog(command) => hyperloglog::execute(request, command),
        Command::Hash(command) => hashes::execute(request, name, command),
        Command::List(command) => lists::execute(request, name, command),
        Command::Set(command) => sets::execute(request, command),
        Command::SortedSet(command) => sorted_sets::execute(request, command),
        Command::SetAlgebra(command) => set_algebra::execute(request, name, command),
        Command::Sort(command) => sort::execute(request, command),
        Command::Stream(command) => streams::execute(request, command),
        Command::Keyspace(command) => keyspace::execute(request, command),
        Command::Database(command) => database::execute(request, command),
        Command::Keyless(command) => execute_keyless(request, command),
        // `run` executes EVAL and the like itself, and a script cannot call them.
        Command::TopLevel(_) => unknown_command(name),
    }
}

fn execute_keyless(request: &mut Request<'_>, command: KeylessCommand<'_>) -> RedisResult {
    use KeylessCommand::*;
    match command {
        Ping([]) => Ok(Reply::status("PONG")),
        Ping(&[text]) | Echo(text) => Ok(Reply::Bulk(text.to_vec())),
        Ping(_) => command_error(WRONG_ARITY),
        Time => {
            let time = request.keys.next_time_us()?;
            let seconds_and_microseconds = [time / 1_000_000, time % 1_000_000];
            let fields =
                seconds_and_microseconds.map(|field| Reply::Bulk(field.to_string().into()));
            Ok(Reply::Array(fields.into()))
        }
        Publish(channel, message) => {
            SizeLimit::CHANNEL.validate(channel.len())?;
            SizeLimit::MESSAGE.validate(message.len())?;
            request.keys.publish(channel, message)?;
            Ok(Reply::Integer(0)) // subscribers are not replicated, so their number is unknown
        }
    }
}
