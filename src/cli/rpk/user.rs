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
        #[arg(required_unless_present = "new_username")]
        name: Option<String>,
        /// The older way to give the name.
        #[arg(long, hide = true)]
        new_username: Option<String>,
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
        #[arg(required_unless_present = "delete_username")]
        name: Option<String>,
        /// The older way to give the name.
        #[arg(long, hide = true)]
        delete_username: Option<String>,
    },
    /// Lists the users.
    #[command(alias = "ls")]
    List,
}

pub(super) fn run(flags: &Flags, format: Format, command: Command) -> Result<Reply, String> {
    let admin = Admin::new(flags)?;
    let text = match command {
        Command::Create { name, new_username, new_password, mechanism } => {
            let name = name.or(new_username).unwrap_or_default();
            let given = new_password.or(flags.password.clone().filter(|_| flags.user.is_none()));
            let password = given.clone().unwrap_or_else(scram::nonce);
            let body = json!({ "username": name, "password": password, "algorithm": mechanism });
            admin.request("POST", PATH, Some(&body)).map_err(|why| format!("unable to create user {name:?}: {why}"))?;
            let mut text = format!("Created user {name:?}.\n");
            let mut data = json!({ "user": name, "mechanism": mechanism.to_ascii_uppercase() });
            if given.is_none() {
                text += &format!("Automatically generated password:\n{password}\n");
                data["password"] = password.into();
            }
            format.choose(text, &data)
        }
        Command::Update { name, new_password, mechanism } => {
            let body = json!({ "password": new_password, "algorithm": mechanism });
            admin.request("PUT", &format!("{PATH}/{}", escaped(&name)), Some(&body))?;
            let data = json!({ "user": name, "mechanism": mechanism });
            format.choose(format!("Updated user {name:?} successfully.\n"), &data)
        }
        Command::Delete { name, delete_username } => {
            let name = name.or(delete_username).unwrap_or_default();
            admin.request("DELETE", &format!("{PATH}/{}", escaped(&name)), None)?;
            format.choose(format!("Deleted user {name:?}.\n"), &json!({ "user": name }))
        }
        Command::List => {
            let users = admin.get(PATH)?;
            format.choose(table("USERNAME", users.as_array().into_iter().flatten().map(|name| json!([name]))), &users)
        }
    };
    Ok(text.into())
}
