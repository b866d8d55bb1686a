//! Check that permissions cover a requested key range.
//!
//! For a range that ends before its first key, and so contains no keys, the result of etcd depends on the shape of its red-black
//! tree of permissions. This module uses an equivalent 2-3-4 tree: a node with up to three ranges stands for a black node and its
//! red children, and `black_span` is the index of the black one.
use std::cmp::Ordering;

use bytes::Bytes;

use super::KeyRange;

/// Position among the keys. An empty key, which also stands for the end of all keys, sorts after all others.
type Bound = (bool, Bytes);

/// Start and end of a key range.
type Range = (Bound, Bound);

fn range(key_range: &KeyRange) -> Range {
    let place = |key: Bytes| (key.is_empty(), key);
    (
        place(key_range.first().clone()),
        place(key_range.end_exclusive().unwrap_or_default()),
    )
}

/// Returns true if the given ranges, in stored order, together cover the wanted range.
pub(super) fn covers(spans: &[KeyRange], wanted: &KeyRange) -> bool {
    if *wanted == KeyRange::single(wanted.first()) {
        return spans.iter().any(|span| span.contains(wanted.first()));
    }
    let mut tree = Node::default();
    for span in spans {
        if let Some((middle, right)) = tree.insert(range(span)) {
            tree = Node {
                spans: vec![middle],
                children: vec![tree, right],
                black_span: 0,
            };
        }
    }
    let (start, end) = range(wanted);
    let mut found = Vec::new();
    tree.find_overlaps(0..tree.spans.len(), &range(wanted), &mut found);
    let Some((first, mut reached)) = found.first().cloned() else {
        return false;
    };
    let is_whole = found.into_iter().all(|(next, beyond)| {
        let touches = next <= reached;
        reached = reached.clone().max(beyond);
        touches
    });
    is_whole && first <= start && reached >= end
}

/// Node with up to three ranges, and the children before, between and after them.
#[derive(Default)]
struct Node {
    spans: Vec<Range>,
    children: Vec<Node>,
    /// Index of the range that a search compares first.
    black_span: usize,
}

impl Node {
    /// Inserts a range after equal ones. If the node becomes too large, it returns one of its ranges and a new node with
    /// everything to the right of it.
    fn insert(&mut self, new: Range) -> Option<(Range, Node)> {
        let at = self.spans.iter().filter(|span| **span <= new).count();
        let new = match self.children.get_mut(at) {
            Some(child) => {
                let (middle, right) = child.insert(new)?;
                self.children.insert(at + 1, right);
                middle
            }
            None => new,
        };
        self.spans.insert(at, new);
        // Of two ranges, the older one is the black one.
        self.black_span = match self.spans.len() {
            1 => 0,
            2 => 1 - at,
            3 => 1,
            _ => return Some(self.split(at)),
        };
        None
    }

    /// Splits a node that has grown to four ranges by an insertion at index `new`. Returns the range that was in the
    /// middle before, and a new node with everything to its right.
    fn split(&mut self, new: usize) -> (Range, Node) {
        let middle = if new < 2 { 2 } else { 1 };
        let mut right = Node {
            spans: self.spans.split_off(middle + 1),
            children: self.children.split_off(self.children.len().min(middle + 1)),
            black_span: 0,
        };
        let middle = self.spans.remove(middle);
        if new < 2 {
            self.black_span = 1 - new;
        } else {
            self.black_span = 0;
            right.black_span = 3 - new;
        }
        (middle, right)
    }

    /// Collects the ranges that overlap the wanted one, in the given part of this node and below it. The order of comparisons is
    /// that of etcd.
    fn find_overlaps(&self, part: std::ops::Range<usize>, wanted: &Range, found: &mut Vec<Range>) {
        if part.is_empty() {
            if let Some(child) = self.children.get(part.start) {
                child.find_overlaps(0..child.spans.len(), wanted, found);
            }
            return;
        }
        let top = if part.len() == 1 {
            part.start
        } else {
            self.black_span
        };
        let span = &self.spans[top];
        let side = compare_ranges(wanted, span);
        if side.is_gt() {
            let all = (span.0.clone(), self.max_end(part.clone()));
            if compare_ranges(&all, wanted).is_ne() {
                return;
            }
        }
        self.find_overlaps(part.start..top, wanted, found);
        if side.is_eq() {
            found.push(span.clone());
        }
        if side.is_ge() {
            self.find_overlaps(top + 1..part.end, wanted, found);
        }
    }

    /// Returns the highest end of the ranges in the given part of this node and below it.
    fn max_end(&self, part: std::ops::Range<usize>) -> Bound {
        let own = self.spans[part.clone()].iter().map(|span| span.1.clone());
        let below = self.children.iter().take(part.end + 1).skip(part.start);
        let below = below.map(|child| child.max_end(0..child.spans.len()));
        own.chain(below).max().unwrap_or_default()
    }
}

/// Compares two ranges like etcd does. Returns `Equal` if they overlap.
fn compare_ranges(range: &Range, other: &Range) -> Ordering {
    if range.0 < other.0 && range.1 <= other.0 {
        Ordering::Less
    } else if range.0 >= other.1 {
        Ordering::Greater
    } else {
        Ordering::Equal
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Recorded results of `pkg/adt` in etcd 3.7.1. Each line has the stored ranges in their order, then the requested ranges
    /// with their results. A range has two positions: a lower-case letter is that key, an upper-case letter is the next possible
    /// key after it, `*` is a zero byte and `.` is an empty key.
    const RECORDED: &[&str] = &[
        "Ah iI g. | Gg- ia- ED+ bb+ cc+ fi- fh+ Gi-",
        "HJ G* np qr | RE- ke- pa- hf+ id+ lk+ de- dj- n.+",
        "in iM a* | PH- na- NN+ hF+ ib+ I*+ gi+ dj+",
        "B. dD Ae e* ae | Ec- Ed- ca- BB+ cc+ be+ cd+ c.+",
        "aG e. Ah bi l* jn l. Gj f. d* Fg | Ke- gb- IG+ Jf+ bb+ b.+ iJ+ hi+",
        "kq jl ch rS h. jr s. k. d. | Oh- ed- lG- Ki+ QM+ jf+ eK- *q- o.+",
        "b. bc b* bc *a Ab Ab ab *c | Ca- ca- cb- aa+ ba+ cc+ ab+ *.+ cC+",
        "an b. jK cj dg ek | Cb- Ka- la- eD+ ge+ lF+ ab+ ce+ jl+",
        "*q hl l. gp bj n. | mg- of- je+ ki+ mo+ i*- n.+",
        "Di *. kl ij i* mo F. bH bP k. g* c. o. dI eH af g* j. ai cm | ic- md- nd- Ol+ fd+ gb+ dL+ eG+ c.+",
        "k. cN ce jl *o fI iq e. fQ b. cr En m. | ne- of- qa- KJ+ Og+ lh+ bk+ a.+ *o+",
        "eM eF aI lM jp K. ft hl at ag p. cd | Kb- ga- jd- Gf+ Lf+ pp+ w.- O*- *.-",
        "c. C. bd dg ag eE fg bd c. CE bC e* | dB- dc- gb- Fd+ aa+ ba+ c.+ bf+ e.+",
    ];

    fn span(word: &str) -> KeyRange {
        let place = |at: usize| -> Bytes {
            match word.as_bytes()[at] {
                b'.' => Bytes::new(),
                b'*' => vec![0].into(),
                name @ b'A'..=b'Z' => vec![name.to_ascii_lowercase(), 0].into(),
                name => vec![name].into(),
            }
        };
        KeyRange::new(&place(0), &place(1))
    }

    #[test]
    fn range_coverage_matches_recorded_results_of_etcd() {
        for line in RECORDED {
            let (stored, asked) = line.split_once(" | ").unwrap();
            let stored: Vec<KeyRange> = stored.split(' ').map(span).collect();
            for word in asked.split(' ') {
                let covered = covers(&stored, &span(word));
                assert_eq!(covered, word.ends_with('+'), "{word} of {line}");
            }
        }
    }
}
