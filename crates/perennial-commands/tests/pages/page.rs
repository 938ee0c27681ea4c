//! What the test looks at in a page.

use std::path::{Path, PathBuf};

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};

/// Pages beside those of `docs`.
const BESIDE_DOCS: [&str; 9] = [
    "README.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "crates/README.md",
    "crates/RECIPES.md",
    "crates/perennial-bench/README.md",
    "deploy/README.md",
    "chaos/README.md",
    "chaos/stress/README.md",
];

/// A page of the manual.
#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) path: PathBuf,
    /// In order, each with its line.
    pub(crate) parts: Vec<(usize, Part)>,
}

/// Something in a page that has to be true.
#[derive(Debug)]
pub(crate) enum Part {
    /// A block of code in this language.
    Code { language: String, text: String },
    /// Where a link leads.
    Link(String),
    /// A heading, by the name that links to it have behind `#`.
    Heading(String),
}

impl Page {
    /// All of them, in order of path.
    pub(crate) fn all(root: &Path) -> Vec<Self> {
        let mut paths = BESIDE_DOCS.map(|path| root.join(path)).to_vec();
        below(&root.join("docs"), &mut paths);
        paths.sort();
        paths.into_iter().map(Self::read).collect()
    }

    pub(crate) fn read(path: PathBuf) -> Self {
        let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        Self::new(path, &text)
    }

    pub(crate) fn new(path: PathBuf, text: &str) -> Self {
        Self { path, parts: parts(text) }
    }

    pub(crate) fn has_heading(&self, wanted: &str) -> bool {
        self.parts.iter().any(|(_, part)| matches!(part, Part::Heading(name) if name == wanted))
    }
}

/// Adds the pages in a directory.
fn below(directory: &Path, pages: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(directory).expect("docs is a directory") {
        let path = entry.expect("a checkout can be read").path();
        if path.is_dir() {
            below(&path, pages);
        } else if path.extension().is_some_and(|extension| extension == "md") {
            pages.push(path);
        }
    }
}

fn parts(text: &str) -> Vec<(usize, Part)> {
    let (mut parts, mut anchors) = (Vec::new(), Vec::new());
    // Of the block or heading that is open.
    let (mut language, mut written) = (String::new(), String::new());
    let line_ends: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
    for (event, range) in Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter() {
        let line = line_ends.partition_point(|&end| end < range.start) + 1;
        match event {
            Event::Start(Tag::Heading { .. }) => written.clear(),
            Event::Start(Tag::CodeBlock(kind)) => {
                written.clear();
                language = if let CodeBlockKind::Fenced(info) = kind { info.into_string() } else { String::new() };
            }
            Event::Text(text) | Event::Code(text) => written += &text,
            Event::End(TagEnd::Heading(_)) => parts.push((line, Part::Heading(anchor(&written, &mut anchors)))),
            Event::End(TagEnd::CodeBlock) => {
                parts.push((line, Part::Code { language: language.clone(), text: written.clone() }));
            }
            Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                parts.push((line, Part::Link(dest_url.into_string())));
            }
            _ => {}
        }
    }
    parts
}

/// The name that GitHub gives a heading; `earlier` has those of the headings above, without numbers.
fn anchor(heading: &str, earlier: &mut Vec<String>) -> String {
    let kept = |c: &char| c.is_alphanumeric() || " -_".contains(*c);
    let name = heading.to_lowercase().chars().filter(kept).collect::<String>().replace(' ', "-");
    let same = earlier.iter().filter(|earlier| **earlier == name).count();
    earlier.push(name.clone());
    if same == 0 { name } else { format!("{name}-{same}") }
}
