//! The analysis of expressions.

use super::calls::Arguments;
use super::conditions::Condition;
use super::lexer::Token;
use super::statements::Analysis;
use super::value::{Input, Kind, Value};

/// An expression that may turn out to be the target of an assignment.
#[derive(Clone, Copy)]
pub enum Place<'a> {
    Local(Value<'a>),
    /// A table and an index.
    Field(Value<'a>, Value<'a>),
    /// The result of the call site with this index.
    Reply(usize),
    /// The result of another call or of parentheses, or a global. The sandbox refuses an
    /// assignment to a global.
    Temporary(Value<'a>),
}

/// The predefined condition that a value of this kind violates when it escapes.
fn broken_by_escape(kind: Kind<'_>) -> Option<Condition> {
    Some(match kind {
        Kind::Input(Input::Keys) | Kind::Iterator(Input::Keys) => Condition::KEYS_UNCHANGED,
        Kind::Input(Input::Argv) | Kind::Iterator(Input::Argv) => Condition::ARGV_UNCHANGED,
        Kind::Redis => Condition::TABLE_FOLLOWED,
        Kind::Call { is_certain: true, .. } => Condition::FUNCTIONS_FOLLOWED,
        Kind::Call { is_certain: false, .. } => Condition::FIELDS_FOLLOWED,
        _ => return None,
    })
}

impl<'a> Analysis<'a> {
    /// Records that the analysis loses track of a value, so that any code may change or call it.
    pub fn escape(&mut self, value: Value<'a>) {
        let parameters = match value.kind {
            Kind::Function(index) => std::mem::take(&mut self.functions[index]),
            _ => Vec::new(),
        };
        for condition in parameters.into_iter().chain(broken_by_escape(value.kind)) {
            self.conditions.violate(condition);
        }
    }

    /// Records that KEYS, ARGV or `redis.call` escapes unless `condition` holds.
    pub fn escape_unless(&mut self, condition: Condition, value: Value<'a>) {
        let followed = broken_by_escape(value.kind).expect("the script has not defined the value");
        self.conditions.depend(followed, condition);
    }

    pub fn escape_all(&mut self, values: &[Value<'a>]) {
        values.iter().for_each(|&value| self.escape(value));
    }

    /// Lets a value escape, and returns an unknown one in its place.
    pub fn escaped(&mut self, value: Value<'a>) -> Value<'a> {
        self.escape(value);
        Value::UNKNOWN
    }

    pub fn escaping_expression(&mut self) -> Option<()> {
        self.expression().map(|value| self.escape(value))
    }

    /// A list of expressions. Only the last one can be variadic.
    pub fn expressions(&mut self) -> Option<Vec<Value<'a>>> {
        self.located_expressions().map(|list| list.values)
    }

    fn located_expressions(&mut self) -> Option<Arguments<'a>> {
        let mut list = Arguments::default();
        loop {
            list.offsets.push(self.offset);
            let value = self.expression()?;
            if !self.accept(",") {
                list.values.push(value);
                return Some(list);
            }
            list.values.push(self.first_result(value));
        }
    }

    /// Truncates an expression to one value.
    fn first_result(&mut self, value: Value<'a>) -> Value<'a> {
        match value.kind {
            Kind::Iterator(_) => self.escaped(value),
            kind => Value::new(kind, value.condition),
        }
    }

    fn expression(&mut self) -> Option<Value<'a>> {
        self.nested(|this| {
            let mut left = this.conjunction()?;
            while this.accept("or") {
                let right = this.conjunction()?;
                this.escape_all(&[left, right]);
                left = match (left.kind, right.kind) {
                    (Kind::Key, Kind::Key) => {
                        Value::new(Kind::Key, this.conditions.both(left.condition, right.condition))
                    }
                    _ => Value::UNKNOWN,
                };
            }
            Some(left)
        })
    }

    /// `a and b`, which is nil, false or `b`.
    fn conjunction(&mut self) -> Option<Value<'a>> {
        let mut left = self.operation()?;
        while self.accept("and") {
            let right = self.operation()?;
            self.escape_all(&[left, right]);
            left = if right.kind == Kind::Key { self.first_result(right) } else { Value::UNKNOWN };
        }
        Some(left)
    }

    /// Operands with any other operators. The result is unknown, so precedence hardly matters.
    /// Operands escape, because a metamethod may receive them. The operand of `#` does not, unless
    /// `^` follows, which binds tighter.
    fn operation(&mut self) -> Option<Value<'a>> {
        let mut is_first = true;
        loop {
            let mut unary = None;
            while let Token::Symbol(symbol @ ("not" | "-" | "#")) = self.token {
                unary = Some(symbol);
                self.advance();
            }
            let operand = self.operand()?;
            let is_followed = matches!(
                self.token,
                Token::Symbol("+" | "-" | "*" | "/" | "%" | "^" | "..")
                    | Token::Symbol("==" | "~=" | "<" | "<=" | ">" | ">=")
            );
            if is_first && unary.is_none() && !is_followed {
                return Some(operand);
            }
            if unary != Some("#") || self.token == Token::Symbol("^") {
                self.escape(operand);
            }
            if !is_followed {
                return Some(Value::UNKNOWN);
            }
            self.advance();
            is_first = false;
        }
    }

    fn operand(&mut self) -> Option<Value<'a>> {
        if matches!(self.token, Token::Name(_) | Token::Symbol("(")) {
            return self.suffixed().map(|place| self.read(place));
        }
        match self.advance() {
            Token::String(text) | Token::Number(text) => {
                Some(Value::constant(text.map_or(Kind::Unknown, Kind::Literal)))
            }
            Token::Symbol("nil" | "false") => Some(Value::NIL),
            Token::Symbol("true") => Some(Value::UNKNOWN),
            Token::Symbol("...") => Some(Value::UNKNOWN.variadic()),
            Token::Symbol("function") => self.function(false),
            Token::Symbol("{") => self.constructor(),
            _ => None,
        }
    }

    /// A table constructor, after its opening brace.
    fn constructor(&mut self) -> Option<Value<'a>> {
        while !self.accept("}") {
            if self.accept("[") {
                self.escaping_expression()?;
                self.expect("]")?;
                self.expect("=")?;
            } else if matches!(self.token, Token::Name(_))
                && self.lexer.clone().next() == Some(Token::Symbol("="))
            {
                self.advance();
                self.advance();
            }
            self.escaping_expression()?;
            if !self.accept(",") {
                self.accept(";");
            }
        }
        Some(Value::UNKNOWN)
    }

    pub fn variable(&mut self) -> Option<Place<'a>> {
        let name = self.name()?;
        if let Some(&variable) = self.locals.get(name) {
            return Some(Place::Local(variable));
        }
        let (value, violated) = Value::of_global(name);
        violated.into_iter().for_each(|condition| self.conditions.violate(condition));
        Some(Place::Temporary(value))
    }

    /// A variable or parentheses, followed by any number of indexes and calls.
    pub fn suffixed(&mut self) -> Option<Place<'a>> {
        let mut place = if self.accept("(") {
            let value = self.expression()?;
            self.expect(")")?;
            Place::Temporary(self.first_result(value))
        } else {
            self.variable()?
        };
        while let Token::Symbol("." | "[" | ":" | "(" | "{") | Token::String(_) = self.token {
            let value = self.read(place);
            let value = self.first_result(value);
            place = self.suffix(value)?;
        }
        Some(place)
    }

    fn suffix(&mut self, value: Value<'a>) -> Option<Place<'a>> {
        if self.accept(".") {
            return Some(Place::Field(value, Value::constant(Kind::Literal(self.name()?))));
        }
        if self.accept("[") {
            let index = self.expression()?;
            self.escape(index);
            self.expect("]")?;
            return Some(Place::Field(value, index));
        }
        let mut function = value;
        if self.accept(":") {
            self.name()?;
            function = self.escaped(value);
        }
        let args = self.arguments()?;
        Some(self.call(function, &args))
    }

    fn arguments(&mut self) -> Option<Arguments<'a>> {
        if let Token::Symbol("{") | Token::String(_) = self.token {
            return Some(Arguments { values: vec![self.operand()?], offsets: Vec::new() });
        }
        self.expect("(")?;
        if self.accept(")") {
            return Some(Arguments::default());
        }
        let args = self.located_expressions()?;
        self.expect(")").map(|()| args)
    }

    pub fn read(&mut self, place: Place<'a>) -> Value<'a> {
        let (table, index) = match place {
            Place::Local(value) | Place::Temporary(value) => return value,
            Place::Reply(_) => return Value::UNKNOWN.variadic(),
            Place::Field(table, index) => (table, index),
        };
        let kind = match (table.kind, index.kind) {
            (Kind::Input(Input::Keys), _) => return Value::new(Kind::Key, table.condition),
            (Kind::Input(Input::Argv), Kind::Literal(digits)) => {
                let number = str::from_utf8(digits).ok().and_then(|it| it.parse::<usize>().ok());
                number.and_then(|it| it.checked_sub(1)).map_or(Kind::Unknown, Kind::Argument)
            }
            (Kind::Input(Input::Argv), _) => Kind::Unknown,
            (_, Kind::Literal(name @ (b"call" | b"pcall"))) => {
                let is_certain = table.kind == Kind::Redis;
                if !is_certain {
                    self.escape(table);
                }
                Kind::Call { raises: name == b"call", is_certain }
            }
            (Kind::Redis, _) => {
                // A computed or changing name could be `call`.
                match index.kind {
                    Kind::Literal(_) => {
                        self.conditions.depend(Condition::FUNCTIONS_FOLLOWED, index.condition);
                    }
                    _ => self.conditions.violate(Condition::FUNCTIONS_FOLLOWED),
                }
                Kind::Unknown
            }
            (Kind::TableLibrary, Kind::Literal(b"concat" | b"getn" | b"maxn")) => Kind::Reader,
            _ => return self.escaped(table),
        };
        Value::new(kind, self.conditions.both(table.condition, index.condition))
    }
}
