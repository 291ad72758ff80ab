//! The time zone database. It is part of the binary, so that all front-ends agree whatever their hosts have.

use jiff::Timestamp;
use jiff::tz::TimeZone;

/// Whether Go finds a zone of this name.
pub fn is_known(name: &str) -> bool {
    zone(name).is_some()
}

/// Seconds east of UTC, at so many seconds after 1970.
pub fn offset(name: &str, at: i64) -> Option<i64> {
    let at = Timestamp::from_second(at).unwrap_or(Timestamp::MAX);
    Some(zone(name)?.to_offset(at).seconds().into())
}

fn zone(name: &str) -> Option<TimeZone> {
    match name {
        // As in kube-apiserver's image.
        "Local" => Some(TimeZone::UTC),
        // Go minds the case.
        _ => TimeZone::get(name).ok().filter(|zone| zone.iana_name() == Some(name)),
    }
}
