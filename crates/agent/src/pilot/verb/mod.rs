//! How the agent calls a verb of the image: [`call`](call) has `Pilot::call`, `request` what the verb
//! is told, `directory` its files and its answer. The process around it is `crate::verb_process`.

pub mod call;
pub mod directory;
pub mod lanes;
pub mod request;
pub mod secrets;
pub mod warnings;
