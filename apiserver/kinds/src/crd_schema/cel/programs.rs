//! Compiles each CEL expression once for all the schema nodes that have the same type.

use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use kuorum_cel::{Program, Schema};

use crate::crd_schema::weak_interner::{Interned, WeakInterner};

static PROGRAMS: WeakInterner<ProgramKey, Program> = WeakInterner::empty();

pub type SharedProgram = Arc<Interned<ProgramKey, Program>>;

/// The arguments of [`Program::parse_rule`]. The type selects overloads, and with them costs and results.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProgramKey {
    source: Arc<str>,
    type_digest: Arc<[u8]>,
    optional_old: bool,
}

/// The type of `self` in the rules of a schema node.
pub struct SelfType<'a> {
    pub schema: &'a Arc<Schema>,
    /// Stands for the type in keys, which would otherwise keep a large tree alive and compare it under a lock.
    digest: Arc<[u8]>,
}

impl<'a> SelfType<'a> {
    pub fn new(schema: &'a Arc<Schema>) -> Self {
        // The derived `Debug` shows every field at every depth.
        let hash = digest(&SHA256, format!("{schema:?}").as_bytes());
        let hash: &[u8] = hash.as_ref();
        SelfType { schema, digest: Arc::from(hash) }
    }

    pub fn compile(&self, source: &str, optional_old: bool) -> Result<SharedProgram, String> {
        let key = ProgramKey {
            source: Arc::from(source),
            type_digest: self.digest.clone(),
            optional_old,
        };
        if let Some(existing) = PROGRAMS.get(&key) {
            return Ok(existing);
        }

        let program = Program::parse_rule(source, self.schema, optional_old)?;
        Ok(PROGRAMS.insert(key, program))
    }
}

#[cfg(test)]
mod tests {
    use kuorum_cel::SchemaLevel;
    use kuorum_schema::json;

    use super::*;

    fn compile(source: &str, item_type: &str, optional_old: bool) -> SharedProgram {
        let list = json!({"type": "array", "items": {"type": item_type}});
        let schema = Schema::from_openapi(&list, SchemaLevel::Value).unwrap();
        SelfType::new(&schema).compile(source, optional_old).unwrap()
    }

    #[test]
    fn only_rules_with_equal_source_type_and_options_share_a_program() {
        let program = compile("self.sum()", "integer", false);
        assert!(Arc::ptr_eq(&program, &compile("self.sum()", "integer", false)));

        assert!(!Arc::ptr_eq(&program, &compile("self.max()", "integer", false)));
        assert!(!Arc::ptr_eq(&program, &compile("self.sum()", "number", false)));
        assert!(!Arc::ptr_eq(&program, &compile("self.sum()", "integer", true)));
    }
}
