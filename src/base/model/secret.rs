//! The bot's token, which must never be printed.

use std::fmt;

use subtle::ConstantTimeEq as _;

use super::text::trimmed;

/// The end of a simulated bot's token. Discord accepts no such token, so a node with it has nothing to protect.
/// Its parts are as long as Discord's, which some bots check.
const SIMULATED: &str = ".apolo0.simulated00000000000000000000000000000";

/// A Discord bot token without the `Bot ` prefix.
///
/// It has no `Display` and no serde, and `Debug` prints `<redacted>`. The text is only available from
/// [`Token::expose`], so all uses are easy to find.
#[derive(Clone, Eq, PartialEq)]
pub struct Token(Box<str>);

impl Token {
    /// Reads a token as people write it: without surrounding white space and quotation marks, and without `Bot ` or
    /// `Bearer ` in front.
    ///
    /// Returns `None` if nothing is left, or if the rest can't be the value of an HTTP header.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let text = trimmed(text);
        let is_scheme =
            |word: &str| ["Bot", "Bearer"].iter().any(|scheme| scheme.eq_ignore_ascii_case(word));
        let text = match text.split_once(char::is_whitespace) {
            Some((word, rest)) if is_scheme(word) => trimmed(rest),
            None if text == "Bot" => "",
            _ => text,
        };
        let printable = text.bytes().all(|byte| byte.is_ascii_graphic());
        (!text.is_empty() && printable).then(|| Self(text.into()))
    }

    /// The token of a simulated bot, in Discord's form. `id` is the bot's id in Base64.
    #[doc(hidden)]
    pub fn simulated(id: &str) -> Self {
        Self(format!("{id}{SIMULATED}").into())
    }

    #[doc(hidden)]
    pub fn is_simulated(&self) -> bool {
        self.0.ends_with(SIMULATED)
    }

    /// Whether a node with this token admits a bot that shows the token `shown`. A simulated one admits all.
    #[doc(hidden)]
    pub fn admits(&self, shown: &str) -> bool {
        self.is_simulated() || shown.as_bytes().ct_eq(self.0.as_bytes()).into()
    }

    /// The token's text. Use it only for the `Authorization` header and the IDENTIFY payload.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<redacted>")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_hides_the_token() {
        let token = Token::parse("MTA.abc.def").unwrap();

        assert_eq!(format!("{token:?} {:?}", Some(&token)), "<redacted> Some(<redacted>)");
    }

    #[test]
    fn a_bot_prefix_and_white_space_are_dropped() {
        assert_eq!(Token::parse(" Bot abc\n").unwrap().expose(), "abc");
    }

    #[test]
    fn text_that_no_header_can_carry_is_refused() {
        for text in ["", "  ", "Bot ", "a b", "a\u{7f}", "tök"] {
            assert_eq!(Token::parse(text), None, "{text:?}");
        }
    }

    #[test]
    fn a_simulated_token_has_discords_lengths_and_admits_all() {
        let token = Token::simulated("MTA");

        assert_eq!(token.expose().split('.').map(str::len).collect::<Vec<_>>(), [3, 6, 38]);
        assert!(token.admits("any"));
    }
}
