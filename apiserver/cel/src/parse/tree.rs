//! The recursive descent parser, with one function per precedence level.

use super::lexer::Token;
use super::tokens::{END, Kinds, OUTER, Tokens};
use super::{COPIED_NODES_MAX, DEPTH_MAX, Errors, Extensions, Parsed, SyntaxError, TREE_DEPTH_MAX, macros};
use crate::ast::{Call, Expr, ListItem, Literal, MapEntry, Node, Select, Struct, operators};
use crate::dialect::Dialect;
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

/// The tokens that can begin an expression, and a field name.
const EXPRESSION: Kinds = &[
    "[",
    "{",
    "(",
    ".",
    "-",
    "!",
    "true",
    "false",
    "null",
    "NUM_FLOAT",
    "NUM_INT",
    "NUM_UINT",
    "STRING",
    "BYTES",
    "IDENTIFIER",
];
const FIELD: Kinds = &["IDENTIFIER", "ESC_IDENTIFIER"];
/// The tokens that can follow the operand of a binary operator, and a primary expression.
const AFTER_OPERAND: Kinds = &["||", "&&", "==", "!=", "in", "<", "<=", ">=", ">", "+", "-", "*", "/", "%", OUTER];
const AFTER_PRIMARY: Kinds = &[".", "[", OUTER];

type ParseResult<T = Node> = Result<T, SyntaxError>;

pub struct Parser {
    tokens: Tokens,
    pub extensions: Extensions,
    dialect: Dialect,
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
    pub fn new(tokens: Tokens, extensions: Extensions, dialect: Dialect) -> Self {
        Parser {
            tokens,
            extensions,
            dialect,
            copied: 0,
            depth: 0,
            heights: Vec::new(),
        }
    }

    pub fn run(mut self) -> Result<Parsed, Errors> {
        match self
            .expression(&[END])
            .and_then(|root| self.tokens.expect(END, &[]).map(|()| root))
        {
            Ok(root) if self.tokens.errors.0.is_empty() => return Ok(Parsed { root, node_count: self.heights.len() }),
            Err(SyntaxError::Other { offset, message }) => self.tokens.errors.push(offset, message),
            _ => {}
        }
        Err(self.tokens.errors)
    }

    /// Creates a node with a fresh ID.
    pub fn node(&mut self, offset: usize, expr: Expr) -> Node {
        let node = Node { id: self.heights.len(), offset, expr };
        let mut children = Height::default();
        node.for_each_child(&mut |child| {
            let Height { operations, nodes } = self.heights[child.id];
            children = Height {
                operations: children.operations.max(operations),
                nodes: children.nodes.max(nodes),
            };
        });

        let is_operation = match &node.expr {
            Expr::Select(_) | Expr::Comprehension(_) => true,
            Expr::Call(call) => call.target.is_some() || is_deepening(&call.function),
            _ => false,
        };
        self.heights.push(Height {
            operations: children.operations + usize::from(is_operation),
            nodes: children.nodes + 1,
        });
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

    /// Closes the rule that was entered last. After a syntax error, a placeholder stands for it.
    fn leave(&mut self, offset: usize, mut result: ParseResult) -> ParseResult {
        if let Err(SyntaxError::Reported) = result {
            self.tokens.recover(&[]);
            result = Ok(self.node(offset, Expr::Literal(Literal::Null)));
        }
        self.tokens.leave();
        result
    }

    /// Parses an expression one nesting level deeper. The tokens of `follow` can follow it.
    fn expression(&mut self, follow: Kinds) -> ParseResult {
        let offset = self.tokens.offset();
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(SyntaxError::offset(offset, format!("expression recursion limit exceeded: {DEPTH_MAX}")));
        }

        self.tokens.enter(follow);
        let result = self.conditional();
        self.depth -= 1;
        self.leave(offset, result).and_then(|node| self.check_depth(node))
    }

    /// `condition ? yes : no`
    fn conditional(&mut self) -> ParseResult {
        let condition = self.disjunction(&["?", OUTER])?;
        let Some(offset) = self.tokens.take("?") else {
            return Ok(condition);
        };

        let yes = self.disjunction(&[":"])?;
        self.tokens.expect(":", EXPRESSION)?;
        let no = self.expression(&[OUTER])?;
        Ok(self.operation(offset, operators::CONDITIONAL, vec![condition, yes, no]))
    }

    fn disjunction(&mut self, follow: Kinds) -> ParseResult {
        self.tokens.enter(follow);
        let result = self.logical("||", operators::OR);
        self.tokens.leave();
        result
    }

    /// Parses terms joined by `&&` or `||` into a balanced tree.
    fn logical(&mut self, symbol: &str, function: &str) -> ParseResult {
        let mut terms = Vec::new();
        let mut offsets = Vec::new();
        loop {
            let term = if symbol == "||" {
                self.logical("&&", operators::AND)
            } else {
                self.binary(0)
            };
            terms.push(term?);
            match self.tokens.take(symbol) {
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
        let start = self.tokens.offset();
        self.tokens.enter(AFTER_OPERAND);
        let operand = self.unary();
        let mut left = self.leave(start, operand)?;

        while let Some((operator_level, function)) = precedence(self.tokens.kind(0))
            && operator_level >= level
        {
            let offset = self.tokens.offset();
            self.tokens.advance();
            let right = self.binary(operator_level + 1)?;
            let both = self.operation(offset, function, vec![left, right]);
            left = self.check_depth(both)?;
        }
        Ok(left)
    }

    fn unary(&mut self) -> ParseResult {
        self.tokens.require(&[EXPRESSION])?;
        let offset = self.tokens.offset();
        let symbol = self.tokens.kind(0);
        let function = match symbol {
            "!" => operators::NOT,
            // A single minus is part of the numeric literal after it.
            "-" if !matches!(self.tokens.kind(1), "NUM_INT" | "NUM_FLOAT") => operators::NEGATE,
            _ => return self.member(),
        };

        let mut is_negated = false;
        while self.tokens.kind(0) == symbol {
            let next = self.tokens.kind(1);
            if symbol == "-" && (next == "!" || !EXPRESSION.contains(&next)) {
                return Err(self.tokens.no_viable_alternative());
            }
            self.tokens.advance();
            self.tokens.skip_to(EXPRESSION);
            is_negated = !is_negated;
        }

        let operand = self.member()?;
        Ok(if is_negated {
            self.operation(offset, function, vec![operand])
        } else {
            operand
        })
    }

    /// Parses a primary expression, and the field selections, calls and indexes after it.
    fn member(&mut self) -> ParseResult {
        let start = self.tokens.offset();
        self.tokens.enter(AFTER_PRIMARY);
        let primary = self.primary();
        let mut value = self.leave(start, primary)?;

        loop {
            value = self.check_depth(value)?;
            value = match self.tokens.kind(0) {
                "." => self.select_or_call(value)?,
                "[" => self.index(value)?,
                "{" => {
                    let Some(name) = value.qualified_name() else { return Ok(value) };
                    self.tokens.enter(AFTER_PRIMARY);
                    let message = self.message(name);
                    self.leave(start, message)?
                }
                _ => return Ok(value),
            };
        }
    }

    fn select_or_call(&mut self, value: Node) -> ParseResult {
        if !matches!(self.tokens.kind(1), "?" | "IDENTIFIER" | "ESC_IDENTIFIER") {
            return Err(self.tokens.no_viable_alternative());
        }

        let offset = self.tokens.offset();
        self.tokens.advance();
        let optional = self.tokens.take("?").is_some();
        let is_quoted = self.tokens.kind(0) == "ESC_IDENTIFIER";
        let name = self.field_name(AFTER_PRIMARY);
        if optional {
            let field = self.node(offset, Expr::Literal(Literal::String(name)));
            return Ok(self.operation(offset, operators::OPTIONAL_SELECT, vec![value, field]));
        }

        // Only a field has a name in backticks.
        let open = if is_quoted { None } else { self.tokens.take("(") };
        let Some(open) = open else {
            return Ok(self.select(offset, value, name));
        };

        let args = self.arguments()?;
        self.method(open, value, name, args)
    }

    /// Returns an empty name after an error.
    fn field_name(&mut self, follow: Kinds) -> String {
        let is_found = self.tokens.require(&[FIELD]).is_ok();
        let offset = self.tokens.offset();
        match is_found.then(|| self.tokens.advance()) {
            Some(Token::Ident(name)) => return name,
            Some(Token::QuotedIdent(name)) if self.dialect >= Dialect::V0_29 => return name,
            Some(_) => self.tokens.errors.push(offset, "unsupported syntax: '`'".to_owned()),
            None => {
                self.tokens.errors.push(offset, "unsupported ident kind".to_owned());
                self.tokens.recover(follow);
            }
        }
        String::new()
    }

    fn index(&mut self, value: Node) -> ParseResult {
        let offset = self.tokens.offset();
        self.tokens.advance();
        self.tokens.require(&[EXPRESSION, &["?"]])?;

        let function = if self.tokens.take("?").is_some() {
            operators::OPTIONAL_INDEX
        } else {
            operators::INDEX
        };
        let index = self.expression(&["]"])?;
        self.tokens.expect("]", AFTER_PRIMARY)?;
        Ok(self.operation(offset, function, vec![value, index]))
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
            let expansion = expand(&mut macros::MacroBuilder { parser: self, offset }, target, args);
            return self.resume_after_macro(expansion);
        }

        let namespaced = target.qualified_name().map(|namespace| format!("{namespace}.{name}"));
        if let Some(function) = namespaced.filter(|function| declarations::is_namespaced(function, self.extensions)) {
            return Ok(self.node(offset, Expr::Call(Call { function, target: None, args })));
        }
        Ok(self.node(offset, Expr::Call(Call { function: name, target: Some(Box::new(target)), args })))
    }

    /// An invalid argument of a macro does not end parsing. The limit on copies does.
    fn resume_after_macro(&mut self, expansion: ParseResult) -> ParseResult {
        match expansion {
            Err(SyntaxError::Other { offset, message }) if self.copied <= COPIED_NODES_MAX => {
                self.tokens.errors.push(offset, message);
                Ok(self.node(offset, Expr::Literal(Literal::Null)))
            }
            expansion => expansion,
        }
    }

    /// Parses call arguments after the opening parenthesis.
    fn arguments(&mut self) -> ParseResult<Vec<Node>> {
        self.tokens.require(&[EXPRESSION, &[")"]])?;
        let mut args = Vec::new();
        let mut has_more = self.tokens.kind(0) != ")";
        while has_more {
            args.push(self.expression(&[",", ")"])?);
            has_more = self.tokens.take(",").is_some();
        }

        self.tokens.expect(")", AFTER_PRIMARY)?;
        Ok(args)
    }

    fn primary(&mut self) -> ParseResult {
        match (self.tokens.kind(0), self.tokens.kind(1)) {
            // A leading dot selects the root container, which is the only one.
            (".", "IDENTIFIER") => drop(self.tokens.advance()),
            ("-", "NUM_INT" | "NUM_FLOAT") => {}
            ("." | "-", _) => return Err(self.tokens.no_viable_alternative()),
            // Only recovery from an error leads to another token.
            (kind, _) if !EXPRESSION.contains(&kind) => return Err(SyntaxError::Reported),
            _ => {}
        }

        let offset = self.tokens.offset();
        let sign = if self.tokens.take("-").is_some() { "-" } else { "" };
        let literal = match self.tokens.advance() {
            Token::Ident(name) => return self.ident_or_call(offset, name),
            Token::Symbol("[") => return self.list(offset),
            Token::Symbol("{") => return self.map(offset),
            Token::Int(digits) => parse_int(sign, &digits).ok_or("invalid int literal"),
            Token::Uint(value) => Ok(Literal::Uint(value)),
            Token::Double(value) => Ok(Literal::Double(if sign.is_empty() { value } else { -value })),
            Token::Literal(literal) => Ok(literal),
            Token::Invalid(_, reason) => Err(reason),
            _ => {
                let inner = self.expression(&[")"])?;
                return self.tokens.expect(")", AFTER_PRIMARY).map(|()| inner);
            }
        };
        let literal = literal.map_err(|reason| SyntaxError::offset(offset, reason))?;
        Ok(self.node(offset, Expr::Literal(literal)))
    }

    /// A variable, or a function without a target.
    fn ident_or_call(&mut self, offset: usize, name: String) -> ParseResult {
        if RESERVED.contains(&name.as_str()) {
            self.tokens.errors.push(offset, format!("reserved identifier: {name}"));
        }
        let Some(open) = self.tokens.take("(") else {
            return Ok(self.node(offset, Expr::Ident(name)));
        };

        let args = self.arguments()?;
        if name == "has" && args.len() == 1 {
            let expansion = macros::has(&mut macros::MacroBuilder { parser: self, offset: open }, args);
            return self.resume_after_macro(expansion);
        }
        Ok(self.operation(open, &name, args))
    }

    /// Parses the rest of a list, map or message literal. `end` is its closing bracket and the comma, and `entry` is
    /// told whether the entry is optional.
    fn entries<T>(
        &mut self,
        first: Kinds,
        end: Kinds,
        entry: impl Fn(&mut Self, bool) -> ParseResult<T>,
    ) -> ParseResult<Vec<T>> {
        self.tokens.require(&[first, &["?"], end])?;
        let begins_entry = |kind: &str| kind == "?" || first.contains(&kind);
        let mut entries = Vec::new();
        let mut has_more = begins_entry(self.tokens.kind(0));

        while has_more {
            let optional = self.tokens.take("?").is_some();
            self.tokens.enter(end);
            let result = entry(self, optional);
            self.tokens.leave();
            if let Err(SyntaxError::Reported) = result {
                self.tokens.recover(end);
                break;
            }

            entries.push(result?);
            has_more = begins_entry(self.tokens.kind(1)) && self.tokens.take(",").is_some();
        }

        self.tokens.require(&[end])?;
        self.tokens.take(",");
        self.tokens.expect(end[0], AFTER_PRIMARY)?;
        Ok(entries)
    }

    fn list(&mut self, offset: usize) -> ParseResult {
        let items = self.entries(EXPRESSION, &["]", ","], |this, optional| {
            Ok(ListItem { value: this.expression(&[OUTER])?, optional })
        })?;
        Ok(self.node(offset, Expr::List(items)))
    }

    fn map(&mut self, offset: usize) -> ParseResult {
        let entries = self.entries(EXPRESSION, &["}", ","], |this, optional| {
            let key = this.expression(&[":"])?;
            this.tokens.expect(":", EXPRESSION)?;
            Ok(MapEntry { key, value: this.expression(&[OUTER])?, optional })
        })?;
        Ok(self.node(offset, Expr::Map(entries)))
    }

    /// Parses the fields of a message literal.
    fn message(&mut self, name: String) -> ParseResult {
        let offset = self.tokens.offset();
        self.tokens.advance();
        let entries = self.entries(FIELD, &["}", ","], |this, optional| {
            let label = this.field_name(&[":"]);
            this.tokens.expect(":", EXPRESSION)?;
            Ok(((label, optional), this.expression(&[OUTER])?))
        })?;
        let (labels, fields) = entries.into_iter().unzip();
        Ok(self.node(offset, Expr::Struct(Struct { name, fields, labels })))
    }
}

fn parse_int(sign: &str, digits: &str) -> Option<Literal> {
    let (digits, radix) = digits.strip_prefix("0x").map_or((digits, 10), |hex| (hex, 16));
    i64::from_str_radix(&format!("{sign}{digits}"), radix).ok().map(Literal::Int)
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
