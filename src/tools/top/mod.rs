//! `redpoll top`: the overview of a cluster in a terminal.

mod format;
mod screen;
mod slots;
mod tables;

use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyEventKind};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

pub use self::screen::Screen;
use super::cluster::overview::{Collector, Target, model};

/// How long a new overview may wait before it is drawn.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Watch a cluster, or a node with its replicas, in the terminal.
///
/// Works for redpoll, Redis 7 or later, and Valkey, and changes nothing.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub struct Arguments {
    /// Print each overview as one line of JSON, instead of drawing it.
    ///
    /// Rates appear from the second overview on, and findings after about three seconds.
    #[arg(long)]
    json: bool,
    /// With --json, stop after this many overviews. There is one per second.
    #[arg(short = 'n', long, requires = "json", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Print help.
    #[arg(long, action = clap::ArgAction::Help)]
    help: Option<bool>,
    #[command(flatten)]
    target: Target,
}

/// Runs until the user quits.
pub fn run(arguments: &Arguments) -> ExitCode {
    if !arguments.json && !io::stdout().is_terminal() {
        eprintln!("redpoll top: the output is not a terminal; use --json");
        return ExitCode::from(2);
    }
    let collector = match arguments.target.connect() {
        Ok(collector) => collector,
        Err(code) => return code,
    };
    let result = match arguments.json {
        true => print(collector, arguments.count.unwrap_or(u64::MAX)),
        false => watch(collector),
    };
    match result {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            drop(writeln!(io::stderr(), "redpoll top: {error}"));
            ExitCode::FAILURE
        }
        _ => ExitCode::SUCCESS,
    }
}

fn print(collector: Collector, mut count: u64) -> io::Result<()> {
    let mut result = Ok(());
    collector.run(|overview| {
        let line = serde_json::to_string(&overview).map_err(io::Error::from);
        result = line.and_then(|line| writeln!(io::stdout(), "{line}"));
        count -= 1;
        result.is_ok() && count > 0
    });
    result
}

fn watch(collector: Collector) -> io::Result<()> {
    let (sender, overviews) = mpsc::sync_channel(1);
    let thread = std::thread::Builder::new().name("overview".to_owned());
    thread.spawn(move || collector.run(|overview| sender.send(overview).is_ok()))?;
    // A signal must not leave the terminal in raw mode.
    let is_stopped = Arc::new(AtomicBool::new(false));
    for signal in [SIGHUP, SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&is_stopped))?;
    }
    let result = ratatui::try_init().and_then(|it| interact(it, &overviews, &is_stopped));
    result.and(ratatui::try_restore())
}

fn interact(
    mut terminal: DefaultTerminal,
    overviews: &mpsc::Receiver<model::Overview>,
    is_stopped: &AtomicBool,
) -> io::Result<()> {
    let mut screen = Screen::default();
    let mut has_changed = true;
    while !is_stopped.load(Ordering::Relaxed) {
        if let Ok(overview) = overviews.try_recv() {
            has_changed |= screen.update(overview);
        }
        if has_changed {
            terminal.draw(|frame| screen.draw(frame))?;
        }
        has_changed = event::poll(POLL_INTERVAL)?;
        if has_changed
            && let Event::Key(key) = event::read()?
            && key.kind != KeyEventKind::Release
            && screen.press(key).is_break()
        {
            break;
        }
    }
    Ok(())
}
