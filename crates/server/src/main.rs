//! The `ottla` binary: arguments, environment, runtime. The library does the rest.

use std::{process::ExitCode, sync::Arc, time::Duration};

use clap::error::ErrorKind;
use ottla_report::Build;
use ottla_server::{
    OnStarted, Server,
    cli::{self, Command, Storage},
    data_check, dev, logging, memory, open_files, remote_tool, storage_tool,
};
use ottla_tools::{TOOLS, Tool, print};
use ottla_types::{Clock, SystemClock};
use rand::{Rng, rngs::StdRng};
use tracing::{error, info, warn};

/// Longest wait at exit for queued log lines. Lines that are still unwritten then are lost.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

fn main() -> ExitCode {
    let code = run_command();
    ottla_service::flush_log(FLUSH_TIMEOUT);
    code
}

/// Returns the version and the commit. `scripts/build` sets `OTTLA_COMMIT` for release builds. Do not read
/// that variable anywhere else, because every commit would then recompile a library.
fn build() -> Build {
    Build::new(env!("CARGO_PKG_VERSION"), option_env!("OTTLA_COMMIT"))
}

fn run_command() -> ExitCode {
    let environment: Vec<(String, String)> = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect();
    if let Some((tool, args)) = Tool::called(std::env::args_os()) {
        return tool.run(&args, &environment);
    }
    if let Some(help) = Tool::help(std::env::args_os()) {
        return print(&help, "", 0);
    }
    let cli = match cli::parse(std::env::args_os().collect()) {
        Ok(cli) => cli,
        Err(asked) if asked.message.kind() == ErrorKind::DisplayVersion => return show_version(),
        Err(usage) => return usage.print(),
    };
    let Some(command) = cli.command else { return serve(&cli.serve, &environment, None) };
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    match command {
        Command::Client(command) => command.run(&environment),
        Command::Dev(args) => dev::run(&args, &environment, serve),
        Command::Remote(args) => remote_tool::run(&args, &environment),
        Command::Storage(Storage::Kafka(command)) => {
            let outcome = storage_tool::run(&command, &environment, &mut rand::make_rng::<StdRng>());
            print(&outcome.out, &outcome.err, outcome.code)
        }
        Command::Storage(Storage::Check(args)) => storage_tool::check::run(&args, clock),
        Command::Storage(Storage::Salvage(args)) => storage_tool::salvage::run(&args, clock),
        Command::Storage(Storage::Restore(args)) => {
            storage_tool::restore::run(&args, &environment, &clock, &mut rand::make_rng::<StdRng>())
        }
        Command::Tools => {
            let names: Vec<_> = TOOLS.iter().map(|tool| tool.name).chain(["kafka-storage"]).collect();
            show(&names.join("\n"))
        }
        Command::Completions { shell } => cli::print_completions(shell),
        Command::Man { dir } => cli::write_man_pages(&dir),
        Command::Version => show_version(),
    }
}

/// Prints a line such as `ottla 1.2.3 (abc1234)`. Scripts take its second word.
fn show_version() -> ExitCode {
    show(&format!("ottla {}", build()))
}

/// Prints a text to standard output.
fn show(text: &str) -> ExitCode {
    print(&format!("{text}\n"), "", 0)
}

/// Runs a node. Only the nodes of `ottla dev` have `on_started`.
fn serve(args: &cli::ServeArgs, environment: &[(String, String)], on_started: Option<OnStarted>) -> ExitCode {
    check_and_serve(args, environment, on_started)
        .unwrap_or_else(|problem| print("", &format!("{problem}\n"), 1))
}

/// Returns the problems that are found before logging has started as an error.
fn check_and_serve(
    args: &cli::ServeArgs,
    environment: &[(String, String)],
    on_started: Option<OnStarted>,
) -> Result<ExitCode, String> {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    if args.check_data {
        return Ok(data_check::run(args, environment, &clock));
    }
    let loaded = cli::load_config(args.file.as_deref(), environment, &args.overrides)?;
    if args.print_config {
        return Ok(show(&cli::print_config(&loaded)));
    }
    loaded.broker.memory.check()?;
    // Check before anything is formatted, so that a failed check changes nothing on disk.
    cli::check_security(&loaded, environment, &clock, !args.check_config)?;
    cli::check_store(&loaded)?;
    if args.try_bucket {
        let result = cli::try_bucket(&loaded, rand::make_rng::<StdRng>().next_u64())?;
        return Ok(show(&format!("{}\n{result}", cli::check_config(&loaded))));
    }
    if args.check_config {
        return Ok(show(&cli::check_config(&loaded)));
    }
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    memory::limit_process(&loaded.broker.memory, environment, &mut runtime);
    logging::start(environment, clock.clone(), on_started.is_some())?;
    info!("Starting Ottla {}", build());
    for warning in &loaded.warnings {
        warn!("{warning}");
    }
    open_files::raise_limit();
    let run = || -> anyhow::Result<()> {
        let cluster_id = environment.iter().find(|(name, _)| name == "CLUSTER_ID").map(|(_, id)| id.as_str());
        let config = &loaded.broker;
        let format_all = args.formats_at_start();
        let formatted =
            storage_tool::ensure_formatted(config, format_all, cluster_id, &mut rand::make_rng::<StdRng>());
        for dir in formatted.map_err(anyhow::Error::msg)? {
            info!("Formatting metadata directory {dir}");
        }
        runtime.enable_all().thread_name("ottla-worker");
        let runtime = ottla_net::blocking::runtime(&mut runtime, memory::max_threads(&config.memory))?;
        let result = runtime.block_on(async {
            let stop = cli::shutdown_signal()?;
            Server::run(&loaded, build(), clock, std::pin::pin!(stop), on_started).await
        });
        ottla_service::shut_down(runtime);
        result
    };
    let result =
        run().inspect_err(|problem| error!("Exiting Kafka due to fatal exception: {}", describe(problem)));
    Ok(if result.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Joins an error and its causes. Skips a cause that an earlier text already contains.
fn describe(problem: &anyhow::Error) -> String {
    let mut text = String::new();
    for cause in problem.chain() {
        let cause = cause.to_string();
        if !text.contains(&cause) {
            if !text.is_empty() {
                text.push_str(": ");
            }
            text.push_str(&cause);
        }
    }
    text
}
