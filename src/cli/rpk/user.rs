//! `rpk security user`. Like rpk it uses the admin API, through which a cluster with SASL can get its first user.

use clap::Subcommand;
use serde_json::json;

use super::Flags;
use super::admin::{Admin, escaped};
use super::print::{Format, Reply, table};
use crate::sasl::scram;

const PATH: &str = "/v1/security/users";

#[derive(Subcommand)]
pub(super) enum Command {
    /// Creates a user.
    Create {
        /// The user's name.
        name: String,
        /// Its password [default: --password if there is no --user, or else a random one, which is printed]
        #[arg(long, short = 'p', allow_hyphen_values = true)]
        new_password: Option<String>,
        /// SCRAM-SHA-256 or SCRAM-SHA-512.
        #[arg(long, default_value = "SCRAM-SHA-256")]
        mechanism: String,
    },
    /// Changes a user's password.
    Update {
        /// The user's name.
        name: String,
        /// The new password.
        #[arg(long, allow_hyphen_values = true)]
        new_password: String,
        /// SCRAM-SHA-256 or SCRAM-SHA-512.
        #[arg(long, default_value = "SCRAM-SHA-256")]
        mechanism: String,
    },
    /// Deletes a user.
    Delete {
        /// The user's name.
        name: String,
    },
    /// Lists the users.
    #[command(alias = "ls")]
    List(Format),
}

pub(super) fn run(flags: &Flags, command: Command) -> Result<Reply, String> {
    let admin = Admin::new(flags)?;
    let text = match command {
        Command::Create { name, new_password, mechanism } => {
            let given = new_password.or(flags.password.clone().filter(|_| flags.user.is_none()));
            let password = given.clone().unwrap_or_else(scram::nonce);
            let body = json!({ "username": name, "password": password, "algorithm": mechanism });
            admin.request("POST", PATH, Some(&body)).map_err(|why| format!("unable to create user {name:?}: {why}"))?;
            let generated = format!("Automatically generated password:\n{password}\n");
            format!("Created user {name:?}.\n{}", if given.is_none() { &generated } else { "" })
        }
        Command::Update { name, new_password, mechanism } => {
            let body = json!({ "password": new_password, "algorithm": mechanism });
            admin.request("PUT", &format!("{PATH}/{}", escaped(&name)), Some(&body))?;
            format!("Updated user {name:?} successfully.\n")
        }
        Command::Delete { name } => {
            admin.request("DELETE", &format!("{PATH}/{}", escaped(&name)), None)?;
            format!("Deleted user {name:?}.\n")
        }
        Command::List(format) => {
            let users = admin.get(PATH)?;
            format.choose(table("USERNAME", users.as_array().into_iter().flatten().map(|name| json!([name]))), &users)
        }
    };
    Ok(text.into())
}
