//! The analysis of function calls, which lists those of `redis.call`.

use super::expressions::Place;
use super::sites::Site;
use super::statements::Analysis;
use super::value::{Input, Kind, Value};

/// The arguments of a call.
#[derive(Default)]
pub struct Arguments<'a> {
    pub values: Vec<Value<'a>>,
    /// The offset of each one in the source, if they are in parentheses.
    pub offsets: Vec<usize>,
}

impl<'a> Analysis<'a> {
    /// Evaluates a call, and returns its results.
    pub fn call(&mut self, function: Value<'a>, args: &Arguments<'a>) -> Place<'a> {
        match (function.kind, &args.values[..]) {
            (Kind::Call { .. }, _) => return self.add_site(function, args, 0),
            (Kind::Pcall, &[called @ Value { kind: Kind::Call { .. }, .. }, ..]) => {
                self.escape_unless(function.condition, called);
                let condition = self.conditions.both(function.condition, called.condition);
                return self.add_site(Value::new(called.kind, condition), args, 1);
            }
            (
                Kind::Unpack | Kind::Pairs | Kind::Reader,
                &[table @ Value { kind: Kind::Input(input), .. }, ref others @ ..],
            ) => {
                // Another function in the called variable could change the table.
                self.escape_unless(function.condition, table);
                self.escape_all(others);
                let kind = match (function.kind, input) {
                    (Kind::Unpack, Input::Keys) => Kind::Key,
                    (Kind::Pairs, _) => Kind::Iterator(input),
                    _ => Kind::Unknown,
                };
                return Place::Temporary(Value::new(kind, table.condition).variadic());
            }
            (Kind::Function(index), values) => {
                for at in 0..self.functions[index].len() {
                    self.assign_key(self.functions[index][at], Value::at(values, at));
                }
            }
            _ => self.escape(function),
        }
        self.escape_all(&args.values);
        Place::Temporary(Value::UNKNOWN.variadic())
    }

    /// Lists a call whose argument at `first` names the command. That is 1 for a call by `pcall`.
    fn add_site(&mut self, function: Value<'a>, args: &Arguments<'a>, first: usize) -> Place<'a> {
        self.escape_all(&args.values[first..]);
        self.sites.push(Site {
            function,
            args: args.values[first..].to_vec(),
            name_at: args.offsets.get(first).copied(),
            is_protected: first > 0 || matches!(function.kind, Kind::Call { raises: false, .. }),
            is_statement: false,
        });
        Place::Reply(self.sites.len() - 1)
    }
}
