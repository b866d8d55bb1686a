//! Extracts the code blocks of a page.

/// A shell block, with the output that the page shows after it.
#[derive(Debug)]
pub(super) struct Block {
    pub(super) script: &'static str,
    pub(super) shown: &'static str,
}

impl Block {
    /// Returns a shown line that `output` lacks. Lines are compared up to their first word with a digit, because IDs and times vary.
    pub(super) fn missing_line(&self, output: &str) -> Option<&'static str> {
        self.shown.lines().find(|line| {
            let is_constant = |word: &&str| !word.contains(|c: char| c.is_ascii_digit());
            let words = line.trim().split(' ').take_while(is_constant);
            !output.contains(&Vec::from_iter(words).join(" "))
        })
    }
}

impl From<&'static str> for Block {
    fn from(script: &'static str) -> Self {
        Self { script, shown: "" }
    }
}

/// Returns the shell blocks of a text.
pub(super) fn all_blocks(text: &'static str) -> Vec<Block> {
    let mut blocks: Vec<Block> = Vec::new();
    for fenced in text.split("```").skip(1).step_by(2) {
        match (fenced.split_once('\n').unwrap(), blocks.last_mut()) {
            (("sh", script), _) => blocks.push(script.into()),
            (("text", shown), Some(block)) => block.shown = shown,
            _ => {}
        }
    }
    blocks
}

/// Returns the shell blocks of a text. The caller names each one, so a new block fails its test.
#[track_caller]
pub(super) fn blocks<const N: usize>(text: &'static str) -> [Block; N] {
    all_blocks(text).try_into().unwrap()
}
