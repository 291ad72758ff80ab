//! Validation of cron schedules (five fields, or a descriptor such as `@hourly`), with the error messages of
//! `robfig/cron`.

use crate::validators;

/// The bounds and names of one field.
struct CronField {
    min: u64,
    max: u64,
    names: &'static [&'static str],
}

const FIELDS: [CronField; 5] = [
    CronField { min: 0, max: 59, names: &[] },
    CronField { min: 0, max: 23, names: &[] },
    CronField { min: 1, max: 31, names: &[] },
    CronField {
        min: 1,
        max: 12,
        names: &["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"],
    },
    CronField {
        min: 0,
        max: 6,
        names: &["sun", "mon", "tue", "wed", "thu", "fri", "sat"],
    },
];

const DESCRIPTORS: [&str; 7] = ["@yearly", "@annually", "@monthly", "@weekly", "@daily", "@midnight", "@hourly"];

/// Returns the parser's error message if `schedule` is invalid.
pub fn validate(schedule: &str) -> Result<(), String> {
    let schedule = strip_time_zone(schedule)?;
    if let Some(every) = schedule.strip_prefix("@every ") {
        return match kuorum_schema::time::parse_duration(every) {
            Ok(_) => Ok(()),
            Err(cause) => Err(format!("failed to parse duration {schedule}: {cause}")),
        };
    }

    if schedule.starts_with('@') {
        return if DESCRIPTORS.contains(&schedule) {
            Ok(())
        } else {
            Err(format!("unrecognized descriptor: {schedule}"))
        };
    }

    let parts: Vec<&str> = schedule.split_whitespace().collect();
    if parts.len() != FIELDS.len() {
        return Err(format!("expected exactly 5 fields, found {}: [{}]", parts.len(), parts.join(" ")));
    }

    for (part, field) in parts.iter().zip(&FIELDS) {
        for range in part.split(',').filter(|range| !range.is_empty()) {
            validate_range(range, field)?;
        }
    }
    Ok(())
}

/// Strips a prefix such as `TZ=Europe/Paris `, which the parser accepts although new CronJobs may not use it.
fn strip_time_zone(schedule: &str) -> Result<&str, String> {
    let Some(rest) = schedule.strip_prefix("TZ=").or_else(|| schedule.strip_prefix("CRON_TZ=")) else {
        return Ok(schedule);
    };
    let Some((zone, rest)) = rest.split_once(' ') else {
        return Err("invalid schedule format: runtime error: slice bounds out of range [:-1]".to_owned());
    };
    if zone.contains("..") || zone.starts_with(['/', '\\']) {
        return Err(format!("provided bad location {zone}: time: invalid location name"));
    }
    if !zone.is_empty() && !kuorum_schema::time_zones::is_known(zone) {
        return Err(format!("provided bad location {zone}: unknown time zone {zone}"));
    }
    Ok(rest.trim())
}

fn validate_range(text: &str, field: &CronField) -> Result<(), String> {
    let parts: Vec<&str> = text.split('/').collect();
    let bounds: Vec<&str> = parts[0].split('-').collect();
    let (start, mut end) = match bounds[..] {
        ["*" | "?", ..] => (field.min, field.max),
        [single] => {
            let single = parse_int_or_name(single, field)?;
            (single, single)
        }
        [low, high] => (parse_int_or_name(low, field)?, parse_int_or_name(high, field)?),
        _ => {
            parse_int_or_name(bounds[0], field)?;
            return Err(format!("too many hyphens: {text}"));
        }
    };

    let step = match parts[..] {
        [_] => 1,
        [_, step] => {
            let step = parse_int(step)?;
            if bounds.len() == 1 {
                end = field.max;
            }
            step
        }
        _ => return Err(format!("too many slashes: {text}")),
    };

    match () {
        () if start < field.min => Err(format!("beginning of range ({start}) below minimum ({}): {text}", field.min)),
        () if end > field.max => Err(format!("end of range ({end}) above maximum ({}): {text}", field.max)),
        () if start > end => Err(format!("beginning of range ({start}) beyond end of range ({end}): {text}")),
        () if step == 0 => Err(format!("step of range should be a positive number: {text}")),
        () => Ok(()),
    }
}

fn parse_int_or_name(text: &str, field: &CronField) -> Result<u64, String> {
    match field.names.iter().position(|name| name.eq_ignore_ascii_case(text)) {
        Some(index) => Ok(field.min + index as u64),
        None => parse_int(text),
    }
}

fn parse_int(text: &str) -> Result<u64, String> {
    let number =
        validators::parse_int_as("Atoi", text).map_err(|cause| format!("failed to parse int from {text}: {cause}"))?;
    u64::try_from(number).map_err(|_| format!("negative number ({number}) not allowed: {text}"))
}

#[cfg(test)]
mod tests {
    use super::validate;

    #[test]
    fn schedules_are_validated_like_upstream() {
        for good in
            ["* * * * *", "*/5 0-6,12 1 JAN mon-fri", "@hourly", "0 0 * * 0", "@every 1h30m", "1,,2 *-5 1-2/2 ? *"]
        {
            assert_eq!(validate(good), Ok(()), "{good}");
        }

        for (bad, cause) in [
            ("61 * * * *", "end of range (61) above maximum (59): 61"),
            ("5-1 * * * *", "beginning of range (5) beyond end of range (1): 5-1"),
            ("*/0 * * * *", "step of range should be a positive number: */0"),
            ("@monthlyish", "unrecognized descriptor: @monthlyish"),
            ("1-2-3 * * * *", "too many hyphens: 1-2-3"),
            ("1/2/3 * * * *", "too many slashes: 1/2/3"),
            ("a * * * *", "failed to parse int from a: strconv.Atoi: parsing \"a\": invalid syntax"),
            ("@every soon", "failed to parse duration @every soon: time: invalid duration \"soon\""),
            ("TZ=Mars * * * * *", "provided bad location Mars: unknown time zone Mars"),
            ("TZ=UTC", "invalid schedule format: runtime error: slice bounds out of range [:-1]"),
            ("every day", "expected exactly 5 fields, found 2: [every day]"),
        ] {
            assert_eq!(validate(bad), Err(cause.to_owned()), "{bad}");
        }
    }
}
