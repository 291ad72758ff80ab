//! Expressions as trees.

/// A part of an expression.
#[derive(Clone, Debug)]
pub struct Node {
    /// No other part of the expression has it: what is found out about a part is kept under this number.
    pub id: usize,
    /// The byte of the source that errors point at.
    pub at: usize,
    pub expr: Expr,
}

#[derive(Clone, Debug)]
pub enum Expr {
    Literal(Literal),
    Ident(String),
    Select(Select),
    Call(Call),
    List(Vec<Item>),
    Map(Vec<Entry>),
    Struct(Struct),
    Loop(Box<Loop>),
}

#[derive(Clone, Debug, PartialEq)]
pub enum Literal {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    Text(String),
    Bytes(Vec<u8>),
}

/// `operand.field`, or `has(operand.field)`.
#[derive(Clone, Debug)]
pub struct Select {
    pub operand: Box<Node>,
    pub field: String,
    pub test: bool,
}

/// A function or an operator. Those of a namespace (`sets.contains`) have its name before theirs, and no target.
#[derive(Clone, Debug)]
pub struct Call {
    pub function: String,
    pub target: Option<Box<Node>>,
    pub args: Vec<Node>,
}

#[derive(Clone, Debug)]
pub struct Item {
    pub value: Node,
    /// `[?value]`: an optional, which is an item if it has a value.
    pub optional: bool,
}

#[derive(Clone, Debug)]
pub struct Entry {
    pub key: Node,
    pub value: Node,
    pub optional: bool,
}

/// `Name{field: value}`: such objects are made elsewhere, here they are only checked.
#[derive(Clone, Debug)]
pub struct Struct {
    pub name: String,
    /// The values of the fields.
    pub fields: Vec<Node>,
    /// Their names, and whether each is marked with `?`.
    pub labels: Vec<(String, bool)>,
}

/// What macros become: for each item of `range`, as long as `condition` holds, `accumulator` becomes `step`.
#[derive(Clone, Debug)]
pub struct Loop {
    pub range: Node,
    pub variable: String,
    /// Then the first one is the key or the index, and this the value.
    pub second: Option<String>,
    pub accumulator: String,
    pub start: Node,
    pub condition: Node,
    pub step: Node,
    pub result: Node,
}

impl Loop {
    /// Whether it only gives a value a name: there is nothing to go over.
    pub fn is_binding(&self) -> bool {
        matches!(&self.range.expr, Expr::List(items) if items.is_empty())
            && matches!(self.condition.expr, Expr::Literal(Literal::Bool(false)))
    }
}

/// Operators, as they are named in calls.
pub mod operators {
    pub const CONDITIONAL: &str = "_?_:_";
    pub const AND: &str = "_&&_";
    pub const OR: &str = "_||_";
    pub const NOT: &str = "!_";
    pub const NEGATE: &str = "-_";
    pub const ADD: &str = "_+_";
    pub const SUBTRACT: &str = "_-_";
    pub const MULTIPLY: &str = "_*_";
    pub const DIVIDE: &str = "_/_";
    pub const MODULO: &str = "_%_";
    pub const EQUALS: &str = "_==_";
    pub const NOT_EQUALS: &str = "_!=_";
    pub const LESS: &str = "_<_";
    pub const LESS_EQUALS: &str = "_<=_";
    pub const GREATER: &str = "_>_";
    pub const GREATER_EQUALS: &str = "_>=_";
    pub const IN: &str = "@in";
    pub const INDEX: &str = "_[_]";
    pub const OPTIONAL_INDEX: &str = "_[?_]";
    pub const OPTIONAL_SELECT: &str = "_?._";
    /// Whether a value is anything but `false`: errors do not end a loop, which a later item may decide.
    pub const NOT_STRICTLY_FALSE: &str = "@not_strictly_false";
    /// Adds an entry to a map.
    pub const INSERT: &str = "cel.@mapInsert";
    /// Sorts a list as its keys, which are another list, sort.
    pub const SORT_BY_KEYS: &str = "@sortByAssociatedKeys";
}

impl Node {
    /// `google.protobuf.Timestamp`: names that are joined by dots.
    pub fn qualified_name(&self) -> Option<String> {
        match &self.expr {
            Expr::Ident(name) => Some(name.clone()),
            Expr::Select(select) if !select.test => {
                let mut name = select.operand.qualified_name()?;
                name.push('.');
                name.push_str(&select.field);
                Some(name)
            }
            _ => None,
        }
    }

    /// Calls `see` for this part and all within it.
    pub fn visit<'a>(&'a self, see: &mut dyn FnMut(&'a Node)) {
        see(self);
        self.children(&mut |child| child.visit(see));
    }

    /// Calls `see` for the parts that this one is made of.
    pub fn children<'a>(&'a self, see: &mut dyn FnMut(&'a Node)) {
        match &self.expr {
            Expr::Literal(_) | Expr::Ident(_) => {}
            Expr::Select(select) => see(&select.operand),
            Expr::Call(call) => call.target.as_deref().into_iter().chain(&call.args).for_each(see),
            Expr::List(items) => items.iter().for_each(|item| see(&item.value)),
            Expr::Map(entries) => entries.iter().for_each(|entry| {
                see(&entry.key);
                see(&entry.value);
            }),
            Expr::Struct(message) => message.fields.iter().for_each(see),
            Expr::Loop(each) => {
                [&each.range, &each.start, &each.condition, &each.step, &each.result].into_iter().for_each(see);
            }
        }
    }
}
