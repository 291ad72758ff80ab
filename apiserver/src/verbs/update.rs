//! PUT, of an object or of a subresource with the kind's own body.

use parking_lot::Mutex;

use crate::admission::Chain;
use crate::answer::reply;
use crate::body::Payload;
use crate::call::{Call, Response};
use crate::objects::identity::{REPEATED_OWNERS, check_name, keep_owners_once, match_namespace, uid_of};
use crate::objects::{decode, ownership};
use crate::request::options::{WriteOptions, Writing};
use crate::status::ApiError;
use crate::write::{Intent, Write};

pub async fn update(call: &Call<'_>, admission: &Chain, payload: Payload) -> Result<Response, ApiError> {
    let body = payload.read().await?;
    let options = WriteOptions::parse(call.query, Writing::Update)?;
    let decode = || {
        let mut object = decode::object(call, &body, options.field_validation)?;
        ownership::keep_order_in_body(&body, &mut object);
        match_namespace(call, &mut object)?;
        check_name(call, &object)?;
        keep_owners_once(call, &mut object, REPEATED_OWNERS);
        Ok::<_, ApiError>(object)
    };
    let object = decode()?;
    let uid = uid_of(&object).map(str::to_owned);
    let manager = ownership::manager(call.headers, &options);
    let intent = if call.kind.row.create_on_update { Intent::ChangeOrCreate } else { Intent::Change };
    let write = Write { uid: uid.as_deref(), manager: Some(&manager), ..Write::new(call, admission, &options, intent) };
    // The rare later attempts decode again, which spares the first one a copy.
    let first = Mutex::new(Some(object));
    let written = write.run(&|_| first.lock().take().map_or_else(decode, Ok)).await?;
    reply::object(call, written.code, written.json)
}
