//! Macros: calls that stand for loops and tests.

use super::tree::Parser;
use super::{Extras, PARTS_MAX, SyntaxError};
use crate::ast::{Call, Expr, Item, Literal, Loop, Node, Select, operators};

/// What a loop has so far. No source can name it.
const RESULT: &str = "@result";
/// The variable of loops over nothing.
const UNUSED: &str = "#unused";
const SORT_INPUT: &str = "@__sortBy_input__";

type Outcome = Result<Node, SyntaxError>;
type Expand = fn(&mut Maker<'_>, Node, Vec<Node>) -> Outcome;

/// The macro that a method of a value is, if it is one.
pub fn of_value(name: &str, target: &Node, args: usize, extras: Extras) -> Option<Expand> {
    Some(match (name, args) {
        ("all", 2 | 3) => all,
        ("exists", 2 | 3) => exists,
        ("exists_one", 2 | 3) | ("existsOne", 3) => exists_one,
        ("existsOne", 2) if extras == Extras::Stored => exists_one,
        ("map", 2 | 3) => map,
        ("filter", 2) => filter,
        ("transformList", 3 | 4) => transform_list,
        ("transformMap", 3 | 4) => transform_map,
        ("transformMapEntry", 3 | 4) => transform_entries,
        ("optMap", 2) => optional_map,
        ("optFlatMap", 2) => optional_flat_map,
        ("sortBy", 2) => sort_by,
        ("bind", 3) if matches!(extras, Extras::Bindings | Extras::Stored) => {
            matches!(&target.expr, Expr::Ident(name) if name == "cel").then_some(bind as Expand)?
        }
        _ => return None,
    })
}

/// Makes the parts of what a macro becomes; errors in them point at the macro.
pub struct Maker<'p> {
    pub parser: &'p mut Parser,
    pub at: usize,
}

impl Maker<'_> {
    fn node(&mut self, expr: Expr) -> Node {
        self.parser.node(self.at, expr)
    }

    fn literal(&mut self, literal: Literal) -> Node {
        self.node(Expr::Literal(literal))
    }

    fn ident(&mut self, name: &str) -> Node {
        self.node(Expr::Ident(name.to_owned()))
    }

    fn result(&mut self) -> Node {
        self.ident(RESULT)
    }

    fn call(&mut self, function: &str, args: Vec<Node>) -> Node {
        self.node(Expr::Call(Call { function: function.to_owned(), target: None, args }))
    }

    fn method(&mut self, function: &str, target: Node, args: Vec<Node>) -> Node {
        self.node(Expr::Call(Call { function: function.to_owned(), target: Some(Box::new(target)), args }))
    }

    fn list(&mut self, items: Vec<Node>) -> Node {
        self.node(Expr::List(items.into_iter().map(|value| Item { value, optional: false }).collect()))
    }

    /// `step` where the filter holds, what there is elsewhere.
    fn filtered(&mut self, filter: Option<Node>, step: Node) -> Node {
        let Some(filter) = filter else { return step };
        let result = self.result();
        self.call(operators::CONDITIONAL, vec![filter, step, result])
    }

    /// A loop that goes on to its end and gives what it gathered.
    fn gather(&mut self, range: Node, names: Names, start: Node, step: Node) -> Node {
        let condition = self.literal(Literal::Bool(true));
        let result = self.result();
        self.repeat(range, names, [start, condition, step, result])
    }

    /// `parts`: the start, the condition, the step and the result.
    fn repeat(&mut self, range: Node, (variable, second): Names, parts: [Node; 4]) -> Node {
        let [start, condition, step, result] = parts;
        let accumulator = RESULT.to_owned();
        self.node(Expr::Loop(Box::new(Loop { range, variable, second, accumulator, start, condition, step, result })))
    }

    /// `body`, which can call `value` by a name.
    fn bound(&mut self, name: String, value: Node, body: Node) -> Node {
        let range = self.list(Vec::new());
        let condition = self.literal(Literal::Bool(false));
        let step = self.ident(&name);
        self.node(Expr::Loop(Box::new(Loop {
            range,
            variable: UNUSED.to_owned(),
            second: None,
            accumulator: name,
            start: value,
            condition,
            step,
            result: body,
        })))
    }

    /// A copy whose parts have numbers of their own.
    fn copy(&mut self, node: &Node) -> Node {
        let mut copy = node.clone();
        self.renumber(&mut copy);
        copy
    }

    fn renumber(&mut self, node: &mut Node) {
        node.id = self.parser.node(node.at, Expr::Literal(Literal::Null)).id;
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
            Expr::Loop(each) => {
                for part in [&mut each.range, &mut each.start, &mut each.condition, &mut each.step, &mut each.result] {
                    self.renumber(part);
                }
            }
        }
    }
}

/// The variables of a loop.
type Names = (String, Option<String>);

/// The name that an argument is. `complaint`: what is said if it is none.
fn name(argument: &Node, complaint: &str) -> Result<String, SyntaxError> {
    match &argument.expr {
        Expr::Ident(name) if name == "__result__" => {
            Err(SyntaxError::at(argument.at, "iteration variable overwrites accumulator variable"))
        }
        Expr::Ident(name) => Ok(name.clone()),
        _ => Err(SyntaxError::at(argument.at, complaint)),
    }
}

const SIMPLE_NAME: &str = "argument must be a simple name";
const IDENTIFIER: &str = "argument is not an identifier";

/// Takes two names off the arguments.
fn two_names(args: &mut Vec<Node>) -> Result<Names, SyntaxError> {
    let (first, second) = (name(&args[0], SIMPLE_NAME)?, name(&args[1], SIMPLE_NAME)?);
    if first == second {
        return Err(SyntaxError::at(args[1].at, format!("duplicate variable name: {first}")));
    }
    args.drain(..2);
    Ok((first, Some(second)))
}

/// The names of a macro that can have one or two, and its body.
fn names_and_body(mut args: Vec<Node>) -> Result<(Names, Node), SyntaxError> {
    let names = if args.len() == 3 { two_names(&mut args)? } else { (name(&args.remove(0), SIMPLE_NAME)?, None) };
    Ok((names, args.remove(0)))
}

pub fn has(make: &mut Maker<'_>, mut args: Vec<Node>) -> Outcome {
    let argument = args.remove(0);
    match argument.expr {
        Expr::Select(select) => Ok(make.node(Expr::Select(Select { test: true, ..select }))),
        _ => Err(SyntaxError::at(argument.at, "invalid argument to has() macro")),
    }
}

fn all(make: &mut Maker<'_>, range: Node, args: Vec<Node>) -> Outcome {
    let (names, body) = names_and_body(args)?;
    let start = make.literal(Literal::Bool(true));
    let so_far = make.result();
    let condition = make.call(operators::NOT_STRICTLY_FALSE, vec![so_far]);
    let so_far = make.result();
    let step = make.call(operators::AND, vec![so_far, body]);
    let result = make.result();
    Ok(make.repeat(range, names, [start, condition, step, result]))
}

fn exists(make: &mut Maker<'_>, range: Node, args: Vec<Node>) -> Outcome {
    let (names, body) = names_and_body(args)?;
    let start = make.literal(Literal::Bool(false));
    let so_far = make.result();
    let not_yet = make.call(operators::NOT, vec![so_far]);
    let condition = make.call(operators::NOT_STRICTLY_FALSE, vec![not_yet]);
    let so_far = make.result();
    let step = make.call(operators::OR, vec![so_far, body]);
    let result = make.result();
    Ok(make.repeat(range, names, [start, condition, step, result]))
}

fn exists_one(make: &mut Maker<'_>, range: Node, args: Vec<Node>) -> Outcome {
    let (names, body) = names_and_body(args)?;
    let start = make.literal(Literal::Int(0));
    let condition = make.literal(Literal::Bool(true));
    let operands = vec![make.result(), make.literal(Literal::Int(1))];
    let more = make.call(operators::ADD, operands);
    let step = make.filtered(Some(body), more);
    let operands = vec![make.result(), make.literal(Literal::Int(1))];
    let result = make.call(operators::EQUALS, operands);
    Ok(make.repeat(range, names, [start, condition, step, result]))
}

/// A loop that makes a list of `item`.
fn listed(make: &mut Maker<'_>, range: Node, names: Names, filter: Option<Node>, item: Node) -> Node {
    let start = make.list(Vec::new());
    let operands = vec![make.result(), make.list(vec![item])];
    let more = make.call(operators::ADD, operands);
    let step = make.filtered(filter, more);
    make.gather(range, names, start, step)
}

fn map(make: &mut Maker<'_>, range: Node, mut args: Vec<Node>) -> Outcome {
    let variable = name(&args.remove(0), IDENTIFIER)?;
    let filter = (args.len() == 2).then(|| args.remove(0));
    Ok(listed(make, range, (variable, None), filter, args.remove(0)))
}

fn filter(make: &mut Maker<'_>, range: Node, mut args: Vec<Node>) -> Outcome {
    let item = args.remove(0);
    let variable = name(&item, IDENTIFIER)?;
    Ok(listed(make, range, (variable, None), Some(args.remove(0)), item))
}

fn transform_list(make: &mut Maker<'_>, range: Node, mut args: Vec<Node>) -> Outcome {
    let names = two_names(&mut args)?;
    let filter = (args.len() == 2).then(|| args.remove(0));
    Ok(listed(make, range, names, filter, args.remove(0)))
}

fn transform_map(make: &mut Maker<'_>, range: Node, mut args: Vec<Node>) -> Outcome {
    let names = two_names(&mut args)?;
    let key = make.ident(&names.0);
    Ok(inserted(make, range, names, args, Some(key)))
}

fn transform_entries(make: &mut Maker<'_>, range: Node, mut args: Vec<Node>) -> Outcome {
    let names = two_names(&mut args)?;
    Ok(inserted(make, range, names, args, None))
}

/// A loop that makes a map. `args`: a filter, if there are two, and the value, which is a map itself without a `key`.
fn inserted(make: &mut Maker<'_>, range: Node, names: Names, mut args: Vec<Node>, key: Option<Node>) -> Node {
    let filter = (args.len() == 2).then(|| args.remove(0));
    let start = make.node(Expr::Map(Vec::new()));
    let mut operands = vec![make.result()];
    operands.extend(key);
    operands.push(args.remove(0));
    let more = make.call(operators::INSERT, operands);
    let step = make.filtered(filter, more);
    make.gather(range, names, start, step)
}

fn optional_map(make: &mut Maker<'_>, target: Node, args: Vec<Node>) -> Outcome {
    let body = |make: &mut Maker<'_>, value: Node| make.call("optional.of", vec![value]);
    if_present(make, target, args, "optMap() variable name must be a simple identifier", body)
}

fn optional_flat_map(make: &mut Maker<'_>, target: Node, args: Vec<Node>) -> Outcome {
    if_present(make, target, args, "optFlatMap() variable name must be a simple identifier", |_, value| value)
}

fn if_present(
    make: &mut Maker<'_>,
    target: Node,
    mut args: Vec<Node>,
    complaint: &str,
    wrap: impl Fn(&mut Maker<'_>, Node) -> Node,
) -> Outcome {
    let Expr::Ident(variable) = &args[0].expr else { return Err(SyntaxError::at(args[0].at, complaint)) };
    let variable = variable.clone();
    target.visit(&mut |node| make.parser.copied += 1 + text_bytes(node) / size_of::<Node>());
    if make.parser.copied > PARTS_MAX {
        return Err(SyntaxError::at(make.at, format!("expression has more than {PARTS_MAX} parts")));
    }
    let again = make.copy(&target);
    let present = make.method("hasValue", target, Vec::new());
    let value = make.method("value", again, Vec::new());
    let bound = make.bound(variable, value, args.remove(1));
    let (some, none) = (wrap(make, bound), make.call("optional.none", Vec::new()));
    Ok(make.call(operators::CONDITIONAL, vec![present, some, none]))
}

/// What a copy of the node allocates for names and literals.
fn text_bytes(node: &Node) -> usize {
    match &node.expr {
        Expr::Literal(Literal::Text(text)) | Expr::Ident(text) => text.len(),
        Expr::Literal(Literal::Bytes(bytes)) => bytes.len(),
        Expr::Select(select) => select.field.len(),
        Expr::Call(call) => call.function.len(),
        Expr::Struct(message) => message.name.len() + message.labels.iter().map(|(name, _)| name.len()).sum::<usize>(),
        Expr::Loop(each) => each.variable.len() + each.accumulator.len() + each.second.as_ref().map_or(0, String::len),
        Expr::Literal(_) | Expr::List(_) | Expr::Map(_) => 0,
    }
}

fn sort_by(make: &mut Maker<'_>, target: Node, args: Vec<Node>) -> Outcome {
    if matches!(target.expr, Expr::Literal(_) | Expr::Map(_) | Expr::Struct(_)) {
        let complaint = "sortBy can only be applied to a list, identifier, comprehension, call or select expression";
        return Err(SyntaxError::at(target.at, complaint));
    }
    let input = make.ident(SORT_INPUT);
    let keys = map(make, input, args)?;
    let input = make.ident(SORT_INPUT);
    let sorted = make.method(operators::SORT_BY_KEYS, input, vec![keys]);
    Ok(make.bound(SORT_INPUT.to_owned(), target, sorted))
}

fn bind(make: &mut Maker<'_>, _: Node, mut args: Vec<Node>) -> Outcome {
    let variable = name(&args.remove(0), "cel.bind() variable names must be simple identifiers")?;
    let value = args.remove(0);
    Ok(make.bound(variable, value, args.remove(0)))
}
