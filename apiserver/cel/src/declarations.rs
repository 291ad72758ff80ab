//! Declares the available functions, with their signatures and cost models.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use kuorum_schema::features::Release;

use crate::dialect::Dialect;
use crate::types::Ty;

/// Functions and macros in addition to the base environment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Extensions {
    #[default]
    None,
    /// `jsonpatch.escapeKey`, `Object{…}` and `JSONPatch{…}`, for the mutations of a policy.
    Mutations,
    /// `cel.bind`, for device selectors.
    Bindings,
    /// `cel.bind`, and `includes` as this release declares it, for device selectors if attributes may be lists.
    ListAttributes(Release),
    /// Everything that an earlier version of kuorum accepted, so that stored expressions keep working.
    Stored,
}

impl Extensions {
    pub fn is_for_devices(self) -> bool {
        matches!(self, Extensions::Bindings | Extensions::ListAttributes(_))
    }
}

/// The cost model of a call, excluding its arguments. The target counts as an argument only where stated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cost {
    /// A constant cost.
    Fixed(u64),
    /// One traversal of the target or only argument, with a result of the same size.
    Copy,
    /// This many traversals of the first argument.
    Traverse(u8),
    /// One traversal of the target.
    Format,
    /// One traversal of all items of the target, or of the whole string.
    Elements,
    /// Like [`Cost::Elements`], but a target of another type is estimated as a list.
    Includes,
    /// A constant cost, with a result of up to this many times the size of the target.
    UrlPart(u8),
    ToBytes,
    ToString,
    Quote,
    /// A prefix or suffix comparison.
    Affix,
    InList,
    Contains,
    Matches,
    /// `matches(text, pattern)`, which has a constant cost before cel-go 0.29.
    GlobalMatches,
    Find,
    Replace,
    Split,
    Join,
    /// Concatenation of strings or bytes.
    Concat,
    ConcatLists,
    Logic,
    Conditional,
    /// A comparison, bounded by the shorter operand.
    Compare,
    Equal,
    IndexList,
    IndexMap,
    Slice,
    Range,
    Reverse,
    Flatten,
    Distinct,
    /// `strings` is set if the items are strings or bytes.
    Sort {
        strings: bool,
    },
    SortByKeys {
        strings: bool,
    },
    /// Compares each item of one list with each item of another, this many times.
    Sets(u8),
    /// Containment of an address or network in a network. `text` is set if the argument must be parsed first.
    Within {
        network: bool,
        text: bool,
    },
    /// Validation against a named format.
    Validate,
    /// Parsing of a label or field selector for an authorization check.
    Selector,
}

/// One signature of a function.
#[derive(Debug)]
pub struct Overload {
    /// The first argument is the target.
    pub method: bool,
    pub args: Vec<Ty>,
    pub result: Ty,
    /// The number of type parameters.
    pub params: usize,
    pub cost: Cost,
}

const ONE: Cost = Cost::Fixed(1);
/// The per-call limit allows two authorization checks.
const AUTHORIZATION: Cost = Cost::Fixed(350_000);

/// Function names, signatures and costs. Capital letters are type parameters, and `string.(int)` is a method.
#[rustfmt::skip]
const FUNCTIONS: &[(&str, &str, Cost)] = &[
    // Operators.
    ("!_ @not_strictly_false", "(bool) bool", ONE),
    ("-_", "(double) double; (int) int", ONE),
    ("@in", "(A, list(A)) bool", Cost::InList),
    ("@in", "(A, map(A, B)) bool", ONE),
    ("_==_", "(A, A) bool", Cost::Equal),
    ("_!=_", "(A, A) bool", Cost::Compare),
    ("_&&_ _||_", "(bool, bool) bool", Cost::Logic),
    ("_?_:_", "(bool, A, A) A", Cost::Conditional),
    ("_+_", "(bytes, bytes) bytes", Cost::Concat),
    ("_+_", "(double, double) double; (duration, duration) duration; (duration, timestamp) timestamp; \
             (timestamp, duration) timestamp; (int, int) int", ONE),
    ("_+_", "(list(A), list(A)) list(A)", Cost::ConcatLists),
    ("_+_", "(string, string) string", Cost::Concat),
    ("_+_", "(uint, uint) uint", ONE),
    ("_-_", "(double, double) double; (duration, duration) duration; (int, int) int; \
             (timestamp, duration) timestamp; (timestamp, timestamp) duration; (uint, uint) uint", ONE),
    ("_*_ _/_", "(double, double) double; (int, int) int; (uint, uint) uint", ONE),
    ("_%_", "(int, int) int; (uint, uint) uint", ONE),
    ("_<_ _<=_ _>_ _>=_", "(bool, bool) bool; (int, int) bool; (int, double) bool; (int, uint) bool; \
        (uint, uint) bool; (uint, double) bool; (uint, int) bool; (double, double) bool; (double, int) bool; \
        (double, uint) bool", ONE),
    ("_<_ _<=_ _>_ _>=_", "(string, string) bool; (bytes, bytes) bool", Cost::Compare),
    ("_<_ _<=_ _>_ _>=_", "(timestamp, timestamp) bool; (duration, duration) bool", ONE),
    ("_[_]", "(list(A), int) A", Cost::IndexList),
    ("_[_]", "(map(A, B), A) B", Cost::IndexMap),
    ("_[_]", "(optional(list(A)), int) optional(A); (optional(map(A, B)), A) optional(B)", ONE),
    ("_[?_]", "(list(A), int) optional(A); (optional(list(A)), int) optional(A); (map(A, B), A) optional(B); \
               (optional(map(A, B)), A) optional(B)", ONE),
    ("_?._", "(dyn, string) optional(A)", ONE),
    ("cel.@mapInsert", "(map(A, B), A, B) map(A, B); (map(A, B), map(A, B)) map(A, B)", ONE),

    // Conversions.
    ("bool", "(bool) bool; (string) bool", ONE),
    ("bytes", "(bytes) bytes", ONE),
    ("bytes", "(string) bytes", Cost::ToBytes),
    ("double", "(double) double; (int) double; (string) double; (uint) double", ONE),
    ("duration", "(duration) duration; (int) duration; (string) duration", ONE),
    ("dyn", "(A) dyn", ONE),
    ("int", "(int) int; (double) int; (duration) int; (string) int; (timestamp) int; (uint) int", ONE),
    ("string", "(string) string; (bool) string", ONE),
    ("string", "(bytes) string", Cost::ToString),
    ("string", "(double) string; (duration) string; (int) string; (timestamp) string; (uint) string; (ip) string; \
                (cidr) string", ONE),
    ("timestamp", "(timestamp) timestamp; (int) timestamp; (string) timestamp", ONE),
    ("type", "(A) type(A)", ONE),
    ("uint", "(uint) uint; (double) uint; (int) uint; (string) uint", ONE),
    ("size", "(bytes) int; bytes.() int; (list(A)) int; list(A).() int; (map(A, B)) int; map(A, B).() int; \
              (string) int; string.() int", ONE),

    // Strings.
    ("charAt", "string.(int) string", ONE),
    ("contains", "string.(string) bool", Cost::Contains),
    ("startsWith endsWith", "string.(string) bool", Cost::Affix),
    ("find", "string.(string) string", Cost::Find),
    ("findAll", "string.(string) list(string); string.(string, int) list(string)", Cost::Find),
    ("format", "string.(list(dyn)) string", Cost::Format),
    ("indexOf lastIndexOf", "list(A).(A) int; string.(string) int; string.(string, int) int", Cost::Elements),
    ("join", "list(string).() string; list(string).(string) string", Cost::Join),
    ("lowerAscii upperAscii trim", "string.() string", Cost::Copy),
    ("matches", "(string, string) bool", Cost::GlobalMatches),
    ("matches", "string.(string) bool", Cost::Matches),
    ("replace", "string.(string, string) string; string.(string, string, int) string", Cost::Replace),
    ("split", "string.(string) list(string); string.(string, int) list(string)", Cost::Split),
    ("strings.quote", "(string) string", Cost::Quote),
    ("substring", "string.(int) string; string.(int, int) string", Cost::Copy),

    // Times.
    ("getDate getDayOfMonth getDayOfWeek getDayOfYear getFullYear getMonth",
        "timestamp.() int; timestamp.(string) int", ONE),
    ("getHours getMinutes getSeconds getMilliseconds",
        "timestamp.() int; timestamp.(string) int; duration.() int", ONE),

    // Lists, sets and optionals.
    ("distinct", "list(A).() list(A)", Cost::Distinct),
    ("flatten", "list(list(A)).() list(A); list(dyn).(int) list(dyn)", Cost::Flatten),
    ("includes", "dyn.(dyn) bool", Cost::Includes),
    ("isSorted", "list(int).() bool; list(uint).() bool; list(double).() bool; list(bool).() bool; \
        list(duration).() bool; list(timestamp).() bool; list(string).() bool; list(bytes).() bool", Cost::Elements),
    ("min max", "list(int).() int; list(uint).() uint; list(double).() double; list(bool).() bool; \
        list(duration).() duration; list(timestamp).() timestamp; list(string).() string; list(bytes).() bytes",
        Cost::Elements),
    ("sum", "list(int).() int; list(uint).() uint; list(double).() double; list(duration).() duration",
        Cost::Elements),
    ("lists.range", "(int) list(int)", Cost::Range),
    ("reverse", "list(A).() list(A)", Cost::Reverse),
    ("slice", "list(A).(int, int) list(A)", Cost::Slice),
    ("sort", "list(int).() list(int); list(uint).() list(uint); list(double).() list(double); \
        list(bool).() list(bool); list(duration).() list(duration); list(timestamp).() list(timestamp)",
        Cost::Sort { strings: false }),
    ("sort", "list(string).() list(string); list(bytes).() list(bytes)", Cost::Sort { strings: true }),
    ("@sortByAssociatedKeys", "list(A).(list(int)) list(A); list(A).(list(uint)) list(A); \
        list(A).(list(double)) list(A); list(A).(list(bool)) list(A); list(A).(list(duration)) list(A); \
        list(A).(list(timestamp)) list(A)", Cost::SortByKeys { strings: false }),
    ("@sortByAssociatedKeys", "list(A).(list(string)) list(A); list(A).(list(bytes)) list(A)",
        Cost::SortByKeys { strings: true }),
    ("sets.contains sets.intersects", "(list(A), list(A)) bool", Cost::Sets(1)),
    ("sets.equivalent", "(list(A), list(A)) bool", Cost::Sets(2)),
    ("first last", "list(A).() optional(A)", ONE),
    ("optional.none", "() optional(A)", ONE),
    ("optional.of optional.ofNonZeroValue", "(A) optional(A)", ONE),
    ("optional.unwrap", "(list(optional(A))) list(A)", ONE),
    ("unwrapOpt", "list(optional(A)).() list(A)", ONE),
    ("hasValue", "optional(A).() bool", ONE),
    ("value", "optional(A).() A", ONE),
    ("or", "optional(A).(optional(A)) optional(A)", ONE),
    ("orValue", "optional(A).(A) A", ONE),

    // Addresses and networks.
    ("ip", "(string) ip", Cost::Traverse(1)),
    ("ip", "cidr.() ip", ONE),
    ("ip.isCanonical", "(string) bool", Cost::Traverse(2)),
    ("isIP isCIDR", "(string) bool", Cost::Traverse(1)),
    ("cidr", "(string) cidr", Cost::Traverse(1)),
    ("family", "ip.() int", ONE),
    ("isGlobalUnicast isLinkLocalMulticast isLinkLocalUnicast isLoopback isUnspecified", "ip.() bool", ONE),
    ("masked", "cidr.() cidr", ONE),
    ("isMask", "cidr.() bool", ONE),
    ("prefixLength", "cidr.() int", ONE),
    ("containsIP", "cidr.(string) bool", Cost::Within { network: false, text: true }),
    ("containsIP", "cidr.(ip) bool", Cost::Within { network: false, text: false }),
    ("containsCIDR", "cidr.(string) bool", Cost::Within { network: true, text: true }),
    ("containsCIDR", "cidr.(cidr) bool", Cost::Within { network: true, text: false }),

    // URLs, quantities, versions and formats.
    ("url", "(string) url", Cost::Copy),
    ("isURL", "(string) bool", ONE),
    ("getScheme getHost getHostname getPort", "url.() string", Cost::UrlPart(1)),
    ("getEscapedPath", "url.() string", Cost::UrlPart(3)),
    ("getQuery", "url.() map(string, list(string))", Cost::UrlPart(1)),
    ("quantity", "(string) quantity", Cost::Traverse(1)),
    ("isQuantity", "(string) bool", Cost::Traverse(1)),
    ("add sub", "quantity.(quantity) quantity; quantity.(int) quantity", ONE),
    ("asApproximateFloat", "quantity.() double", ONE),
    ("asInteger", "quantity.() int", ONE),
    ("isInteger", "quantity.() bool", ONE),
    ("sign", "(quantity) int", ONE),
    ("compareTo", "quantity.(quantity) int; semver.(semver) int", ONE),
    ("isGreaterThan isLessThan", "quantity.(quantity) bool; semver.(semver) bool", ONE),
    ("semver", "(string) semver; (string, bool) semver", Cost::Traverse(1)),
    ("isSemver", "(string) bool; (string, bool) bool", Cost::Traverse(1)),
    ("major minor patch", "semver.() int", ONE),
    ("format.named", "(string) optional(format)", ONE),
    ("format.byte format.date format.datetime format.dns1035Label format.dns1035LabelPrefix format.dns1123Label \
      format.dns1123LabelPrefix format.dns1123Subdomain format.dns1123SubdomainPrefix format.labelValue \
      format.qualifiedName format.uri format.uuid", "() format", ONE),
    ("validate", "format.(string) optional(list(string))", Cost::Validate),

    // Authorization checks.
    ("path", "authorizer.(string) path_check", ONE),
    ("group", "authorizer.(string) group_check", ONE),
    ("serviceAccount", "authorizer.(string, string) authorizer", ONE),
    ("resource", "group_check.(string) resource_check", ONE),
    ("subresource namespace name", "resource_check.(string) resource_check", ONE),
    ("fieldSelector labelSelector", "resource_check.(string) resource_check", Cost::Selector),
    ("check", "path_check.(string) decision; resource_check.(string) decision", AUTHORIZATION),
    ("allowed errored", "decision.() bool", ONE),
    ("reason error", "decision.() string", ONE),
];

/// Available only in the mutations of a policy.
const ESCAPE_KEY: (&str, &str, Cost) = ("jsonpatch.escapeKey", "(string) string", Cost::Copy);

/// The `includes` that device selectors had before the base environment did. It costs a device's most attribute values.
const DEVICE_INCLUDES: (&str, &str, Cost) = ("@deviceIncludes", "dyn.(dyn) bool", Cost::Fixed(48));

/// Namespaced functions that are no longer declared but may occur in stored expressions.
const RETIRED: [&str; 18] = [
    "base64.decode",
    "base64.encode",
    "math.abs",
    "math.bitAnd",
    "math.bitNot",
    "math.bitOr",
    "math.bitShiftLeft",
    "math.bitShiftRight",
    "math.bitXor",
    "math.ceil",
    "math.floor",
    "math.greatest",
    "math.isFinite",
    "math.isInf",
    "math.isNaN",
    "math.least",
    "math.round",
    "math.sign",
];

/// Returns all overloads of a function. The slice is empty for an unknown function.
pub fn overloads(function: &str, extensions: Extensions) -> &'static [Overload] {
    static DECLARED: LazyLock<HashMap<&str, Vec<Overload>>> = LazyLock::new(|| {
        let mut declared: HashMap<&str, Vec<Overload>> = HashMap::new();
        for (names, signatures, cost) in FUNCTIONS.iter().chain([&ESCAPE_KEY, &DEVICE_INCLUDES]) {
            for name in names.split_ascii_whitespace() {
                let overloads = signatures.split(';').map(|signature| Overload::parse(signature.trim(), *cost));
                declared.entry(name).or_default().extend(overloads);
            }
        }
        declared
    });

    if let ("includes", Extensions::ListAttributes(release)) = (function, extensions) {
        let name = if release < Release::new(37) { DEVICE_INCLUDES.0 } else { function };
        return DECLARED.get(name).map_or(&[], Vec::as_slice);
    }

    let is_extra = function == ESCAPE_KEY.0 && extensions != Extensions::Mutations;
    if is_extra && extensions != Extensions::Stored {
        return &[];
    }
    DECLARED.get(function).map_or(&[], Vec::as_slice)
}

/// Returns the names of all functions, some of them more than once.
pub fn names(extensions: Extensions) -> impl Iterator<Item = &'static str> {
    let names = FUNCTIONS
        .iter()
        .chain([&ESCAPE_KEY])
        .flat_map(|(names, ..)| names.split_ascii_whitespace());
    names.filter(move |name| !overloads(name, extensions).is_empty())
}

/// Returns whether a dotted name is a namespaced function.
pub fn is_namespaced(function: &str, extensions: Extensions) -> bool {
    !overloads(function, extensions).is_empty() || (extensions == Extensions::Stored && RETIRED.contains(&function))
}

impl Overload {
    /// Returns whether `dialect` has this overload of `function`. cel-go declared `duration(int)` up to 0.26, although
    /// every call of it failed.
    pub fn is_declared(&self, function: &str, dialect: Dialect) -> bool {
        dialect < Dialect::V0_29 || !matches!((function, self.args.as_slice()), ("duration", [Ty::Int]))
    }

    fn parse(signature: &'static str, cost: Cost) -> Overload {
        let mut parser = SignatureParser { rest: signature, params: 0 };
        let target = (!signature.starts_with('(')).then(|| parser.parse_type());
        parser.skip(".");
        parser.skip("(");

        let mut args: Vec<Ty> = target.iter().cloned().collect();
        while !parser.skip(")") {
            args.push(parser.parse_type());
            parser.skip(",");
        }

        let result = parser.parse_type();
        Overload {
            method: target.is_some(),
            args,
            result,
            params: parser.params,
            cost,
        }
    }
}

/// Parses the types of a signature.
struct SignatureParser {
    rest: &'static str,
    params: usize,
}

impl SignatureParser {
    fn skip(&mut self, symbol: &str) -> bool {
        let rest = self.rest.trim_start();
        let found = rest.strip_prefix(symbol);
        self.rest = found.unwrap_or(rest);
        found.is_some()
    }

    fn type_argument(&mut self) -> Ty {
        self.skip("(");
        let part = self.parse_type();
        self.skip(")");
        part
    }

    fn parse_type(&mut self) -> Ty {
        let rest = self.rest.trim_start();
        let end = rest
            .find(|c: char| !c.is_ascii_alphanumeric() && c != '_')
            .unwrap_or(rest.len());

        let name = &rest[..end];
        self.rest = &rest[end..];
        match name {
            "A" | "B" => {
                let param = usize::from(name == "B");
                self.params = self.params.max(param + 1);
                Ty::Param(param)
            }
            "list" => Ty::list(self.type_argument()),
            "optional" => Ty::optional(self.type_argument()),
            "type" => Ty::TypeOf(Arc::new(self.type_argument())),
            "map" => {
                self.skip("(");
                let key = self.parse_type();
                self.skip(",");
                let value = self.parse_type();
                self.skip(")");
                Ty::map(key, value)
            }
            name => simple_type(name),
        }
    }
}

fn simple_type(name: &str) -> Ty {
    match name {
        "dyn" => Ty::Dyn,
        "bool" => Ty::Bool,
        "int" => Ty::Int,
        "uint" => Ty::Uint,
        "double" => Ty::Double,
        "string" => Ty::String,
        "bytes" => Ty::Bytes,
        "timestamp" => Ty::Timestamp,
        "duration" => Ty::Duration,
        "ip" => Ty::Library("net.IP"),
        "cidr" => Ty::Library("net.CIDR"),
        "url" => Ty::Library("kubernetes.URL"),
        "quantity" => Ty::Library("kubernetes.Quantity"),
        "semver" => Ty::Library("kubernetes.Semver"),
        "format" => Ty::Library("kubernetes.NamedFormat"),
        "authorizer" => Ty::Library("kubernetes.authorization.Authorizer"),
        "path_check" => Ty::Library("kubernetes.authorization.PathCheck"),
        "group_check" => Ty::Library("kubernetes.authorization.GroupCheck"),
        "resource_check" => Ty::Library("kubernetes.authorization.ResourceCheck"),
        "decision" => Ty::Library("kubernetes.authorization.Decision"),
        // A test parses every signature.
        other => unreachable!("type {other} in a signature"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_signature_parses() {
        for (names, ..) in FUNCTIONS {
            for name in names.split_ascii_whitespace() {
                assert!(!overloads(name, Extensions::Stored).is_empty(), "{name}");
            }
        }

        let [of_list, ..] = overloads("indexOf", Extensions::None) else {
            panic!("indexOf")
        };
        assert_eq!((of_list.method, of_list.args.len(), of_list.params), (true, 2, 1));
        assert_eq!(of_list.result.to_string(), "int");
    }

    #[test]
    fn function_availability_matches_upstream() {
        for (function, extensions, available) in [
            ("sets.contains", Extensions::None, true),
            ("ip.isCanonical", Extensions::None, true),
            ("math.greatest", Extensions::None, false),
            ("math.greatest", Extensions::Stored, true),
            ("base64.encode", Extensions::None, false),
            ("jsonpatch.escapeKey", Extensions::None, false),
            ("jsonpatch.escapeKey", Extensions::Mutations, true),
        ] {
            assert_eq!(is_namespaced(function, extensions), available, "{function}");
        }
    }
}
