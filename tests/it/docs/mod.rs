//! Tests the documentation: links lead somewhere, commands work, and the reference matches the code.

mod commands;
mod links;
mod reference;
mod snippets;
