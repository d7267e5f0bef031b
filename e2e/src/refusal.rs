//! Assertions that something failed for the expected reason, and not because of an outage.

use anyhow::{Error, Result, bail, ensure};
pub use backlot_standard::refusal::Refusal;
use backlot_standard::refusal::reports_missing_records;

use crate::database::Database;

/// Fails unless `outcome` is an error that contains `words`.
///
/// # Errors
///
/// Fails if the operation succeeded or failed for a different reason.
pub fn fails_with<T>(outcome: Result<T>, words: &str) -> Result<()> {
    let Err(error) = outcome else {
        bail!("expected a failure with `{words}`, but the call succeeded")
    };
    ensure!(
        format!("{error:#}").contains(words),
        "`{words}` is not in: {error:#}"
    );
    Ok(())
}

/// Fails unless `read` reached a server that lacks the record.
///
/// # Errors
///
/// Fails if the operation succeeded or failed for a different reason.
pub fn expect_missing<T>(record: u32, read: Result<T>) -> Result<()> {
    match read {
        Ok(_) => bail!("record {record} exists, but must not"),
        Err(error) if reports_missing_records(&format!("{error:#}")) => Ok(()),
        Err(error) => Err(error),
    }
}

impl Database {
    /// Checks that the database rejected a client for the `expected` reason, such as failed
    /// authentication. `outcome` is the client's result.
    ///
    /// # Errors
    ///
    /// Fails if the operation succeeded or failed for a different reason.
    pub fn expect_refusal<T>(&self, expected: Refusal, outcome: Result<T>) -> Result<()> {
        self.profile
            .capabilities
            .refusals
            .check(expected, outcome)
            .map_err(Error::from)
    }

    /// Fails unless the database answers that it does not have the record.
    ///
    /// # Errors
    ///
    /// Fails if the operation succeeded or failed for a different reason.
    pub fn verify_missing(&self, record: u32) -> Result<()> {
        let number = record.to_string();
        expect_missing(record, self.client(&["verify", &number, &number]))
    }
}
