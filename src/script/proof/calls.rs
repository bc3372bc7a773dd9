//! The analysis of function calls, above all of `redis.call`.

use super::conditions::Condition;
use super::statements::Analysis;
use super::value::{Input, Kind, Value};
use super::{CallSite, PUBLISHING};

impl<'a> Analysis<'a> {
    /// Evaluates a call, and returns its results.
    pub fn call(&mut self, function: Value<'a>, args: &[Value<'a>]) -> Option<Value<'a>> {
        if let (Kind::Unpack | Kind::Pairs | Kind::Reader, [table, others @ ..]) =
            (function.kind, args)
            && let Kind::Input(input) = table.kind
        {
            // The called variable must never be reassigned: a new function could change the table.
            self.conditions.require(function.condition);
            self.escape_all(others);
            let kind = match (function.kind, input) {
                (Kind::Unpack, Input::Keys) => Kind::Key,
                (Kind::Pairs, _) => Kind::Iterator(input),
                _ => Kind::Unknown,
            };
            return Some(Value::new(kind, table.condition).variadic());
        }
        self.escape_all(args);
        match function.kind {
            Kind::Call => self.command(args)?,
            Kind::Function(index) => {
                for at in 0..self.functions[index].len() {
                    self.assign_key(self.functions[index][at], Value::at(args, at));
                }
            }
            _ => self.escape(function),
        }
        Some(Value::UNKNOWN.variadic())
    }

    /// Requires that the arguments of `redis.call` name only declared keys.
    fn command(&mut self, args: &[Value<'a>]) -> Option<()> {
        let name = args.first()?;
        self.conditions.require(name.condition);
        match name.kind {
            Kind::Literal(name) => self.require_keys(name, args),
            Kind::Argument(index) => {
                self.command_args.push(index);
                // Check the keys even of PUBLISH and SPUBLISH, because `rename-command` can give
                // their names to other commands.
                PUBLISHING.iter().try_for_each(|name| self.require_keys(name, args))
            }
            _ => None,
        }
    }

    fn require_keys(&mut self, name: &[u8], args: &[Value<'a>]) -> Option<()> {
        let text = |arg: &Value<'a>| match arg.kind {
            Kind::Literal(text) if arg.condition == Condition::ALWAYS => Some(text),
            _ => None,
        };
        let mut texts: Vec<Option<&[u8]>> = args.iter().map(text).collect();
        texts[0] = Some(name);
        let is_variadic = args.last().is_some_and(|last| last.is_variadic);
        for index in self.commands.key_positions(CallSite { args: &texts, is_variadic })? {
            self.assign_key(Condition::ALWAYS, Value::at(args, index));
        }
        Some(())
    }
}
