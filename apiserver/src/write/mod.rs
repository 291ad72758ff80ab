//! The way of every create, update, patch and apply. [`Write::attempt`] lists the steps; `steps.rs` and `commit.rs` have
//! their bodies; [`retry`] is the loop around them.

mod claim_status;
mod commit;
mod grants;
mod param_access;
mod steps;

use bytes::Bytes;
use http::StatusCode;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::value as json;
use serde_json::Value;

use crate::admission::Chain;
use crate::call::Call;
use crate::conversion;
use crate::objects::retry::{Seen, retry};
use crate::objects::transaction::Failure;
use crate::objects::{Current, Objects};
use crate::request::options::WriteOptions;
use crate::status::ApiError;

/// One write of the call's object.
pub struct Write<'a> {
    pub call: &'a Call<'a>,
    /// `None`: the write is part of an action that was admitted itself (a binding).
    pub admission: Option<&'a Chain>,
    pub options: &'a WriteOptions,
    pub intent: Intent,
    /// The subresource whose rules apply; empty for those of the object itself.
    pub subresource: &'a str,
    /// The uid that the object must have.
    pub uid: Option<&'a str>,
    /// Who becomes the owner of what changes; `None`: the decoded object says who owns what.
    pub manager: Option<&'a str>,
    /// What admission sees in the place of the object.
    pub facet: Option<Facet>,
}

/// A part of an object that is a kind of its own: its Scale.
#[derive(Clone, Copy)]
pub struct Facet {
    pub kind: (&'static str, &'static str, &'static str),
    pub show: fn(&Kind, &Value) -> Value,
    /// Brings a changed facet back into the object.
    pub apply: fn(&Kind, &Value, &mut Value),
}

/// What a write expects to find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    Create,
    Change,
    ChangeOrCreate,
}

/// Makes the wanted object from the request's body and the current object, once for each attempt.
pub type Decode<'a> = dyn Fn(Option<&Current>) -> Result<Value, ApiError> + Sync + 'a;

/// An object after a write, in the served version.
pub struct Written {
    pub json: Bytes,
    pub code: StatusCode,
}

/// The object of one attempt, on its way through the steps.
struct Draft<'a> {
    write: &'a Write<'a>,
    objects: &'a Objects<'a>,
    object: Value,
    /// What it replaces.
    old: Option<&'a Current>,
    /// Whether the client sent labels; defaults may add some.
    labelled: bool,
    /// Whether the server has chosen the name.
    generated_name: bool,
}

impl<'a> Write<'a> {
    /// A write of what the path names, by nobody in particular.
    pub fn new(call: &'a Call<'a>, admission: &'a Chain, options: &'a WriteOptions, intent: Intent) -> Self {
        Write {
            call,
            admission: Some(admission),
            options,
            intent,
            subresource: call.info.subresource(),
            uid: None,
            manager: None,
            facet: None,
        }
    }

    pub async fn run(&self, decode: &Decode<'_>) -> Result<Written, ApiError> {
        let objects = Objects::of(self.call)?;
        let seen = match self.intent {
            Intent::Create => Seen::nothing(&objects),
            Intent::Change | Intent::ChangeOrCreate => {
                Seen::cached(&objects, objects.namespace(), self.call.info.name())
            }
        };
        retry(seen, |seen| self.attempt(&objects, seen, decode)).await
    }

    /// The steps, in kube-apiserver's order.
    async fn attempt(&self, objects: &Objects<'_>, seen: Seen<'_>, decode: &Decode<'_>) -> Result<Written, Failure> {
        let old = self.read(objects, &seen).await?;
        let owned = || {
            let mut draft = Draft::new(self, objects, decode(old.as_ref())?, old.as_ref());
            draft.default();
            draft.own();
            Ok(draft)
        };
        let mut draft = conversion::for_owners(self.call, owned).await?;
        draft.admit().await?;
        draft.check_version()?;
        draft.check_grants().await?;
        draft.choose_name();
        let mut transaction = seen.transaction(draft.key());
        draft.choose_addresses(&mut transaction).await?;
        draft.prepare();
        draft.validate()?;
        draft.authorize_creation().await?;
        draft.admit_again().await?;
        if let Some(old) = draft.finalized() {
            return draft.remove(old, transaction).await;
        }
        draft.guard(&mut transaction)?;
        draft.charge(&mut transaction).await?;
        draft.commit(&seen, transaction).await
    }

    /// The object to be replaced; `None`: one is to be created.
    async fn read(&self, objects: &Objects<'_>, seen: &Seen<'_>) -> Result<Option<Current>, Failure> {
        let creates = seen.object.is_none() && self.intent != Intent::Change && self.subresource.is_empty();
        let old = if creates { None } else { Some(seen.existing().await?) };
        let actual = old.as_ref().map_or("", |old| json::text(&old.value, "metadata.uid"));
        if let Some(wanted) = self.uid.filter(|wanted| *wanted != actual) {
            return Err(objects.other_than("UID", wanted, actual).into());
        }
        if creates && self.intent != Intent::Create {
            // Admission must not see a PUT or an apply as the creation of an object that exists.
            seen.confirm().await?;
        }
        Ok(old)
    }
}
