//! The analysis of expressions.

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
    /// The result of a call or of parentheses, or a global. A closed script assigns to none of
    /// these.
    Temporary(Value<'a>),
}

impl<'a> Analysis<'a> {
    /// Records that the analysis loses track of a value, so that any code may change or call it.
    pub fn escape(&mut self, value: Value<'a>) {
        match value.kind {
            Kind::Input(input) | Kind::Iterator(input) => self.conditions.violate(match input {
                Input::Keys => Condition::KEYS_UNCHANGED,
                Input::Argv => Condition::ARGV_UNCHANGED,
            }),
            Kind::Redis | Kind::Call => self.conditions.violate(Condition::ALWAYS),
            Kind::Function(index) => {
                for parameter in std::mem::take(&mut self.functions[index]) {
                    self.conditions.violate(parameter);
                }
            }
            _ => {}
        }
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
        let mut values = Vec::new();
        loop {
            let value = self.expression()?;
            if !self.accept(",") {
                values.push(value);
                return Some(values);
            }
            values.push(self.first_result(value));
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
        match self.locals.get(name) {
            Some(&variable) => Some(Place::Local(variable)),
            None => Value::of_global(name).map(Place::Temporary),
        }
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
        self.call(function, &args).map(Place::Temporary)
    }

    fn arguments(&mut self) -> Option<Vec<Value<'a>>> {
        if let Token::Symbol("{") | Token::String(_) = self.token {
            return Some(vec![self.operand()?]);
        }
        self.expect("(")?;
        if self.accept(")") {
            return Some(Vec::new());
        }
        let args = self.expressions()?;
        self.expect(")").map(|()| args)
    }

    pub fn read(&mut self, place: Place<'a>) -> Value<'a> {
        let (table, index) = match place {
            Place::Local(value) | Place::Temporary(value) => return value,
            Place::Field(table, index) => (table, index),
        };
        let kind = match (table.kind, index.kind) {
            (Kind::Input(Input::Keys), _) => return Value::new(Kind::Key, table.condition),
            (Kind::Input(Input::Argv), Kind::Literal(digits)) => {
                let number = str::from_utf8(digits).ok().and_then(|it| it.parse::<usize>().ok());
                number.and_then(|it| it.checked_sub(1)).map_or(Kind::Unknown, Kind::Argument)
            }
            (Kind::Input(Input::Argv), _) => Kind::Unknown,
            (Kind::Redis, Kind::Literal(name)) => {
                // A variable that holds the field's name must not change, or it could name `call`.
                self.conditions.require(index.condition);
                if matches!(name, b"call" | b"pcall") { Kind::Call } else { Kind::Unknown }
            }
            (Kind::TableLibrary, Kind::Literal(b"concat" | b"getn" | b"maxn")) => Kind::Reader,
            _ => return self.escaped(table),
        };
        Value::new(kind, self.conditions.both(table.condition, index.condition))
    }
}
