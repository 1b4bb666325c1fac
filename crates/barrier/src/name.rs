//! Names above the barrier: what a record is called, as segments, in plaintext.

use std::borrow::Cow;

use crypto::Zeroizing;

/// A record's name: segments joined by `/`, none of them empty. The empty name is the root. Confidential: no `Debug`.
#[derive(Clone, PartialEq, Eq)]
pub struct Name(Zeroizing<String>);

impl std::hash::Hash for Name {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.as_str().hash(state);
    }
}

/// For maps by name. Two names are equal, and have the same hash, exactly if their texts do.
impl std::borrow::Borrow<str> for Name {
    fn borrow(&self) -> &str {
        self.as_str()
    }
}

impl Name {
    /// The root, which is the parent of all.
    pub fn root() -> Name {
        Name(Zeroizing::new(String::new()))
    }

    /// A name from text whose segments are joined by `/`. Empty segments, and so slashes at either end, are dropped.
    pub fn new(text: &str) -> Name {
        Name::root().join(text)
    }

    /// A name from texts, each of one segment or several. One allocation of the final size.
    pub fn of<const N: usize>(texts: [&str; N]) -> Name {
        let mut name = Zeroizing::new(String::with_capacity(texts.iter().map(|text| text.len() + 1).sum()));
        texts.iter().for_each(|text| append(&mut name, text));
        Name(name)
    }

    /// This name, continued by the segments of `text`. One allocation of the final size.
    #[must_use]
    pub fn join(&self, text: &str) -> Name {
        let mut joined = Zeroizing::new(String::with_capacity(self.0.len() + 1 + text.len()));
        joined.push_str(&self.0);
        append(&mut joined, text);
        Name(joined)
    }

    /// The same name, seen from further out: it continues `root`. Copied only if `root` has segments.
    pub(crate) fn below(&self, root: &Name) -> Cow<'_, Name> {
        if root.0.is_empty() {
            Cow::Borrowed(self)
        } else if self.0.is_empty() {
            Cow::Owned(root.clone())
        } else {
            Cow::Owned(Name(Zeroizing::new([root.as_str(), "/", self.as_str()].concat())))
        }
    }

    /// All segments but the last, and the last; `None` for the root.
    pub(crate) fn split_last(&self) -> Option<(&str, &str)> {
        (!self.0.is_empty()).then(|| self.0.rsplit_once('/').unwrap_or(("", &self.0)))
    }

    /// The segments, outermost first.
    pub fn segments(&self) -> impl Iterator<Item = &str> {
        self.0.split('/').filter(|segment| !segment.is_empty())
    }

    /// The whole name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Bytes as a segment of a name: two lower-case hex digits each. `hex::encode` does the same character by character, which takes much longer.
pub fn hex_segment(bytes: &[u8]) -> String {
    let mut digits = vec![0; 2 * bytes.len()];
    hex::encode_to_slice(bytes, &mut digits).expect("two digits for each byte");
    String::from_utf8(digits).expect("digits are ASCII")
}

/// Adds the segments of `text`. The caller has made room.
fn append(name: &mut String, text: &str) {
    let mut add = |segments: &str| {
        if !name.is_empty() {
            name.push('/');
        }
        name.push_str(segments);
    };
    if is_canonical(text) {
        return add(text);
    }
    text.split('/').filter(|segment| !segment.is_empty()).for_each(add);
}

/// Whether no segment of `text` is empty: nearly always, and then all of it can be copied at once.
fn is_canonical(text: &str) -> bool {
    !text.is_empty() && !text.starts_with('/') && !text.ends_with('/') && !text.contains("//")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slashes_separate_and_never_make_empty_segments() {
        for (text, want) in [("", ""), ("/", ""), ("a", "a"), ("/a//b/", "a/b"), ("a/b", "a/b")] {
            assert_eq!(Name::new(text).as_str(), want, "{text}");
        }
        assert_eq!(Name::new("a").join("b/c").as_str(), "a/b/c");
        assert_eq!(Name::root().join("b").segments().collect::<Vec<_>>(), ["b"]);
        assert_eq!(Name::of(["a", "", "b/c/", "/d", "e//f"]).as_str(), "a/b/c/d/e/f");
        for (name, want) in [("", None), ("a", Some(("", "a"))), ("a/b/c", Some(("a/b", "c")))] {
            assert_eq!(Name::new(name).split_last(), want);
        }
    }

    #[test]
    fn a_name_below_a_root_continues_it() {
        for (name, root, want) in [("", "", ""), ("a/b", "", "a/b"), ("", "x/y", "x/y"), ("a/b", "x/y", "x/y/a/b")] {
            assert_eq!(Name::new(name).below(&Name::new(root)).as_str(), want);
        }
    }

    #[test]
    fn digits_are_in_lower_case() {
        assert_eq!(hex_segment(&[0, 0x1a, 0xff]), "001aff");
    }
}
