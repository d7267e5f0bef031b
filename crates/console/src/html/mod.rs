//! Page elements that know nothing about the request: layout, tables and forms.

pub mod fields;
pub mod layout;
