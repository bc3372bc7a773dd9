//! Command-line conventions of redis-cli that clap does not have: a URL in place of a node,
//! options after the command of `call`, and usage errors without passwords.

use std::ffi::OsString;

use clap::{Arg, Command, Parser};

use super::show::{self, Show};
use crate::tools::client::{ToolError, Url};

/// Parses `redpoll cluster` or `top` as [`Parser::parse_from`] does, and exits on a usage error.
pub fn parse<P: Parser>(mut args: Vec<OsString>) -> P {
    show::hide(args.iter().filter_map(|arg| credentials(&arg.to_string_lossy())));
    let mut root = P::command();
    root.build();
    if let Some(cluster) = args.get(1).and_then(|tool| root.find_subcommand(tool)) {
        let rest = args.split_off(args.len().min(2));
        args.extend(normalize(cluster, rest));
    }
    P::try_parse_from(&args).unwrap_or_else(|error| {
        let text = error.to_string();
        let is_json = args.iter().take_while(|arg| *arg != "--").any(|arg| arg == "--json");
        if !error.use_stderr() || !is_json && show::without_credentials(&text) == text {
            error.exit();
        }
        Show::new(is_json, false);
        let text = text.strip_prefix("error: ").unwrap_or(&text);
        let error = ToolError::Usage(text.trim_end().to_owned());
        show::failure(&error);
        std::process::exit(error.exit_code().into())
    })
}

/// The part of an argument that may contain a password, with enough context to recognize it.
fn credentials(arg: &str) -> Option<String> {
    let assigned = arg.split_once('=').filter(|(name, _)| name.starts_with("--"));
    if let Some((_, value)) = assigned.filter(|(name, _)| name.contains("askpass")) {
        return Some(format!("'{value}'"));
    }
    let arg = assigned.map_or(arg, |(_, value)| value);
    let in_url = arg.split_once("://").map(|(_, rest)| rest);
    match in_url.unwrap_or(arg).rsplit_once('@') {
        Some((login, _)) if in_url.is_some() || login.contains(':') => Some(format!("{login}@")),
        Some(_) => None,
        // The host may be missing, as in `redis://user:password`.
        None => in_url.filter(|it| it.contains(':') && arg.parse::<Url>().is_err()).map(Into::into),
    }
}

/// Rewrites the arguments after `redpoll cluster` into a form that clap parses.
fn normalize(cluster: &Command, args: Vec<OsString>) -> Vec<OsString> {
    let mut line = Line { command: cluster, rewritten: Vec::new(), call: Vec::new() };
    let mut args = args.into_iter();
    let mut has_entry = false;
    while let Some(token) = args.next() {
        let text = token.to_str().unwrap_or_default();
        if text == "--" {
            if !line.is_call() {
                line.rewritten.push(token);
            }
            line.call.extend(args.by_ref());
            break;
        }
        let option = find_option(line.command, text);
        let is_entry = option.is_some_and(|(arg, _)| names_entry(arg));
        // A second entry node after the node of `call` is reported as an invalid command.
        let starts_command = match text.starts_with('-') {
            true => !line.call.is_empty() && (is_entry || option.is_none()),
            false => line.is_call() && (has_entry || !line.call.is_empty()),
        };
        has_entry |= is_entry;
        match option {
            _ if starts_command => {
                let mut arguments: Vec<OsString> = args.by_ref().collect();
                let options = arguments.split_off(line.start_of_options(&arguments));
                line.call.extend([token].into_iter().chain(arguments));
                line.trailing_options(options);
            }
            Some((arg, spelling)) if takes_next(arg, spelling) => {
                line.option(arg, token, args.next());
            }
            _ if text.starts_with('-') => line.rewritten.push(token),
            _ => line.positional(token),
        }
    }
    line.finish()
}

fn names_entry(arg: &Arg) -> bool {
    matches!(arg.get_long(), Some("host" | "port" | "url"))
}

/// Whether the next argument is the value of this option.
fn takes_next(arg: &Arg, spelling: Spelling) -> bool {
    let is_required = arg.get_num_args().is_some_and(|count| count.min_values() > 0);
    is_required && spelling == Spelling::Plain
}

/// A command line that is being rewritten.
struct Line<'a> {
    /// `cluster`, or its subcommand once that has been read.
    command: &'a Command,
    rewritten: Vec<OsString>,
    /// The arguments that go last: the node and the command of `call`, and everything after `--`.
    call: Vec<OsString>,
}

impl Line<'_> {
    fn is_call(&self) -> bool {
        self.command.get_name() == "call"
    }

    /// The index at which the trailing long options start in the `arguments` of `call`'s command.
    fn start_of_options(&self, arguments: &[OsString]) -> usize {
        let length = |token: &OsString| {
            let text = token.to_str().filter(|text| text.starts_with("--"))?;
            let (arg, spelling) = find_option(self.command, text)?;
            let is_valid = spelling == Spelling::Plain || arg.get_action().takes_values();
            (is_valid && !names_entry(arg) && !arg.is_hide_set())
                .then(|| 1 + usize::from(takes_next(arg, spelling)))
        };
        let is_run = |start: &usize| {
            let mut at = *start;
            while let Some(args) = arguments.get(at).and_then(length) {
                at += args;
            }
            at == arguments.len()
        };
        (0..arguments.len()).find(is_run).unwrap_or(arguments.len())
    }

    fn trailing_options(&mut self, args: Vec<OsString>) {
        let mut args = args.into_iter();
        while let Some(token) = args.next() {
            match find_option(self.command, token.to_str().unwrap_or_default()) {
                Some((arg, spelling)) if takes_next(arg, spelling) => {
                    self.option(arg, token, args.next());
                }
                _ => self.rewritten.push(token),
            }
        }
    }

    fn option(&mut self, arg: &Arg, name: OsString, value: Option<OsString>) {
        let long = arg.get_long().unwrap_or_default();
        match value {
            // Join with `=`, so that clap does not take a password starting with `-` for an option.
            Some(value) if long.contains("pass") => {
                self.rewritten.push([name, value].join("=".as_ref()));
            }
            // Keep the URL in `--url`, and in the options of `import`, whose source has its own
            // login.
            value if long == "url" || self.command.get_name() == "import" => {
                self.rewritten.extend([name].into_iter().chain(value));
            }
            value => {
                let value = value.map(|value| self.node(value));
                self.rewritten.extend([name].into_iter().chain(value));
            }
        }
    }

    fn positional(&mut self, arg: OsString) {
        let subcommand = self.command.find_subcommand(&arg);
        if let Some(subcommand) = subcommand.filter(|_| self.command.get_name() != "help") {
            self.command = subcommand;
            self.rewritten.push(arg);
        } else {
            let arg = self.node(arg);
            if self.is_call() { self.call.push(arg) } else { self.rewritten.push(arg) }
        }
    }

    /// Replaces a URL by its `HOST:PORT`, and passes the URL on for its login.
    fn node(&mut self, arg: OsString) -> OsString {
        let text = arg.to_str().filter(|text| text.contains("://")).unwrap_or_default();
        let Ok(url) = text.parse::<Url>() else { return arg };
        self.rewritten.insert(0, format!("--node-url={text}").into());
        url.address.to_string().into()
    }

    fn finish(mut self) -> Vec<OsString> {
        if self.is_call() {
            self.rewritten.push("--".into());
        }
        self.rewritten.append(&mut self.call);
        self.rewritten
    }
}

/// How an option is written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Spelling {
    /// `--port`, `-p` or `-yp`.
    Plain,
    /// `--port=7001` or `-p7001`.
    WithValue,
}

/// The option of `command` that an argument names; of combined short options, the last.
fn find_option<'a>(command: &'a Command, token: &str) -> Option<(&'a Arg, Spelling)> {
    if let Some(long) = token.strip_prefix("--") {
        let (name, spelling) = match long.split_once('=') {
            Some((name, _)) => (name, Spelling::WithValue),
            None => (long, Spelling::Plain),
        };
        let is_named = |arg: &&Arg| {
            arg.get_long() == Some(name)
                || arg.get_all_aliases().is_some_and(|it| it.contains(&name))
        };
        return Some((command.get_arguments().find(is_named)?, spelling));
    }
    let mut letters = token.strip_prefix('-')?.chars().peekable();
    loop {
        let letter = letters.next()?;
        let arg = command.get_arguments().find(|arg| arg.get_short() == Some(letter))?;
        match letters.peek() {
            None => return Some((arg, Spelling::Plain)),
            Some(_) if arg.get_action().takes_values() => return Some((arg, Spelling::WithValue)),
            Some(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Args;

    use super::*;
    use crate::tools::cluster::Arguments;

    fn normalized(line: &str) -> String {
        let mut cluster = Arguments::augment_args(Command::new("cluster"));
        cluster.build();
        let args = normalize(&cluster, line.split(' ').map(OsString::from).collect());
        args.join(" ".as_ref()).into_string().unwrap()
    }

    #[test]
    fn options_are_separated_from_the_command_of_call() {
        let cases = [
            ("call h:1 PING --cluster-only-masters", "call --cluster-only-masters -- h:1 PING"),
            ("-a call call h:1 -y PING -p 7", "-a=call call -y -- h:1 PING -p 7"),
            ("call h:1 X --json a -y -- --port 7", "call -- h:1 X --json a -y -- --port 7"),
            ("call h:1 X a --pass -p --json", "call --pass=-p --json -- h:1 X a"),
            ("call h:1 X --json --user", "call -- h:1 X --json --user"),
            ("-p 7 call ECHO -y", "-p 7 call -- ECHO -y"),
            ("help call", "help call"),
            ("call -yp 7 PING --user=u", "call -yp 7 --user=u -- PING"),
            ("call h:1 X -1 -inf -yes --x - -a", "call -- h:1 X -1 -inf -yes --x - -a"),
            ("call h:1 --json -- SET --json --", "call --json -- h:1 SET --json --"),
        ];
        for (line, expected) in cases {
            assert_eq!(normalized(line), expected);
        }
    }

    #[test]
    fn urls_are_replaced_only_where_they_name_a_node_of_the_cluster() {
        let cases = [
            ("info redis://p@h", "--node-url=redis://p@h info h:6379"),
            ("reshard --to redis://h:1", "--node-url=redis://h:1 reshard --to h:1"),
            ("call -u redis://h SET k redis://i", "call -u redis://h -- SET k redis://i"),
            ("import h:1 --from redis://p@i", "import h:1 --from redis://p@i"),
        ];
        for (line, expected) in cases {
            assert_eq!(normalized(line), expected);
        }
    }
}
