//! Parses Kubernetes resource quantities: a decimal number with an optional SI or binary suffix.

/// Each suffix and its multiplier. The exponent form (`1e3`) is not supported.
const SUFFIXES: [(&str, f64); 14] = [
    ("", 1.0),
    ("m", 1e-3),
    ("k", 1e3),
    ("M", 1e6),
    ("G", 1e9),
    ("T", 1e12),
    ("P", 1e15),
    ("E", 1e18),
    ("Ki", 1024.0),
    ("Mi", 1_048_576.0),
    ("Gi", 1_073_741_824.0),
    ("Ti", 1_099_511_627_776.0),
    ("Pi", 1_125_899_906_842_624.0),
    ("Ei", 1_152_921_504_606_846_976.0),
];

/// Parses a quantity, or returns `None` if it is invalid. The result is approximate, but good enough for comparisons.
pub fn parse(text: &str) -> Option<f64> {
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let suffix = &text[number.len()..];
    let (_, multiplier) = SUFFIXES.iter().find(|(known, _)| *known == suffix)?;
    // Allow only digits and a decimal point. On its own, `str::parse` would also accept signs, exponents and words such
    // as `inf`.
    let is_plain_decimal = number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    if !is_plain_decimal {
        return None;
    }
    Some(number.parse::<f64>().ok()? * multiplier)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_valid_quantities_and_rejects_invalid_ones() {
        let pairs = [("100m", "1"), ("0.5", "501m"), ("64M", "64Mi"), ("1023Ki", "1Mi"), ("0", "1m"), ("1.", "2")];
        for (smaller, larger) in pairs {
            assert!(parse(smaller).unwrap() < parse(larger).unwrap(), "{smaller} should be less than {larger}");
        }
        for text in ["", "m", "1 Mi", "1.2.3", "64MB", "+1", "-1", "1e3", "inf", "Mi", "."] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
