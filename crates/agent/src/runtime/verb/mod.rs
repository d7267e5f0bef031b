//! Calls the image's verbs. [`call`] implements `Runtime::call`, `request` builds the input, and
//! `directory` manages files and results. The wrapper process is in `crate::verb_process`.

pub mod call;
pub mod directory;
pub mod growth;
pub mod lanes;
pub mod request;
pub mod secrets;
pub mod warnings;
