//! The recursive descent parser, with one function per precedence level.

use super::lexer::Token;
use super::{DEPTH_MAX, Extensions, Parsed, SyntaxError, TREE_DEPTH_MAX, macros};
use crate::ast::{Call, Expr, ListItem, Literal, MapEntry, Node, Select, Struct, operators};
use crate::{declarations, types};

/// Reserved words, which are not valid identifiers.
const RESERVED: [&str; 17] = [
    "as",
    "break",
    "const",
    "continue",
    "else",
    "for",
    "function",
    "if",
    "import",
    "let",
    "loop",
    "package",
    "namespace",
    "return",
    "var",
    "void",
    "while",
];

type ParseResult<T = Node> = Result<T, SyntaxError>;

pub struct Parser {
    tokens: Vec<(usize, Token)>,
    next: usize,
    pub extensions: Extensions,
    /// The number of nodes that macros have copied. A long string counts as several.
    pub copied: usize,
    /// The nesting depth at the next token.
    depth: usize,
    /// Indexed by node ID.
    heights: Vec<Height>,
}

/// The height of a subtree.
#[derive(Clone, Copy, Default)]
struct Height {
    /// The levels that cel-go counts towards its recursion limit.
    operations: usize,
    nodes: usize,
}

impl Parser {
    pub fn new(tokens: Vec<(usize, Token)>, extensions: Extensions) -> Self {
        Parser { tokens, next: 0, extensions, copied: 0, depth: 0, heights: Vec::new() }
    }

    pub fn run(mut self) -> ParseResult<Parsed> {
        let root = self.expression()?;
        match self.peek() {
            Token::End => Ok(Parsed { root, node_count: self.heights.len() }),
            _ => Err(SyntaxError::Trailing(self.offset())),
        }
    }

    /// Creates a node with a fresh ID.
    pub fn node(&mut self, offset: usize, expr: Expr) -> Node {
        let node = Node { id: self.heights.len(), offset, expr };
        let mut children = Height::default();
        node.for_each_child(&mut |child| {
            let Height { operations, nodes } = self.heights[child.id];
            children = Height { operations: children.operations.max(operations), nodes: children.nodes.max(nodes) };
        });
        let is_operation = match &node.expr {
            Expr::Select(_) | Expr::Comprehension(_) => true,
            Expr::Call(call) => call.target.is_some() || is_deepening(&call.function),
            _ => false,
        };
        self.heights
            .push(Height { operations: children.operations + usize::from(is_operation), nodes: children.nodes + 1 });
        node
    }

    /// Rejects a tree that is too deep for the stack.
    fn check_depth(&self, node: Node) -> ParseResult {
        let height = self.heights[node.id];
        if height.operations > DEPTH_MAX || height.nodes > TREE_DEPTH_MAX {
            return Err(SyntaxError::offset(node.offset, format!("expression recursion limit exceeded: {DEPTH_MAX}")));
        }
        Ok(node)
    }

    fn operation(&mut self, offset: usize, function: &str, args: Vec<Node>) -> Node {
        self.node(offset, Expr::Call(Call { function: function.to_owned(), target: None, args }))
    }

    fn peek(&self) -> &Token {
        &self.tokens[self.next].1
    }

    fn offset(&self) -> usize {
        self.tokens[self.next].0
    }

    fn unexpected(&self) -> SyntaxError {
        SyntaxError::Token(self.offset())
    }

    fn advance(&mut self) -> (usize, Token) {
        let token = std::mem::replace(&mut self.tokens[self.next].1, Token::End);
        let offset = self.offset();
        if self.next + 1 < self.tokens.len() {
            self.next += 1;
        }
        (offset, token)
    }

    /// Consumes the next token if it is `symbol`, and returns its offset.
    fn take(&mut self, symbol: &str) -> Option<usize> {
        matches!(self.peek(), Token::Symbol(next) if *next == symbol).then(|| self.advance().0)
    }

    fn expect(&mut self, symbol: &str) -> ParseResult<usize> {
        self.take(symbol).ok_or_else(|| self.unexpected())
    }

    /// Runs `parse` one nesting level deeper.
    fn nested(&mut self, parse: impl FnOnce(&mut Self) -> ParseResult) -> ParseResult {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            let message = format!("expression recursion limit exceeded: {DEPTH_MAX}");
            return Err(SyntaxError::offset(self.offset(), message));
        }
        let result = parse(self);
        self.depth -= 1;
        self.check_depth(result?)
    }

    /// `condition ? yes : no`
    pub fn expression(&mut self) -> ParseResult {
        self.nested(|this| {
            let condition = this.logical("||", operators::OR)?;
            let Some(offset) = this.take("?") else { return Ok(condition) };
            let yes = this.logical("||", operators::OR)?;
            this.expect(":")?;
            let no = this.expression()?;
            Ok(this.operation(offset, operators::CONDITIONAL, vec![condition, yes, no]))
        })
    }

    /// Parses terms joined by `&&` or `||` into a balanced tree.
    fn logical(&mut self, symbol: &str, function: &str) -> ParseResult {
        let (mut terms, mut offsets) = (Vec::new(), Vec::new());
        loop {
            let term = if symbol == "||" { self.logical("&&", operators::AND) } else { self.binary(0) };
            terms.push(term?);
            match self.take(symbol) {
                Some(offset) => offsets.push(offset),
                None => return Ok(self.balanced(function, terms, &offsets)),
            }
        }
    }

    /// `offsets` are the positions of the operators between the terms.
    fn balanced(&mut self, function: &str, mut terms: Vec<Node>, offsets: &[usize]) -> Node {
        if offsets.is_empty() {
            return terms.swap_remove(0);
        }
        let middle = offsets.len() / 2;
        let right = terms.split_off(middle + 1);
        let left = self.balanced(function, terms, &offsets[..middle]);
        let right = self.balanced(function, right, &offsets[middle + 1..]);
        self.operation(offsets[middle], function, vec![left, right])
    }

    /// Parses left-associative comparisons, sums and products whose precedence is at least `level`.
    fn binary(&mut self, level: usize) -> ParseResult {
        let mut left = self.unary()?;
        while let Token::Symbol(symbol) = self.peek()
            && let Some((operator_level, function)) = precedence(symbol)
            && operator_level >= level
        {
            let offset = self.advance().0;
            let right = self.binary(operator_level + 1)?;
            let both = self.operation(offset, function, vec![left, right]);
            left = self.check_depth(both)?;
        }
        Ok(left)
    }

    fn unary(&mut self) -> ParseResult {
        for (symbol, function) in [("!", operators::NOT), ("-", operators::NEGATE)] {
            let first = self.offset();
            let mut count = 0;
            while self.take(symbol).is_some() {
                count += 1;
            }
            // A single minus is part of the numeric literal after it.
            let is_number = matches!(self.peek(), Token::Int(_) | Token::Double(_));
            if count == 1 && symbol == "-" && is_number {
                let number = self.number(first, true)?;
                return self.members(number);
            }
            if count > 0 {
                let operand = self.member()?;
                return Ok(if count % 2 == 0 { operand } else { self.operation(first, function, vec![operand]) });
            }
        }
        self.member()
    }

    fn member(&mut self) -> ParseResult {
        let primary = self.primary()?;
        self.members(primary)
    }

    /// Parses the field selections, calls and indexes after `value`.
    fn members(&mut self, mut value: Node) -> ParseResult {
        loop {
            value = self.check_depth(value)?;
            if let Some(offset) = self.take(".") {
                let optional = self.take("?").is_some();
                let Token::Ident(name) = self.peek().clone() else { return Err(self.unexpected()) };
                self.advance();
                value = match self.take("(") {
                    Some(open) if !optional => {
                        let args = self.arguments()?;
                        self.method(open, value, name, args)?
                    }
                    Some(open) => return Err(SyntaxError::Token(open)),
                    None if optional => {
                        let field = self.node(offset, Expr::Literal(Literal::String(name)));
                        self.operation(offset, operators::OPTIONAL_SELECT, vec![value, field])
                    }
                    None => self.select(offset, value, name),
                };
            } else if let Some(offset) = self.take("[") {
                let optional = self.take("?").is_some();
                let index = self.expression()?;
                self.expect("]")?;
                let function = if optional { operators::OPTIONAL_INDEX } else { operators::INDEX };
                value = self.operation(offset, function, vec![value, index]);
            } else if matches!(self.peek(), Token::Symbol("{"))
                && let Some(name) = value.qualified_name()
            {
                value = self.message(name)?;
            } else {
                return Ok(value);
            }
        }
    }

    fn select(&mut self, offset: usize, operand: Node, field: String) -> Node {
        let select = self.node(offset, Expr::Select(Select { operand: Box::new(operand), field, test: false }));
        match select.qualified_name() {
            // The name of a type.
            Some(name) if types::is_type(&name) => Node { expr: Expr::Ident(name), ..select },
            _ => select,
        }
    }

    /// Builds a macro expansion, a namespaced function call or a method call.
    fn method(&mut self, offset: usize, target: Node, name: String, args: Vec<Node>) -> ParseResult {
        if let Some(expand) = macros::receiver_macro(&name, &target, args.len(), self.extensions) {
            return expand(&mut macros::MacroBuilder { parser: self, offset }, target, args);
        }
        let namespaced = target.qualified_name().map(|namespace| format!("{namespace}.{name}"));
        if let Some(function) = namespaced.filter(|function| declarations::is_namespaced(function, self.extensions)) {
            return Ok(self.node(offset, Expr::Call(Call { function, target: None, args })));
        }
        Ok(self.node(offset, Expr::Call(Call { function: name, target: Some(Box::new(target)), args })))
    }

    /// Parses call arguments after the opening parenthesis.
    fn arguments(&mut self) -> ParseResult<Vec<Node>> {
        let mut args = Vec::new();
        if self.take(")").is_some() {
            return Ok(args);
        }
        loop {
            args.push(self.expression()?);
            if self.take(",").is_none() {
                self.expect(")")?;
                return Ok(args);
            }
        }
    }

    fn primary(&mut self) -> ParseResult {
        // A leading dot selects the root container, which is the only one.
        let dotted = self.take(".").is_some();
        let (offset, token) = match self.peek() {
            Token::Ident(_) => self.advance(),
            _ if dotted => return Err(self.unexpected()),
            Token::Int(_) => return self.number(self.offset(), false),
            _ => self.advance(),
        };
        let literal = match token {
            Token::Ident(name) => return self.ident_or_call(offset, name),
            Token::Symbol("(") => {
                let inner = self.expression()?;
                self.expect(")")?;
                return Ok(inner);
            }
            Token::Symbol("[") => return self.list(offset),
            Token::Symbol("{") => return self.map(offset),
            Token::Uint(value) => Literal::Uint(value),
            Token::Double(value) => Literal::Double(value),
            Token::Literal(literal) => literal,
            _ => return Err(SyntaxError::Token(offset)),
        };
        Ok(self.node(offset, Expr::Literal(literal)))
    }

    fn number(&mut self, offset: usize, negative: bool) -> ParseResult {
        let literal = match self.advance().1 {
            Token::Int(digits) => {
                let sign = if negative { "-" } else { "" };
                let value = match digits.strip_prefix("0x") {
                    Some(hex) => i64::from_str_radix(&format!("{sign}{hex}"), 16),
                    None => format!("{sign}{digits}").parse(),
                };
                Literal::Int(value.map_err(|_| SyntaxError::offset(offset, "invalid int literal"))?)
            }
            Token::Double(value) => Literal::Double(if negative { -value } else { value }),
            _ => return Err(SyntaxError::Token(offset)),
        };
        Ok(self.node(offset, Expr::Literal(literal)))
    }

    /// A variable, or a function without a target.
    fn ident_or_call(&mut self, offset: usize, name: String) -> ParseResult {
        if RESERVED.contains(&name.as_str()) {
            return Err(SyntaxError::offset(offset, format!("reserved identifier: {name}")));
        }
        let Some(open) = self.take("(") else { return Ok(self.node(offset, Expr::Ident(name))) };
        let args = self.arguments()?;
        if name == "has" && args.len() == 1 {
            return macros::has(&mut macros::MacroBuilder { parser: self, offset: open }, args);
        }
        Ok(self.operation(open, &name, args))
    }

    fn list(&mut self, offset: usize) -> ParseResult {
        let mut items = Vec::new();
        while self.take("]").is_none() {
            let optional = self.take("?").is_some();
            items.push(ListItem { value: self.expression()?, optional });
            if self.take(",").is_none() {
                self.expect("]")?;
                break;
            }
        }
        Ok(self.node(offset, Expr::List(items)))
    }

    fn map(&mut self, offset: usize) -> ParseResult {
        let mut entries = Vec::new();
        while self.take("}").is_none() {
            let optional = self.take("?").is_some();
            let key = self.expression()?;
            self.expect(":")?;
            entries.push(MapEntry { key, value: self.expression()?, optional });
            if self.take(",").is_none() {
                self.expect("}")?;
                break;
            }
        }
        Ok(self.node(offset, Expr::Map(entries)))
    }

    /// Parses the fields of a message literal.
    fn message(&mut self, name: String) -> ParseResult {
        let offset = self.expect("{")?;
        let (mut fields, mut labels) = (Vec::new(), Vec::new());
        while self.take("}").is_none() {
            let optional = self.take("?").is_some();
            let Token::Ident(label) = self.advance().1 else { return Err(SyntaxError::Token(offset)) };
            labels.push((label, optional));
            self.expect(":")?;
            fields.push(self.expression()?);
            if self.take(",").is_none() {
                self.expect("}")?;
                break;
            }
        }
        Ok(self.node(offset, Expr::Struct(Struct { name, fields, labels })))
    }
}

/// Whether a function is an operator that makes the tree deeper; `&&` and `||` are balanced.
fn is_deepening(function: &str) -> bool {
    function.starts_with('_') && !matches!(function, operators::AND | operators::OR)
}

/// Returns the precedence of a binary operator and its function name.
fn precedence(symbol: &str) -> Option<(usize, &'static str)> {
    Some(match symbol {
        "<" => (0, operators::LESS),
        "<=" => (0, operators::LESS_EQUALS),
        ">" => (0, operators::GREATER),
        ">=" => (0, operators::GREATER_EQUALS),
        "==" => (0, operators::EQUALS),
        "!=" => (0, operators::NOT_EQUALS),
        "in" => (0, operators::IN),
        "+" => (1, operators::ADD),
        "-" => (1, operators::SUBTRACT),
        "*" => (2, operators::MULTIPLY),
        "/" => (2, operators::DIVIDE),
        "%" => (2, operators::MODULO),
        _ => return None,
    })
}
