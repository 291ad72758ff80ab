//! The encodings that the cache holds of an object, for sending them without a copy.

use super::Object;

/// An encoding that the cache holds in pieces.
#[derive(Clone, Copy)]
pub enum Encoding {
    /// [`Object::json_text`], without its first `skip` bytes.
    Json { skip: usize },
    /// [`Object::message`]. It has no pieces unless [`Object::has_cached_message`].
    Message,
    /// [`Object::metadata_message`]. It has no pieces unless [`Object::has_cached_message`].
    MetadataMessage,
}

impl Object {
    /// Calls `visit` with each piece of an encoding, in order.
    pub fn for_each_piece<'o>(&'o self, encoding: Encoding, mut visit: impl FnMut(&'o [u8])) {
        let len = match encoding {
            Encoding::Message => &self.message_lengths.whole,
            Encoding::MetadataMessage => &self.message_lengths.metadata,
            Encoding::Json { mut skip } => {
                return self.json_text().pieces().for_each(|piece| {
                    let (skipped, rest) = piece.as_bytes().split_at(skip.min(piece.len()));
                    skip -= skipped.len();
                    visit(rest);
                });
            }
        };
        if let Some((cached, len)) = self.cached_with_len(len) {
            cached.for_each_piece(len, visit);
        }
    }
}
