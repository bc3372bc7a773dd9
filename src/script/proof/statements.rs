//! The analysis of statements, scopes and variables.

use std::collections::BTreeMap;

use super::CommandKeys;
use super::conditions::{Condition, Conditions};
use super::expressions::Place;
use super::lexer::{Lexer, Token};
use super::sites::{Calls, Site};
use super::value::{Input, Kind, Value};

/// Source that is nested deeper is not proved. This bounds the stack that the analysis needs.
pub const DEPTH_MAX: usize = 64;
/// At most this many parameters of a function can be keys. This bounds the work for each call.
pub const PARAMETERS_MAX: usize = 16;

/// A recursive descent parser that evaluates the source with abstract values. Its methods return
/// `None` if the source is invalid, or nested too deeply.
pub struct Analysis<'a> {
    commands: &'a dyn CommandKeys,
    source_len: usize,
    pub lexer: Lexer<'a>,
    /// The next token.
    pub token: Token<'a>,
    /// The offset in the source at which the previous token ends.
    pub offset: usize,
    pub conditions: Conditions,
    /// The local variables in scope. Each has a condition of its own.
    pub locals: BTreeMap<&'a [u8], Value<'a>>,
    /// The declarations of the open scopes, each with the variable that it shadows.
    declarations: Vec<(&'a [u8], Option<Value<'a>>)>,
    /// For each parameter of each of the script's functions, the condition that it gets only keys.
    pub functions: Vec<Vec<Condition>>,
    pub sites: Vec<Site<'a>>,
    names_whole_keyspace_command: bool,
    depth: usize,
}

impl<'a> Analysis<'a> {
    pub fn run(source: &'a [u8], commands: &'a dyn CommandKeys) -> Option<Calls<'a>> {
        let mut analysis = Analysis {
            commands,
            source_len: source.len(),
            lexer: Lexer::new(source),
            token: Token::End,
            offset: 0,
            conditions: Conditions::new(),
            locals: BTreeMap::new(),
            declarations: Vec::new(),
            functions: Vec::new(),
            sites: Vec::new(),
            names_whole_keyspace_command: false,
            depth: 0,
        };
        analysis.advance();
        analysis.statements()?;
        let Analysis { token, conditions, sites, names_whole_keyspace_command, .. } = analysis;
        (token == Token::End)
            .then(|| Calls::new(sites, &conditions.solve(), names_whole_keyspace_command))
    }

    /// Consumes and returns the next token.
    pub fn advance(&mut self) -> Token<'a> {
        if let Token::String(Some(text)) = self.token {
            self.names_whole_keyspace_command |= self.commands.needs_whole_keyspace(text);
        }
        self.offset = self.source_len - self.lexer.bytes_left();
        std::mem::replace(&mut self.token, self.lexer.next().unwrap_or(Token::End))
    }

    /// Consumes the next token if it is `symbol`.
    pub fn accept(&mut self, symbol: &'static str) -> bool {
        let is_next = self.token == Token::Symbol(symbol);
        if is_next {
            self.advance();
        }
        is_next
    }

    pub fn expect(&mut self, symbol: &'static str) -> Option<()> {
        self.accept(symbol).then_some(())
    }

    pub fn name(&mut self) -> Option<&'a [u8]> {
        match self.advance() {
            Token::Name(name) => Some(name),
            _ => None,
        }
    }

    fn names(&mut self) -> Option<Vec<&'a [u8]>> {
        let mut names = vec![self.name()?];
        while self.accept(",") {
            names.push(self.name()?);
        }
        Some(names)
    }

    /// Runs `parse` one level deeper, in a scope of its own.
    pub fn nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        if self.depth == DEPTH_MAX {
            return None;
        }
        let outer = self.declarations.len();
        self.depth += 1;
        let result = parse(self);
        self.depth -= 1;
        for (name, shadowed) in self.declarations.drain(outer..).rev() {
            match shadowed {
                Some(variable) => self.locals.insert(name, variable),
                None => self.locals.remove(name),
            };
        }
        result
    }

    /// Declares a local variable, and returns the condition that it keeps the kind of `value`.
    fn declare(&mut self, name: &'a [u8], value: Value<'a>) -> Condition {
        let condition = self.conditions.add(value.condition);
        let shadowed = self.locals.insert(name, Value::new(value.kind, condition));
        self.declarations.push((name, shadowed));
        condition
    }

    /// Records that a variable which holds only keys under `condition` is given `value`.
    pub fn assign_key(&mut self, condition: Condition, value: Value<'a>) {
        match value.kind {
            Kind::Key => self.conditions.depend(condition, value.condition),
            _ => self.conditions.violate(condition),
        }
    }

    fn assign(&mut self, place: Place<'a>, value: Value<'a>) {
        self.escape(value);
        match place {
            Place::Local(Value { kind: Kind::Key, condition, .. }) => {
                self.assign_key(condition, value);
            }
            Place::Local(variable) => self.conditions.violate(variable.condition),
            Place::Field(table, _) => self.escape(table),
            Place::Reply(_) | Place::Temporary(_) => {}
        }
    }

    fn is_at_block_end(&self) -> bool {
        matches!(self.token, Token::End | Token::Symbol("end" | "else" | "elseif" | "until"))
    }

    fn statements(&mut self) -> Option<()> {
        while !self.is_at_block_end() {
            self.statement()?;
            self.accept(";");
        }
        Some(())
    }

    fn block(&mut self) -> Option<()> {
        self.nested(Self::statements)
    }

    /// `do ... end`, in which `variables` are declared.
    fn body(&mut self, variables: &[(&'a [u8], Value<'a>)]) -> Option<()> {
        self.expect("do")?;
        self.nested(|this| {
            for &(name, value) in variables {
                this.declare(name, value);
            }
            this.statements()
        })?;
        self.expect("end")
    }

    fn statement(&mut self) -> Option<()> {
        let keyword = match self.token {
            Token::Symbol("do") => return self.body(&[]),
            Token::Symbol("(") | Token::Name(_) => return self.call_or_assignment(),
            Token::Symbol(keyword) => keyword,
            _ => return None,
        };
        self.advance();
        match keyword {
            "local" => self.local(),
            "if" => self.conditional(),
            "for" => self.for_loop(),
            "function" => self.function_statement(),
            "while" => self.escaping_expression().and_then(|()| self.body(&[])),
            // The condition sees the variables of the loop's body.
            "repeat" => self.nested(|this| {
                this.statements()?;
                this.expect("until")?;
                this.escaping_expression()
            }),
            "break" => Some(()),
            "return" if self.is_at_block_end() || self.token == Token::Symbol(";") => Some(()),
            "return" => self.expressions().map(|values| self.escape_all(&values)),
            _ => None,
        }
    }

    fn local(&mut self) -> Option<()> {
        if self.accept("function") {
            let name = self.name()?;
            self.declare(name, Value::constant(Kind::Function(self.functions.len())));
            return self.function(false).map(drop);
        }
        let names = self.names()?;
        let values = if self.accept("=") { self.expressions()? } else { Vec::new() };
        for (index, name) in names.into_iter().enumerate() {
            let value = match Value::at(&values, index) {
                value @ Value { kind: Kind::Iterator(_), .. } => self.escaped(value),
                value => value,
            };
            self.declare(name, value);
        }
        Some(())
    }

    fn conditional(&mut self) -> Option<()> {
        loop {
            self.escaping_expression()?;
            self.expect("then")?;
            self.block()?;
            if !self.accept("elseif") {
                break;
            }
        }
        if self.accept("else") {
            self.block()?;
        }
        self.expect("end")
    }

    fn for_loop(&mut self) -> Option<()> {
        let names = self.names()?;
        let mut variables: Vec<_> = names.into_iter().map(|name| (name, Value::UNKNOWN)).collect();
        if !self.accept("=") {
            self.expect("in")?;
        }
        match self.expressions()?[..] {
            [Value { kind: Kind::Iterator(input), condition, is_variadic: true }] => {
                if let (Input::Keys, Some((_, element))) = (input, variables.get_mut(1)) {
                    *element = Value::new(Kind::Key, condition);
                }
            }
            ref values => self.escape_all(values),
        }
        self.body(&variables)
    }

    /// `function a.b:c() ... end`, which is an assignment.
    fn function_statement(&mut self) -> Option<()> {
        let mut place = self.variable()?;
        let mut is_method = false;
        while !is_method && matches!(self.token, Token::Symbol("." | ":")) {
            is_method = self.advance() == Token::Symbol(":");
            place = Place::Field(self.read(place), Value::constant(Kind::Literal(self.name()?)));
        }
        let function = self.function(is_method)?;
        self.assign(place, function);
        Some(())
    }

    /// A function's parameters and body. Each parameter is a key until a call shows otherwise.
    pub fn function(&mut self, is_method: bool) -> Option<Value<'a>> {
        let index = self.functions.len();
        self.nested(|this| {
            let mut parameters = Vec::new();
            if is_method {
                parameters.push(this.declare(b"self", Value::NIL));
            }
            this.expect("(")?;
            while !this.accept(")") {
                match this.advance() {
                    Token::Name(name) if parameters.len() < PARAMETERS_MAX => {
                        parameters.push(this.declare(name, Value::NIL));
                    }
                    Token::Name(name) => _ = this.declare(name, Value::UNKNOWN),
                    // Lua 5.1 gives a variadic function the hidden local variable `arg`.
                    Token::Symbol("...") => _ = this.declare(b"arg", Value::UNKNOWN),
                    _ => return None,
                }
                this.accept(",");
            }
            this.functions.push(parameters);
            this.statements()?;
            this.expect("end")
        })?;
        Some(Value::constant(Kind::Function(index)))
    }

    fn call_or_assignment(&mut self) -> Option<()> {
        let mut places = vec![self.suffixed()?];
        while self.accept(",") {
            places.push(self.suffixed()?);
        }
        if !self.accept("=") {
            match places[..] {
                [Place::Reply(site)] => self.sites[site].is_statement = true,
                [Place::Temporary(_)] => {}
                _ => return None,
            }
            return Some(());
        }
        let values = self.expressions()?;
        for (index, place) in places.into_iter().enumerate() {
            self.assign(place, Value::at(&values, index));
        }
        Some(())
    }
}
