//! Expands macros into comprehensions and presence tests.

use super::tree::Parser;
use super::{COPIED_NODES_MAX, Extensions, SyntaxError};
use crate::ast::{Call, Comprehension, Expr, ListItem, Literal, Node, Select, operators};

/// The name of the accumulator variable, which source code cannot spell.
const ACCUMULATOR: &str = "@result";
/// The iteration variable of a binding, which has an empty range.
const UNUSED: &str = "#unused";
const SORT_INPUT: &str = "@__sortBy_input__";

type ExpandResult = Result<Node, SyntaxError>;
type Expand = fn(&mut MacroBuilder<'_>, Node, Vec<Node>) -> ExpandResult;

/// The macros of every environment.
pub const MACRO_NAMES: [&str; 13] = [
    "all",
    "exists",
    "exists_one",
    "existsOne",
    "filter",
    "has",
    "map",
    "optFlatMap",
    "optMap",
    "sortBy",
    "transformList",
    "transformMap",
    "transformMapEntry",
];

/// Returns the expander if this method call is a macro.
pub fn receiver_macro(name: &str, target: &Node, args: usize, extensions: Extensions) -> Option<Expand> {
    Some(match (name, args) {
        ("all", 2 | 3) => all,
        ("exists", 2 | 3) => exists,
        ("exists_one", 2 | 3) | ("existsOne", 3) => exists_one,
        ("existsOne", 2) if extensions == Extensions::Stored => exists_one,
        ("map", 2 | 3) => map,
        ("filter", 2) => filter,
        ("transformList", 3 | 4) => transform_list,
        ("transformMap", 3 | 4) => transform_map,
        ("transformMapEntry", 3 | 4) => transform_entries,
        ("optMap", 2) => optional_map,
        ("optFlatMap", 2) => optional_flat_map,
        ("sortBy", 2) => sort_by,
        ("bind", 3) if extensions.is_for_devices() || extensions == Extensions::Stored => {
            matches!(&target.expr, Expr::Ident(name) if name == "cel").then_some(bind as Expand)?
        }
        _ => return None,
    })
}

/// Builds the nodes of a macro expansion. Errors in them point at the macro call.
pub struct MacroBuilder<'p> {
    pub parser: &'p mut Parser,
    pub offset: usize,
}

impl MacroBuilder<'_> {
    fn node(&mut self, expr: Expr) -> Node {
        self.parser.node(self.offset, expr)
    }

    fn literal(&mut self, literal: Literal) -> Node {
        self.node(Expr::Literal(literal))
    }

    fn ident(&mut self, name: &str) -> Node {
        self.node(Expr::Ident(name.to_owned()))
    }

    fn result(&mut self) -> Node {
        self.ident(ACCUMULATOR)
    }

    fn call(&mut self, function: &str, args: Vec<Node>) -> Node {
        self.node(Expr::Call(Call { function: function.to_owned(), target: None, args }))
    }

    fn method(&mut self, function: &str, target: Node, args: Vec<Node>) -> Node {
        self.node(Expr::Call(Call {
            function: function.to_owned(),
            target: Some(Box::new(target)),
            args,
        }))
    }

    fn list(&mut self, items: Vec<Node>) -> Node {
        self.node(Expr::List(items.into_iter().map(|value| ListItem { value, optional: false }).collect()))
    }

    /// Returns `filter ? step : accumulator`, or `step` without a filter.
    fn filtered(&mut self, filter: Option<Node>, step: Node) -> Node {
        let Some(filter) = filter else { return step };
        let result = self.result();
        self.call(operators::CONDITIONAL, vec![filter, step, result])
    }

    /// Builds a comprehension that visits every item and returns its accumulator.
    fn fold(&mut self, range: Node, names: IterationVariables, start: Node, step: Node) -> Node {
        let condition = self.literal(Literal::Bool(true));
        let result = self.result();
        self.comprehension(range, names, [start, condition, step, result])
    }

    /// Builds a comprehension. `parts` are the initial value, the condition, the step and the result.
    fn comprehension(
        &mut self,
        range: Node,
        (variable, second_variable): IterationVariables,
        parts: [Node; 4],
    ) -> Node {
        let [init, condition, step, result] = parts;
        self.node(Expr::Comprehension(Box::new(Comprehension {
            range,
            variable,
            second_variable,
            accumulator: ACCUMULATOR.to_owned(),
            init,
            condition,
            step,
            result,
        })))
    }

    /// Builds an expression that binds `value` to `name` in `body`.
    fn binding(&mut self, name: String, value: Node, body: Node) -> Node {
        let range = self.list(Vec::new());
        let condition = self.literal(Literal::Bool(false));
        let step = self.ident(&name);
        self.node(Expr::Comprehension(Box::new(Comprehension {
            range,
            variable: UNUSED.to_owned(),
            second_variable: None,
            accumulator: name,
            init: value,
            condition,
            step,
            result: body,
        })))
    }

    /// Copies a subtree with fresh node IDs.
    fn copy(&mut self, node: &Node) -> Node {
        let mut copy = node.clone();
        self.renumber(&mut copy);
        copy
    }

    fn renumber(&mut self, node: &mut Node) {
        node.id = self.parser.node(node.offset, Expr::Literal(Literal::Null)).id;
        match &mut node.expr {
            Expr::Literal(_) | Expr::Ident(_) => {}
            Expr::Select(select) => self.renumber(&mut select.operand),
            Expr::Call(call) => {
                call.target.iter_mut().for_each(|target| self.renumber(target));
                call.args.iter_mut().for_each(|arg| self.renumber(arg));
            }
            Expr::List(items) => items.iter_mut().for_each(|item| self.renumber(&mut item.value)),
            Expr::Map(entries) => entries.iter_mut().for_each(|entry| {
                self.renumber(&mut entry.key);
                self.renumber(&mut entry.value);
            }),
            Expr::Struct(message) => message.fields.iter_mut().for_each(|field| self.renumber(field)),
            Expr::Comprehension(comprehension) => {
                for part in [
                    &mut comprehension.range,
                    &mut comprehension.init,
                    &mut comprehension.condition,
                    &mut comprehension.step,
                    &mut comprehension.result,
                ] {
                    self.renumber(part);
                }
            }
        }
    }
}

/// The iteration variables of a comprehension.
type IterationVariables = (String, Option<String>);

/// Returns the name if `argument` is an identifier, or else a syntax error with `message`.
fn expect_identifier(argument: &Node, message: &str) -> Result<String, SyntaxError> {
    match &argument.expr {
        Expr::Ident(name) if name == "__result__" => {
            Err(SyntaxError::offset(argument.offset, "iteration variable overwrites accumulator variable"))
        }
        Expr::Ident(name) => Ok(name.clone()),
        _ => Err(SyntaxError::offset(argument.offset, message)),
    }
}

const SIMPLE_NAME: &str = "argument must be a simple name";
const IDENTIFIER: &str = "argument is not an identifier";

/// Removes the two variable names from the front of `args`.
fn take_two_names(args: &mut Vec<Node>) -> Result<IterationVariables, SyntaxError> {
    let first = expect_identifier(&args[0], SIMPLE_NAME)?;
    let second = expect_identifier(&args[1], SIMPLE_NAME)?;
    if first == second {
        return Err(SyntaxError::offset(args[1].offset, format!("duplicate variable name: {first}")));
    }
    args.drain(..2);
    Ok((first, Some(second)))
}

/// Splits a macro's arguments into its one or two variable names and its body.
fn names_and_body(mut args: Vec<Node>) -> Result<(IterationVariables, Node), SyntaxError> {
    let names = if args.len() == 3 {
        take_two_names(&mut args)?
    } else {
        (expect_identifier(&args.remove(0), SIMPLE_NAME)?, None)
    };
    Ok((names, args.remove(0)))
}

pub fn has(builder: &mut MacroBuilder<'_>, mut args: Vec<Node>) -> ExpandResult {
    let argument = args.remove(0);
    match argument.expr {
        Expr::Select(select) => Ok(builder.node(Expr::Select(Select { test: true, ..select }))),
        _ => Err(SyntaxError::offset(argument.offset, "invalid argument to has() macro")),
    }
}

fn all(builder: &mut MacroBuilder<'_>, range: Node, args: Vec<Node>) -> ExpandResult {
    let (names, body) = names_and_body(args)?;
    let start = builder.literal(Literal::Bool(true));
    let accumulated = builder.result();
    let condition = builder.call(operators::NOT_STRICTLY_FALSE, vec![accumulated]);
    let accumulated = builder.result();
    let step = builder.call(operators::AND, vec![accumulated, body]);
    let result = builder.result();
    Ok(builder.comprehension(range, names, [start, condition, step, result]))
}

fn exists(builder: &mut MacroBuilder<'_>, range: Node, args: Vec<Node>) -> ExpandResult {
    let (names, body) = names_and_body(args)?;
    let start = builder.literal(Literal::Bool(false));
    let accumulated = builder.result();
    let not_yet = builder.call(operators::NOT, vec![accumulated]);
    let condition = builder.call(operators::NOT_STRICTLY_FALSE, vec![not_yet]);
    let accumulated = builder.result();
    let step = builder.call(operators::OR, vec![accumulated, body]);
    let result = builder.result();
    Ok(builder.comprehension(range, names, [start, condition, step, result]))
}

fn exists_one(builder: &mut MacroBuilder<'_>, range: Node, args: Vec<Node>) -> ExpandResult {
    let (names, body) = names_and_body(args)?;
    let start = builder.literal(Literal::Int(0));
    let condition = builder.literal(Literal::Bool(true));
    let operands = vec![builder.result(), builder.literal(Literal::Int(1))];
    let more = builder.call(operators::ADD, operands);
    let step = builder.filtered(Some(body), more);
    let operands = vec![builder.result(), builder.literal(Literal::Int(1))];
    let result = builder.call(operators::EQUALS, operands);
    Ok(builder.comprehension(range, names, [start, condition, step, result]))
}

/// Builds a comprehension that collects `item` into a list.
fn collect_list(
    builder: &mut MacroBuilder<'_>,
    range: Node,
    names: IterationVariables,
    filter: Option<Node>,
    item: Node,
) -> Node {
    let start = builder.list(Vec::new());
    let operands = vec![builder.result(), builder.list(vec![item])];
    let more = builder.call(operators::ADD, operands);
    let step = builder.filtered(filter, more);
    builder.fold(range, names, start, step)
}

fn map(builder: &mut MacroBuilder<'_>, range: Node, mut args: Vec<Node>) -> ExpandResult {
    let variable = expect_identifier(&args.remove(0), IDENTIFIER)?;
    let filter = (args.len() == 2).then(|| args.remove(0));
    Ok(collect_list(builder, range, (variable, None), filter, args.remove(0)))
}

fn filter(builder: &mut MacroBuilder<'_>, range: Node, mut args: Vec<Node>) -> ExpandResult {
    let item = args.remove(0);
    let variable = expect_identifier(&item, IDENTIFIER)?;
    Ok(collect_list(builder, range, (variable, None), Some(args.remove(0)), item))
}

fn transform_list(builder: &mut MacroBuilder<'_>, range: Node, mut args: Vec<Node>) -> ExpandResult {
    let names = take_two_names(&mut args)?;
    let filter = (args.len() == 2).then(|| args.remove(0));
    Ok(collect_list(builder, range, names, filter, args.remove(0)))
}

fn transform_map(builder: &mut MacroBuilder<'_>, range: Node, mut args: Vec<Node>) -> ExpandResult {
    let names = take_two_names(&mut args)?;
    let key = builder.ident(&names.0);
    Ok(collect_map(builder, range, names, args, Some(key)))
}

fn transform_entries(builder: &mut MacroBuilder<'_>, range: Node, mut args: Vec<Node>) -> ExpandResult {
    let names = take_two_names(&mut args)?;
    Ok(collect_map(builder, range, names, args, None))
}

/// Builds a comprehension that collects into a map. `args` are an optional filter and the value. Without a `key`, the
/// value is a map whose entries are added.
fn collect_map(
    builder: &mut MacroBuilder<'_>,
    range: Node,
    names: IterationVariables,
    mut args: Vec<Node>,
    key: Option<Node>,
) -> Node {
    let filter = (args.len() == 2).then(|| args.remove(0));
    let start = builder.node(Expr::Map(Vec::new()));
    let mut operands = vec![builder.result()];
    operands.extend(key);
    operands.push(args.remove(0));
    let more = builder.call(operators::INSERT, operands);
    let step = builder.filtered(filter, more);
    builder.fold(range, names, start, step)
}

fn optional_map(builder: &mut MacroBuilder<'_>, target: Node, args: Vec<Node>) -> ExpandResult {
    let body = |builder: &mut MacroBuilder<'_>, value: Node| builder.call("optional.of", vec![value]);
    if_present(builder, target, args, "optMap() variable name must be a simple identifier", body)
}

fn optional_flat_map(builder: &mut MacroBuilder<'_>, target: Node, args: Vec<Node>) -> ExpandResult {
    if_present(builder, target, args, "optFlatMap() variable name must be a simple identifier", |_, value| value)
}

fn if_present(
    builder: &mut MacroBuilder<'_>,
    target: Node,
    mut args: Vec<Node>,
    message: &str,
    wrap: impl Fn(&mut MacroBuilder<'_>, Node) -> Node,
) -> ExpandResult {
    let Expr::Ident(variable) = &args[0].expr else {
        return Err(SyntaxError::offset(args[0].offset, message));
    };

    let variable = variable.clone();
    target.visit(&mut |node| builder.parser.copied += 1 + text_bytes(node) / size_of::<Node>());
    if builder.parser.copied > COPIED_NODES_MAX {
        return Err(SyntaxError::offset(builder.offset, format!("expression has more than {COPIED_NODES_MAX} parts")));
    }

    let target_copy = builder.copy(&target);
    let present = builder.method("hasValue", target, Vec::new());
    let value = builder.method("value", target_copy, Vec::new());
    let bound = builder.binding(variable, value, args.remove(1));
    let some = wrap(builder, bound);
    let none = builder.call("optional.none", Vec::new());
    Ok(builder.call(operators::CONDITIONAL, vec![present, some, none]))
}

/// Returns the bytes that a copy of the node allocates for names and literals.
fn text_bytes(node: &Node) -> usize {
    match &node.expr {
        Expr::Literal(Literal::String(text)) | Expr::Ident(text) => text.len(),
        Expr::Literal(Literal::Bytes(bytes)) => bytes.len(),
        Expr::Select(select) => select.field.len(),
        Expr::Call(call) => call.function.len(),
        Expr::Struct(message) => message.name.len() + message.labels.iter().map(|(name, _)| name.len()).sum::<usize>(),
        Expr::Comprehension(comprehension) => {
            comprehension.variable.len()
                + comprehension.accumulator.len()
                + comprehension.second_variable.as_ref().map_or(0, String::len)
        }
        Expr::Literal(_) | Expr::List(_) | Expr::Map(_) => 0,
    }
}

fn sort_by(builder: &mut MacroBuilder<'_>, target: Node, args: Vec<Node>) -> ExpandResult {
    if matches!(target.expr, Expr::Literal(_) | Expr::Map(_) | Expr::Struct(_)) {
        let message = "sortBy can only be applied to a list, identifier, comprehension, call or select expression";
        return Err(SyntaxError::offset(target.offset, message));
    }

    let input = builder.ident(SORT_INPUT);
    let keys = map(builder, input, args)?;
    let input = builder.ident(SORT_INPUT);
    let sorted = builder.method(operators::SORT_BY_KEYS, input, vec![keys]);
    Ok(builder.binding(SORT_INPUT.to_owned(), target, sorted))
}

fn bind(builder: &mut MacroBuilder<'_>, _: Node, mut args: Vec<Node>) -> ExpandResult {
    let variable = expect_identifier(&args.remove(0), "cel.bind() variable names must be simple identifiers")?;
    let value = args.remove(0);
    Ok(builder.binding(variable, value, args.remove(0)))
}
