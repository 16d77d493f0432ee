//! `ottla user`: manages SCRAM users.

use std::io::{self, BufRead as _, BufReader};

use clap::{Args, Subcommand, ValueEnum};
use ottla_types::ScramMechanism;
use serde_json::json;

use crate::{
    arguments::{Common, EXIT_CODES, Format},
    confirm::Confirm,
    failure::{Failure, Outcome},
    output::{Columns, Report, print, print_json},
    session::Session,
};

const EXAMPLES: &str = "\
Examples:
  ottla user set alice
      create a user and print a random password
  ottla user list
  ottla user delete alice";

/// Arguments of `ottla user`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct UserArguments {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: UserCommand,
}

#[derive(Debug, Subcommand)]
enum UserCommand {
    /// List SCRAM users and their mechanisms
    #[command(after_help = "Examples:\n  ottla user list")]
    List,
    /// Create a user or replace its password
    #[command(after_help = "Examples:\n  ottla user set alice\n  \
        ottla user set alice --password-stdin < password.txt")]
    Set {
        #[command(flatten)]
        user: User,
        /// Read the password from standard input instead of printing a random one
        #[arg(long)]
        password_stdin: bool,
        /// PBKDF2 iterations, from 4096 to 16384
        #[arg(long, default_value_t = 4096, value_name = "N")]
        #[arg(value_parser = clap::value_parser!(u16).range(4096..=16384))]
        iterations: u16,
    },
    /// Delete a user's credentials and close its connections; its ACLs and quotas remain
    #[command(after_help = "Examples:\n  ottla user delete alice")]
    Delete {
        #[command(flatten)]
        user: User,
        #[command(flatten)]
        confirm: Confirm,
    },
}

#[derive(Debug, Args)]
struct User {
    /// User name, without `User:`
    name: String,
    /// Change only this mechanism instead of both
    #[arg(long, value_enum, ignore_case = true)]
    mechanism: Option<Mechanism>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Mechanism {
    #[value(name = "SCRAM-SHA-256")]
    Sha256,
    #[value(name = "SCRAM-SHA-512")]
    Sha512,
}

impl User {
    fn mechanisms(&self) -> &'static [ScramMechanism] {
        match self.mechanism {
            None => &[ScramMechanism::Sha256, ScramMechanism::Sha512],
            Some(Mechanism::Sha256) => &[ScramMechanism::Sha256],
            Some(Mechanism::Sha512) => &[ScramMechanism::Sha512],
        }
    }
}

pub(crate) async fn run(arguments: UserArguments) -> Outcome {
    let session = Session::open(&arguments.common).await?;
    match arguments.command {
        UserCommand::List => list(&session).await,
        UserCommand::Set {
            user,
            password_stdin,
            iterations,
        } => set(&session, &user, password_stdin, iterations).await,
        UserCommand::Delete { user, confirm } => {
            confirm.ask(&format!(
                "delete the password of {}, whose clients then cannot log in",
                user.name
            ))?;
            delete(&session, &user).await
        }
    }
}

async fn list(session: &Session) -> Outcome {
    let mut rows = Vec::new();
    let mut columns = Columns::new(&["USER", "MECHANISM", "ITERATIONS#"]);
    for (user, credentials) in session.admin.scram_users().await? {
        for (mechanism, iterations) in credentials {
            let mechanism = mechanism.name();
            rows.push(json!({"user": user, "mechanism": mechanism, "iterations": iterations}));
            columns.row([user.clone(), mechanism.to_owned(), iterations.to_string()]);
        }
    }
    match session.format {
        Format::Json => print_json(&rows),
        Format::Table => columns.print(),
    }
}

async fn set(session: &Session, user: &User, from_stdin: bool, iterations: u16) -> Outcome {
    let password = if from_stdin {
        let input = BufReader::new(ottla_text::unmarked(io::stdin()));
        let line = input.lines().next().transpose()?;
        line.filter(|line| !line.is_empty())
            .ok_or_else(|| Failure::usage("the password is empty"))?
    } else {
        ottla_security::scram::random_text()
    };
    // Kafka rejects a request that names a user twice, so send one per mechanism.
    for mechanism in user.mechanisms() {
        let result = session
            .admin
            .set_scram_password(&user.name, *mechanism, &password, iterations)
            .await;
        result.map_err(|error| Failure::from(error).context(mechanism.name()))?;
    }
    match (session.format, (!from_stdin).then_some(password)) {
        (Format::Json, password) => print_json(&json!({"user": user.name, "password": password})),
        (Format::Table, Some(password)) => print(&format!("{password}\n")),
        (Format::Table, None) => print(&format!("{} has a new password\n", user.name)),
    }
}

async fn delete(session: &Session, user: &User) -> Outcome {
    let mut credentials = session
        .admin
        .scram_users()
        .await?
        .remove(&user.name)
        .unwrap_or_default();
    credentials.retain(|mechanism, _| user.mechanisms().contains(mechanism));
    if credentials.is_empty() {
        return Err(Failure::not_found("no such credential")
            .context(&user.name)
            .hint("`ottla user list` lists the users"));
    }
    let mut report = Report::new(session.format);
    for mechanism in credentials.into_keys() {
        let result = session
            .admin
            .delete_scram_password(&user.name, mechanism)
            .await;
        report.add(
            format!("{} {}", user.name, mechanism.name()),
            "deleted",
            result,
        );
    }
    report.end()
}
