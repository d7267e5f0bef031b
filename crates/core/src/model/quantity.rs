//! Conversions between Kubernetes quantities (`500m`, `2Gi`, `1e3`) and integers.

use backlot_api::Scalar;

/// Bytes of a memory or storage quantity; `None` when it does not parse or does not fit.
pub fn bytes(quantity: &Scalar) -> Option<u64> {
    u64::try_from(billionths(&quantity.to_string())? / 1_000_000_000).ok()
}

/// Thousandths of a core of a CPU quantity, rounded up as Kubernetes does; `None` when it does not
/// parse or does not fit.
pub fn millis(quantity: &Scalar) -> Option<u64> {
    u64::try_from(billionths(&quantity.to_string())?.div_ceil(1_000_000)).ok()
}

/// Formats a size approximately, rounding down: `1.5Gi`.
pub fn format_approximate(bytes: u64) -> String {
    match bytes {
        0..0x10_0000 => format!("{}Ki", bytes >> 10),
        0x10_0000..0x4000_0000 => format!("{}Mi", bytes >> 20),
        _ => format!("{}.{}Gi", bytes >> 30, (((bytes >> 20) % 1024) * 10) >> 10),
    }
}

/// Formats a size exactly, in the largest binary unit that divides it: `512Mi`, `20Gi`.
pub fn format_bytes(bytes: u64) -> String {
    let units = [
        (60, "Ei"),
        (50, "Pi"),
        (40, "Ti"),
        (30, "Gi"),
        (20, "Mi"),
        (10, "Ki"),
    ];
    let whole = units
        .iter()
        .find(|(shift, _)| bytes > 0 && bytes.trailing_zeros() >= *shift);
    whole.map_or_else(
        || bytes.to_string(),
        |(shift, unit)| format!("{}{unit}", bytes >> shift),
    )
}

/// Parses an unsigned `resource.Quantity` (k8s.io/apimachinery) into billionths of its unit.
fn billionths(text: &str) -> Option<u128> {
    const ONE: u128 = 1_000_000_000;
    let end = text
        .find(|c: char| !c.is_ascii_digit() && c != '.')
        .unwrap_or(text.len());
    let (number, suffix) = text.split_at(end);
    let factor = match suffix {
        "n" => 1,
        "u" => 1_000,
        "m" => 1_000_000,
        "" => ONE,
        "k" => ONE * 1_000,
        "M" => ONE * 1_000_000,
        "G" => ONE * 1_000_000_000,
        "T" => ONE * 1_000_000_000_000,
        "P" => ONE * 1_000_000_000_000_000,
        "E" => ONE * 1_000_000_000_000_000_000,
        "Ki" => ONE << 10,
        "Mi" => ONE << 20,
        "Gi" => ONE << 30,
        "Ti" => ONE << 40,
        "Pi" => ONE << 50,
        "Ei" => ONE << 60,
        exponent => {
            let power = exponent.strip_prefix(['e', 'E'])?;
            let power: u32 = power.strip_prefix('+').unwrap_or(power).parse().ok()?;
            ONE.checked_mul(10_u128.checked_pow(power)?)?
        }
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = u32::try_from(fraction.len())
        .ok()
        .filter(|digits| *digits <= 9)?;
    let scaled: u128 = format!("{whole}{fraction}").parse().ok()?;
    Some(scaled.checked_mul(factor)? / 10_u128.pow(digits))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_are_read_as_kubernetes_reads_them() {
        let cases = [
            ("2Gi", Some(2 << 30)),
            ("1.5Gi", Some(3 << 29)),
            ("2Pi", Some(2 << 50)),
            ("1Ei", Some(1 << 60)),
            ("1E", Some(1_000_000_000_000_000_000)),
            ("500M", Some(500_000_000)),
            ("1e3", Some(1000)),
            ("1E+3", Some(1000)),
            ("1024", Some(1024)),
            ("-1Gi", None),
            ("2 Gi", None),
            ("many", None),
            ("1e99", None),
            ("99999999999999999999Gi", None),
        ];
        for (text, expected) in cases {
            assert_eq!(bytes(&text.into()), expected, "{text}");
        }
        assert_eq!(
            bytes(&Scalar::Number(4_294_967_296_u64.into())),
            Some(1 << 32)
        );
        for (text, expected) in [("500m", 500), ("2", 2000), ("0.5", 500), ("100u", 1)] {
            assert_eq!(millis(&text.into()), Some(expected), "{text}");
        }
    }

    #[test]
    fn bytes_are_formatted_in_the_largest_exact_unit() {
        for (bytes, text) in [
            (0, "0"),
            (1 << 30, "1Gi"),
            (512 << 20, "512Mi"),
            (1000, "1000"),
        ] {
            assert_eq!(format_bytes(bytes), text);
        }
    }
}
