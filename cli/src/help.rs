//! Explanations of errors, completions for shells, and the manual.

pub mod completion;
pub mod explain;
pub mod headings;
pub mod manual;
#[cfg(test)]
pub mod reference;
