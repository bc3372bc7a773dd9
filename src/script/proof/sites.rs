//! The call sites of a script: the one result of the parser, from which all facts follow.

use super::conditions::{Condition, Solution};
use super::value::{Kind, Value};

/// A place in the source that calls a command.
pub struct Site<'a> {
    /// `redis.call` or `redis.pcall`, or a field with such a name.
    pub function: Value<'a>,
    /// The command's name and its arguments.
    pub args: Vec<Value<'a>>,
    /// The offset in the source at which the name's expression begins, unless the call lacks
    /// parentheses.
    pub name_at: Option<usize>,
    /// The command's error goes to the script as a value.
    pub is_protected: bool,
    /// The call is a statement, so the script discards its reply.
    pub is_statement: bool,
}

impl<'a> Site<'a> {
    /// The command's name, if it is a literal.
    pub fn name(&self) -> Option<&'a [u8]> {
        self.args.first()?.literal()
    }

    /// Whether the function is known to be that of the table `redis`.
    pub fn is_certain(&self) -> bool {
        matches!(self.function.kind, Kind::Call { is_certain: true, .. })
    }
}

/// The calls of a script.
pub struct Calls<'a> {
    /// A value whose condition does not hold is [`Kind::Unknown`] here.
    pub sites: Vec<Site<'a>>,
    /// The script passes `redis.call` to code or a place that the analysis cannot follow.
    pub has_escaped_function: bool,
    /// The same for the table `redis`. The globals table and the compiler lead to it too.
    pub has_escaped_table: bool,
    /// The script uses a function with which it can catch errors.
    pub catches_errors: bool,
    /// A string literal is the name of a command that may need the whole keyspace.
    pub names_whole_keyspace_command: bool,
}

impl<'a> Calls<'a> {
    /// Applies the verdict on the conditions to the sites that the parser has found.
    pub fn new(
        mut sites: Vec<Site<'a>>,
        solution: &Solution,
        names_whole_keyspace_command: bool,
    ) -> Calls<'a> {
        let has_escaped_table = !solution.holds(Condition::TABLE_FOLLOWED);
        let has_escaped_field = !solution.holds(Condition::FIELDS_FOLLOWED);
        // As long as the analysis follows `redis`, another table's `call` is another function.
        sites.retain(|site| site.is_certain() || has_escaped_table);
        for site in &mut sites {
            let values = site.args.iter_mut().chain([&mut site.function]);
            values
                .filter(|it| !solution.holds(it.condition))
                .for_each(|it| it.kind = Kind::Unknown);
        }
        Calls {
            sites,
            has_escaped_function: !solution.holds(Condition::FUNCTIONS_FOLLOWED)
                || (has_escaped_table && has_escaped_field),
            has_escaped_table,
            catches_errors: has_escaped_table || !solution.holds(Condition::ERRORS_UNCAUGHT),
            names_whole_keyspace_command,
        }
    }

    /// Whether the script can call no command elsewhere.
    pub fn is_complete(&self) -> bool {
        !(self.has_escaped_function || self.has_escaped_table)
    }
}
