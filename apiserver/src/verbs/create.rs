//! POST.

use kuorum_kinds::row::Backend;

use super::{binding, reviews};
use crate::admission::Chain;
use crate::answer::reply;
use crate::body::Payload;
use crate::call::{Call, Response};
use crate::objects::identity::{REPEATED_OWNERS, keep_owners_once, match_namespace};
use crate::objects::ownership::{self, Owners};
use crate::objects::{Current, decode};
use crate::request::options::{WriteOptions, Writing};
use crate::status::ApiError;
use crate::write::{Intent, Write};

pub async fn create(call: &Call<'_>, admission: &Chain, payload: Payload) -> Result<Response, ApiError> {
    decode::format(call)?;
    let body = payload.read().await?;
    let options = WriteOptions::parse(call.query, Writing::Create)?;
    let manager = ownership::manager(call.headers, &options);
    if !call.kind.row.is_stored() {
        let mut object = decode::object(call, &body, options.field_validation)?;
        Owners::of(call, "").update(None, &mut object, &manager);
        return match call.kind.row.backend {
            Backend::Binding => Box::pin(binding::bind_object(call, admission, object)).await,
            _ => Box::pin(reviews::create(call, admission, object, options.dry_run)).await,
        };
    }
    let decode = |_: Option<&Current>| {
        let mut object = decode::object(call, &body, options.field_validation)?;
        match_namespace(call, &mut object)?;
        keep_owners_once(call, &mut object, REPEATED_OWNERS);
        Ok(object)
    };
    let written =
        Write { manager: Some(&manager), ..Write::new(call, admission, &options, Intent::Create) }.run(&decode).await?;
    reply::object(call, written.code, written.json)
}
