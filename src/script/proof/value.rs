//! Abstract values: the knowledge that the analysis has about an expression.

use super::conditions::Condition;

/// One of the two tables of a script's arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Input {
    Keys,
    Argv,
}

/// A class of Lua values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind<'a> {
    /// Any value. It can be one of the tables or functions of the other variants only if that one
    /// has escaped, which means that the analysis has lost track of it.
    Unknown,
    /// A declared key, nil or false. `redis.call` rejects the last two.
    Key,
    /// A string or a number that a command receives as these bytes.
    Literal(&'a [u8]),
    /// The argument with this index, from 0.
    Argument(usize),
    Input(Input),
    /// The results of `pairs` or `ipairs`, which include the table.
    Iterator(Input),
    /// The table `redis`.
    Redis,
    /// `redis.call` or `redis.pcall`.
    Call {
        raises: bool,
        /// False for such a field of an unknown table, which is `redis` only if that has escaped.
        is_certain: bool,
    },
    /// Lua's `pcall`.
    Pcall,
    /// The library `table`.
    TableLibrary,
    /// `unpack`.
    Unpack,
    /// `pairs` or `ipairs`.
    Pairs,
    /// A built-in function that neither changes nor returns its first argument.
    Reader,
    /// The script's own function with this index.
    Function(usize),
}

/// An expression's value, which is of `kind` as long as `condition` holds.
#[derive(Clone, Copy, Debug)]
pub struct Value<'a> {
    pub kind: Kind<'a>,
    pub condition: Condition,
    /// Whether the expression, at the end of a list, yields any number of such values.
    pub is_variadic: bool,
}

impl<'a> Value<'a> {
    pub const UNKNOWN: Value<'a> = Value::constant(Kind::Unknown);
    pub const NIL: Value<'a> = Value::constant(Kind::Key);

    pub const fn new(kind: Kind<'a>, condition: Condition) -> Value<'a> {
        Value { kind, condition, is_variadic: false }
    }

    pub const fn constant(kind: Kind<'a>) -> Value<'a> {
        Value::new(kind, Condition::ALWAYS)
    }

    pub const fn variadic(self) -> Value<'a> {
        Value { is_variadic: true, ..self }
    }

    /// The value of a global, and the condition that its use violates. The sandbox makes the
    /// globals and the libraries read-only, and a test lists them.
    pub fn of_global(name: &[u8]) -> (Value<'a>, Option<Condition>) {
        let value = match name {
            b"KEYS" => Value::new(Kind::Input(Input::Keys), Condition::KEYS_UNCHANGED),
            b"ARGV" => Value::new(Kind::Input(Input::Argv), Condition::ARGV_UNCHANGED),
            b"redis" | b"server" => Value::constant(Kind::Redis),
            b"table" => Value::constant(Kind::TableLibrary),
            b"unpack" => Value::constant(Kind::Unpack),
            b"pairs" | b"ipairs" => Value::constant(Kind::Pairs),
            b"pcall" => Value::constant(Kind::Pcall),
            b"type" => Value::constant(Kind::Reader),
            _ => Value::UNKNOWN,
        };
        let violated = match name {
            b"_G" | b"load" | b"loadstring" => Some(Condition::TABLE_FOLLOWED),
            b"pcall" | b"xpcall" | b"coroutine" => Some(Condition::ERRORS_UNCAUGHT),
            _ => None,
        };
        (value, violated)
    }

    pub fn literal(&self) -> Option<&'a [u8]> {
        if let Kind::Literal(text) = self.kind { Some(text) } else { None }
    }

    /// The value at `index` of a list of expressions, which Lua pads with nil.
    pub fn at(list: &[Value<'a>], index: usize) -> Value<'a> {
        let value = list.get(index).or(list.last().filter(|last| last.is_variadic));
        value.map_or(Value::NIL, |value| Value::new(value.kind, value.condition))
    }
}
