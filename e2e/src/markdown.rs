//! Reads the commands of documentation pages that tests execute.

/// The fenced code blocks of a page, as language and content.
pub fn blocks(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let fenced = text.split("\n```").skip(1).step_by(2);
    fenced.filter_map(|block| block.split_once('\n'))
}
