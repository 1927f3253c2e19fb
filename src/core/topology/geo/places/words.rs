//! Splits the names of places into comparable words.

use std::ops::Range;

use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;

/// Splits `text` into [folded](fold_text) words of letters and digits.
pub fn split_into_words(text: &str) -> Vec<String> {
    let folded = fold_text(text);
    let words = folded.split(|letter: char| !letter.is_alphanumeric());
    words.filter(|word| !word.is_empty()).map(String::from).collect()
}

/// Converts to lowercase, removes accents and apostrophes, and converts full-width characters to ASCII. Letters of other
/// scripts are retained.
pub fn fold_text(text: &str) -> String {
    let mut folded = String::new();
    for letter in text.nfkd().flat_map(char::to_lowercase).filter(|letter| !is_combining_mark(*letter)) {
        // Unicode has no decomposition for these letters.
        match letter {
            'đ' | 'ð' => folded.push('d'),
            'ħ' => folded.push('h'),
            'ı' => folded.push('i'),
            'ł' => folded.push('l'),
            'ø' => folded.push('o'),
            'æ' => folded.push_str("ae"),
            'œ' => folded.push_str("oe"),
            'ß' => folded.push_str("ss"),
            'þ' => folded.push_str("th"),
            '\'' | '’' | '‘' | 'ʻ' | 'ʼ' => {}
            other => folded.push(other),
        }
    }
    folded
}

/// Splits `words` further, wherever digits, ASCII letters and other letters meet: `fra1b` becomes `fra`, `1`
/// and `b`. Also removes the Chinese suffix for "city".
pub(super) fn split_at_digits(words: &[String]) -> Vec<String> {
    let class = |letter: &char| (letter.is_ascii_digit(), letter.is_ascii());
    let mut parts = Vec::new();
    for word in words {
        let letters: Vec<char> = word.chars().collect();
        for part in letters.chunk_by(|a, b| class(a) == class(b)) {
            parts.push(part.strip_suffix(&['市']).unwrap_or(part).iter().collect::<String>());
        }
    }
    parts.retain(|part| !part.is_empty());
    parts
}

/// Returns `name` as one word, so that it can be compared regardless of case, accents, spaces and hyphens.
pub(super) fn to_single_word(name: &str) -> String {
    split_at_digits(&split_into_words(name)).concat()
}

/// Iterates over all ranges of consecutive words among `count` words, longest first.
pub(super) fn spans_longest_first(count: usize) -> impl Iterator<Item = Range<usize>> {
    (1..=count).rev().flat_map(move |len| (0..=count - len).map(move |start| start..start + len))
}
