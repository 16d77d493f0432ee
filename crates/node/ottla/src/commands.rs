//! Dispatches each subcommand to its implementation and converts the result to an exit code.

use std::{process::ExitCode, sync::Arc};

use anyhow::{Context as _, Result};
use clap::ArgMatches;
use ottla_server::{
    DevCredentials, DevOptions, ExitReason, Loggers, check_server, clone_node,
    close_new_files_to_others, recover_quorum, run_dev, run_server,
};

use crate::{
    arguments::{Arguments, Command, CompletionArguments, DevArguments},
    backup, logging, mirror,
};

pub(crate) fn run(arguments: Arguments, matches: &ArgMatches) -> ExitCode {
    // The files that a client command writes follow the user's umask.
    if !matches!(arguments.command, Command::Client(_)) {
        close_new_files_to_others();
    }
    match arguments.command {
        Command::Server(server) if server.check => {
            let checked = logging::start_for_client(&arguments.logging)
                .map_err(|error| ExitReason::Config(format!("{error:#}")))
                .and_then(|()| check_server(server.config, server.overrides));
            if let Err(reason) = checked {
                return exit(&reason);
            }
            println!("The configuration is valid.");
            ExitCode::SUCCESS
        }
        Command::Server(server) => match logging::start(&arguments.logging, "info") {
            Ok(loggers) => exit(&run_server(server.config, server.overrides, loggers)),
            Err(error) => exit(&ExitReason::Config(format!("{error:#}"))),
        },
        Command::Dev(dev) => {
            let result = logging::start(&arguments.logging, "warn,audit=warn")
                .and_then(|loggers| run_dev_cluster(dev, loggers));
            exit(&result.unwrap_or_else(|error| ExitReason::Start(format!("{error:#}"))))
        }
        Command::Clone(clone) => {
            let cloned = clone_node(clone.config, clone.overrides, clone.execute);
            cloned.map_or_else(|reason| exit(&reason), |()| ExitCode::SUCCESS)
        }
        Command::DevCredentials(arguments) => {
            let directory = &arguments.directory;
            let per_host = arguments.per_host.as_deref();
            match DevCredentials::generate(
                directory,
                &arguments.listeners,
                &arguments.hosts,
                per_host,
            ) {
                Ok(credentials) => {
                    print!("{}", credentials.java);
                    ExitCode::SUCCESS
                }
                Err(error) => exit(&ExitReason::Start(format!(
                    "{}: {error}",
                    directory.display()
                ))),
            }
        }
        Command::ConfigDocs => {
            print!("{}", ottla_config::configuration_markdown());
            ExitCode::SUCCESS
        }
        Command::Client(client) => match logging::start_for_client(&arguments.logging) {
            Ok(()) => run_client(client, matches),
            Err(error) => exit(&ExitReason::Config(format!("{error:#}"))),
        },
        Command::Completion(completion) => print_completion(&completion),
    }
}

fn run_client(command: ottla_cli::Command, matches: &ArgMatches) -> ExitCode {
    if let ottla_cli::Command::Quorum(quorum) = &command
        && let Some(recovery) = quorum.recovery()
    {
        close_new_files_to_others();
        let recovered = recover_quorum(
            recovery.config.clone(),
            recovery.overrides.clone(),
            recovery.execute,
            recovery.force,
        );
        return recovered.map_or_else(|reason| exit(&reason), |()| ExitCode::SUCCESS);
    }
    ottla_cli::run(
        command,
        matches,
        |bucket, reading| Ok(backup::read(bucket, reading)?),
        |source| Box::pin(async { Ok(mirror::survey(source).await?) }),
    )
}

fn print_completion(arguments: &CompletionArguments) -> ExitCode {
    // A broken pipe is not an error: a reader such as `head` may exit early.
    match ottla_cli::write_completion_script(arguments.shell, &mut std::io::stdout()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("ottla: {error}");
            ExitCode::FAILURE
        }
    }
}

fn exit(reason: &ExitReason) -> ExitCode {
    match reason {
        ExitReason::Stopped => tracing::info!("stopped"),
        // Print the exit reason directly to stderr, because logging may be filtered or not yet
        // initialized.
        ExitReason::Config(_)
        | ExitReason::Bind { .. }
        | ExitReason::Start(_)
        | ExitReason::Fatal(_)
        | ExitReason::ShutdownTimeout
        | ExitReason::SecondSignal => logging::print_last(format_args!("ottla: {reason}")),
    }
    reason.into()
}

fn run_dev_cluster(arguments: DevArguments, loggers: Arc<dyn Loggers>) -> Result<ExitReason> {
    // The temporary directory is deleted when its guard is dropped, after the cluster has stopped.
    let (data_dir, temporary) = match arguments.data_dir {
        Some(directory) => (directory, None),
        None => {
            let directory = tempfile::Builder::new()
                .prefix("ottla-dev-")
                .tempdir()
                .context("create a temporary data directory")?;
            (directory.path().to_owned(), Some(directory))
        }
    };
    let path = data_dir.display().to_string();
    let kept = if temporary.is_some() {
        "removed at exit"
    } else {
        "kept"
    };
    let generate = || DevCredentials::generate(&data_dir, &["SASL_SSL".to_owned()], &[], None);
    let credentials = arguments
        .secure
        .then(generate)
        .transpose()
        .context("generate credentials")?;
    let scheme = if arguments.secure { "https" } else { "http" };
    let options = DevOptions {
        security: credentials
            .as_ref()
            .map(|credentials| credentials.server.clone()),
        brokers: arguments.brokers,
        data_dir,
        port: arguments.port,
        http_port: arguments.http_port,
        topics: arguments.topics,
        overrides: arguments.overrides,
    };
    let http_port = options.http_port;
    let reason = run_dev(&options, loggers, &|bootstrap| {
        println!("bootstrap.servers={bootstrap}");
        if let Some(credentials) = &credentials {
            print!("{}", credentials.librdkafka);
            println!("ottla: export OTTLA_COMMAND_CONFIG={path}/client.properties");
            println!("Kafka's tools: --command-config {path}/client.properties");
            println!("kcat: kcat -b {bootstrap} -F {path}/librdkafka.properties");
        }
        println!("schema registry: {scheme}://127.0.0.1:{}", http_port + 1);
        println!("console: {scheme}://127.0.0.1:{http_port}/");
        println!("metrics: {scheme}://127.0.0.1:{http_port}/metrics");
        println!("data: {path} ({kept})");
        print_next_steps(&options, bootstrap);
    });
    Ok(reason)
}

fn print_next_steps(options: &DevOptions, bootstrap: &str) {
    println!("\nTry, in another terminal:");
    if options.port != 9092 {
        println!("  export OTTLA_BOOTSTRAP={bootstrap}");
    }
    // The suggested records have no keys, which a compacted topic would refuse.
    let mut topics = options.topics.iter();
    let declared = topics.find(|topic| topic.cleanup_policy.as_deref() != Some("compact"));
    let topic = declared.map_or("numbers", |topic| &topic.name);
    if declared.is_none() {
        println!("  ottla topic create {topic}");
    }
    println!("  seq 10 | ottla produce {topic}");
    println!("  ottla consume {topic} --from-beginning --until-end");
    println!("\nOnly warnings are logged; --log-level info shows more. Stop with Ctrl-C.");
}
