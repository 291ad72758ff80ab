//! Formats figures for operators.

/// Formats a size as etcdctl does, with decimal units and at least two significant digits.
pub fn format_bytes(size: u64) -> String {
    const UNITS: [&str; 5] = ["B", "kB", "MB", "GB", "TB"];
    let mut value = size as f64;
    let mut unit = 0;
    while value >= 1000.0 && unit + 1 < UNITS.len() {
        value /= 1000.0;
        unit += 1;
    }

    if unit > 0 && value < 10.0 {
        format!("{value:.1} {}", UNITS[unit])
    } else {
        format!("{value:.0} {}", UNITS[unit])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_formatted_like_etcdctl() {
        for (size, text) in
            [(0, "0 B"), (999, "999 B"), (20_480, "20 kB"), (1_500_000, "1.5 MB"), (2_147_483_648, "2.1 GB")]
        {
            assert_eq!(format_bytes(size), text);
        }
    }
}
