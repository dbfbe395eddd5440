//! `katomic user`. The password is salted here, and never sent.

use std::io::{BufRead, IsTerminal, Read};

use clap::{Args, Subcommand};
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::{AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest};
use serde_json::json;
use zeroize::Zeroizing;

use crate::cli::client::{Client, check, text};
use crate::cli::output::Output;
use crate::sasl::scram;
use crate::types::acl::ScramHash;
use crate::types::credential::ITERATIONS;

const PASSWORD_BYTES_MAX: u64 = 4_096;

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum UserCommand {
    /// Lists the users and their mechanisms.
    List,
    /// Creates a user. ACLs or super.users give it rights.
    Create(NewPassword),
    /// Changes a user's password. Its open connections stay.
    Update(NewPassword),
    /// Deletes a user and closes its connections. Its ACLs stay.
    Delete {
        /// The user's name.
        name: String,
    },
}

#[derive(Debug, Args)]
pub(in crate::cli) struct NewPassword {
    /// The user's name, without User:.
    name: String,
    /// The password [default: the first line of standard input]
    #[arg(long, short = 'p', allow_hyphen_values = true, value_name = "PASSWORD")]
    new_password: Option<String>,
    /// Only for SCRAM-SHA-256 or SCRAM-SHA-512 [default: both]
    #[arg(long, value_parser = |word: &str| super::named(word, ScramHash::ALL, ScramHash::name))]
    mechanism: Option<ScramHash>,
}

pub(super) fn run(at: &str, command: &UserCommand) -> Result<Output, String> {
    let (name, new) = match command {
        UserCommand::List => {
            let row = |(name, hashes): (String, Vec<ScramHash>)| json!({ "user": name, "mechanisms": hashes.into_iter().map(ScramHash::name).collect::<Vec<_>>() });
            let users = users(&mut Client::leader(at)?)?;
            return Ok(Output::Rows(&["user", "mechanisms"], users.into_iter().map(row).collect()));
        }
        UserCommand::Create(new) | UserCommand::Update(new) => (&new.name, upsertions(new)?),
        UserCommand::Delete { name } => (name, Vec::new()),
    };
    let mut client = Client::leader(at)?;
    let old = users(&mut client)?.into_iter().find(|(known, _)| known == name).map(|(_, hashes)| hashes);
    let done = match (command, &old) {
        (UserCommand::Create(_), None) => "created",
        (UserCommand::Create(_), Some(_)) => return Err(format!("the user {name} exists; see `katomic user update`")),
        (_, None) => return Err(format!("there is no user {name}")),
        (UserCommand::Delete { .. }, _) => "deleted",
        _ => "updated",
    };
    // A credential that is not replaced would keep the old password valid.
    let stale = old.into_iter().flatten().filter(|hash| new.iter().all(|new| new.mechanism != hash.code()));
    let deletions =
        stale.map(|hash| ScramCredentialDeletion::default().with_name(text(name)).with_mechanism(hash.code()));
    let request = AlterUserScramCredentialsRequest::default().with_deletions(deletions.collect()).with_upsertions(new);
    for result in client.request(&request, 0)?.results {
        check(result.error_code, result.error_message.as_deref())?;
    }
    Ok(Output::Done(format!("{done} the user {name}")))
}

fn users(client: &mut Client) -> Result<Vec<(String, Vec<ScramHash>)>, String> {
    let response = client.request(&DescribeUserScramCredentialsRequest::default().with_users(None), 0)?;
    check(response.error_code, None)?;
    let users = response.results.into_iter().map(|user| {
        let hashes = user.credential_infos.iter().filter_map(|info| ScramHash::from_code(info.mechanism));
        (user.user.to_string(), hashes.collect())
    });
    Ok(users.collect())
}

fn upsertions(new: &NewPassword) -> Result<Vec<ScramCredentialUpsertion>, String> {
    let mut line = Zeroizing::new(new.new_password.clone().unwrap_or_default());
    if new.new_password.is_none() && !std::io::stdin().is_terminal() {
        std::io::stdin().lock().take(PASSWORD_BYTES_MAX).read_line(&mut line).map_err(|error| error.to_string())?;
    }
    let password = line.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
    if password.is_empty() || line.len() as u64 >= PASSWORD_BYTES_MAX {
        return Err("give a password of less than 4,096 bytes: pipe it in, or use --new-password".to_owned());
    }
    let upsertion = |hash: &ScramHash| {
        let (salt, iterations) = (scram::salt(), *ITERATIONS.start());
        ScramCredentialUpsertion::default()
            .with_name(text(&new.name))
            .with_mechanism(hash.code())
            .with_iterations(iterations.cast_signed())
            .with_salted_password(scram::salted_password(*hash, password.as_bytes(), &salt, iterations).to_vec().into())
            .with_salt(salt.into())
    };
    Ok(ScramHash::ALL.iter().filter(|hash| new.mechanism.is_none_or(|only| only == **hash)).map(upsertion).collect())
}
