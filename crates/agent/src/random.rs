//! Random identifiers.

use ring::rand::{SecureRandom, SystemRandom};

/// Generates a random name of 16 hexadecimal digits.
///
/// # Errors
///
/// Fails if the system's random number generator is unavailable.
pub fn random_name() -> std::io::Result<String> {
    let mut bytes = [0; 8];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| std::io::Error::other("the system's random number generator failed"))?;
    Ok(hex::encode(bytes))
}

#[cfg(test)]
mod tests {
    #[test]
    fn names_have_16_digits_and_differ() {
        assert_eq!(super::random_name().unwrap().len(), 16);
        assert_ne!(super::random_name().unwrap(), super::random_name().unwrap());
    }
}
