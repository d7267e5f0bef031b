//! Assertions that something failed for the expected reason, and not because of an outage.

use anyhow::{Error, Result, bail, ensure};
pub use backlot_standard::refusal::Refusal;
use backlot_standard::refusal::reports_missing_records;

use crate::database::Database;

/// Fails unless `outcome` is an error that contains `words`.
pub fn fails_with<T>(outcome: Result<T>, words: &str) -> Result<()> {
    let Err(error) = outcome else {
        bail!("it did not fail with `{words}`")
    };
    ensure!(
        format!("{error:#}").contains(words),
        "`{words}` is not in: {error:#}"
    );
    Ok(())
}

/// Fails unless `read` reached a server that lacks the record.
pub fn expect_missing<T>(record: u32, read: Result<T>) -> Result<()> {
    match read {
        Ok(_) => bail!("record {record} exists, but must not"),
        Err(error) if reports_missing_records(&format!("{error:#}")) => Ok(()),
        Err(error) => Err(error),
    }
}

impl Database {
    /// Fails unless a client's `outcome` is this refusal.
    pub fn expect_refusal<T>(&self, expected: Refusal, outcome: Result<T>) -> Result<()> {
        self.profile
            .offers
            .refusals
            .check(expected, outcome)
            .map_err(Error::msg)
    }

    /// Fails unless the database answers that it does not have the record.
    pub fn verify_missing(&self, record: u32) -> Result<()> {
        let number = record.to_string();
        expect_missing(record, self.client(&["verify", &number, &number]))
    }
}
