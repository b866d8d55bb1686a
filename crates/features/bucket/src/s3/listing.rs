//! The listing of a prefix, page by page. It ends only where the server says that nothing follows.
use http::{Method, Response};

use super::client::{Client, Request};
use super::response::{Document, Page};
use crate::failure::Failure;

/// Largest number of pages. A server's tokens may lead in a circle.
const PAGES_MAX: u32 = 100_000;

pub(super) struct Listing<'a> {
    client: &'a Client,
    prefix: &'a str,
    /// Only later names are wanted. It is below the prefix.
    after: String,
    /// True if the server is to report a directory as one name.
    groups: bool,
    next: Next,
    pages: u32,
}

/// The way to the next page.
enum Next {
    Start,
    Token(String),
    /// By the last name. Servers with only the first version of `ListObjects` give no token, and know it as `marker`.
    Marker,
    End,
}

impl<'a> Listing<'a> {
    /// Begins a listing of the names below `prefix` that sort after `after`. With `groups`, each subdirectory is
    /// reported as one name.
    pub(super) fn new(client: &'a Client, prefix: &'a str, after: &str, groups: bool) -> Self {
        Self {
            client,
            prefix,
            after: after.to_owned(),
            groups,
            next: Next::Start,
            pages: 0,
        }
    }

    /// Returns the next names below the prefix with their sizes, or `None` at the end.
    pub(super) async fn next_page(&mut self) -> Result<Option<Vec<(String, u64)>>, Failure> {
        let Some(request) = self.request() else {
            return Ok(None);
        };
        let understand = |response: &Response<_>| match Document::of(response)? {
            Document::ListBucketResult(page) => Some(page),
            _ => None,
        };
        let page = self.client.call(&request, understand).await?;
        let names = self.wanted_names(&page)?;
        self.advance(&page, &names)?;
        Ok(Some(names))
    }

    /// Returns the request for the next page, or `None` after the last one.
    fn request(&self) -> Option<Request> {
        let after = match self.after.as_str() {
            "" => String::new(),
            after => format!("{}{after}", self.prefix),
        };
        let (token, marker) = match &self.next {
            Next::Start => ("", ""),
            Next::Token(token) => (token.as_str(), ""),
            Next::Marker => ("", after.as_str()),
            Next::End => return None,
        };
        let parameters = [
            ("continuation-token", token),
            ("delimiter", if self.groups { "/" } else { "" }),
            ("list-type", "2"),
            ("marker", marker),
            ("prefix", self.prefix),
            ("start-after", &after),
        ];
        let mut request = Request::new(Method::GET, "");
        for (name, value) in parameters {
            if !value.is_empty() {
                request = request.query(name, value);
            }
        }
        Some(request)
    }

    /// Returns the objects and directories of a page that sort after `self.after`, without the prefix, and with their sizes.
    /// The names are filtered here too, because some servers ignore `start-after`.
    fn wanted_names(&self, page: &Page) -> Result<Vec<(String, u64)>, Failure> {
        let objects = page
            .contents
            .iter()
            .map(|object| (&object.key, object.size));
        let dirs = page.common_prefixes.iter().map(|dir| (&dir.prefix, 0));
        let foreign =
            || Failure::Final("the server listed an object outside this prefix".to_owned());
        let mut names = Vec::new();
        for (key, size) in objects.chain(dirs) {
            let name = key.strip_prefix(self.prefix).ok_or_else(foreign)?;
            if name > self.after.as_str() {
                names.push((name.to_owned(), size));
            }
        }
        Ok(names)
    }

    /// Decides how the page after `page` is requested: by its token, or else by the last of its wanted `names`. Fails if the listing
    /// is truncated and neither way works.
    fn advance(&mut self, page: &Page, names: &[(String, u64)]) -> Result<(), Failure> {
        // A first page may have no wanted name, because a server without tokens also ignores `start-after`.
        let has_progress = !names.is_empty() || (self.pages == 0 && !self.after.is_empty());
        self.pages += 1;
        let may_continue = self.pages < PAGES_MAX;

        let token = &page.next_continuation_token;
        // A server that returns the token that it was sent would be asked for the same page forever.
        let is_token_old = matches!(&self.next, Next::Token(sent) if sent == token);
        if may_continue && !token.is_empty() && !is_token_old {
            self.next = Next::Token(token.clone());
            return Ok(());
        }
        if !page.is_truncated {
            self.next = Next::End;
            return Ok(());
        }

        // The last name tells where to go on only if the server lists in order.
        let is_sorted = page.contents.is_sorted_by_key(|object| &object.key)
            && page.common_prefixes.is_sorted_by_key(|dir| &dir.prefix);
        let can_use_marker = may_continue && token.is_empty() && is_sorted && has_progress;
        if !can_use_marker {
            let text = "the server truncated the listing and did not continue it";
            return Err(Failure::Final(text.to_owned()));
        }
        if let Some((last, _)) = names.iter().max() {
            self.after.clone_from(last);
        }
        self.next = Next::Marker;
        Ok(())
    }
}
