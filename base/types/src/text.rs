//! The characters that may stand in names, messages and terminals without an escape.

use unicode_properties::{GeneralCategoryGroup, UnicodeGeneralCategory as _};

/// Whether a character is a letter, a mark, a number, punctuation, a symbol or the plain space.
///
/// `escape_debug` is no substitute: it escapes the combining marks that many scripts need.
pub fn is_printable(character: char) -> bool {
    use GeneralCategoryGroup::{Other, Separator};
    match character.is_ascii() {
        true => !character.is_ascii_control(),
        false => !matches!(character.general_category_group(), Other | Separator),
    }
}

#[cfg(test)]
mod tests {
    use super::is_printable;

    #[test]
    fn the_marks_of_all_scripts_are_printable_but_invisible_characters_are_not() {
        let visible = "a ~e\u{301}हिन्दीน้ำ東🦀❤\u{fe0f}";
        assert!(visible.chars().all(is_printable));
        let invisible = "\0\x7f\u{85}\u{a0}\u{ad}\u{200b}\u{2028}\u{202e}\u{e000}\u{10ffff}";
        assert!(!invisible.chars().any(is_printable));
    }
}
