//! As much HTTP/1.1 as probes and Prometheus need: GET and HEAD, one request for each connection.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::buf::Chain;
use bytes::{Buf as _, Bytes};
use pinion_security::Secret;

/// A browser loads nothing from elsewhere, runs no inline script, and makes no markup of a string.
const POLICY: &str = "default-src 'self'; base-uri 'none'; form-action 'none'; \
                      frame-ancestors 'none'; require-trusted-types-for 'script'";
/// Bytes of a request's head.
const HEAD_BYTES_MAX: usize = 8 << 10;
/// Headers of a request.
const HEADERS_MAX: usize = 64;

/// The code and the reason of a status line.
pub(super) type Status = &'static str;

pub(super) const OK: Status = "200 OK";
pub(super) const BAD_REQUEST: Status = "400 Bad Request";
pub(super) const UNAUTHORIZED: Status = "401 Unauthorized";
pub(super) const FORBIDDEN: Status = "403 Forbidden";
pub(super) const NOT_FOUND: Status = "404 Not Found";
const NOT_ALLOWED: Status = "405 Method Not Allowed";
pub(super) const UNAVAILABLE: Status = "503 Service Unavailable";

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Request {
    /// The path with its query.
    pub(super) target: String,
    pub(super) is_head: bool,
    pub(super) accepts_gzip: bool,
    pub(super) token: Option<Secret>,
}

/// Returns the request once its head is complete, or the status that refuses it.
pub(super) fn parse(bytes: &[u8]) -> Result<Option<Request>, Status> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut head = httparse::Request::new(&mut headers);
    if head.parse(bytes).map_err(|_| BAD_REQUEST)?.is_partial() {
        return if bytes.len() < HEAD_BYTES_MAX { Ok(None) } else { Err(BAD_REQUEST) };
    }
    let is_head = match head.method {
        Some("GET") => false,
        Some("HEAD") => true,
        _ => return Err(NOT_ALLOWED),
    };
    let target = head.path.unwrap_or_default();
    // A proxy may send the whole URL (RFC 9112, section 3.2.2).
    let of_url = target.strip_prefix("http://").and_then(|rest| rest.get(rest.find('/')?..));
    let accepts_gzip = head.headers.iter().any(|header| {
        header.name.eq_ignore_ascii_case("accept-encoding") && names_gzip(header.value)
    });
    let login = head.headers.iter().find(|it| it.name.eq_ignore_ascii_case("authorization"));
    let token = login.and_then(|header| token_of(header.value));
    Ok(Some(Request { target: of_url.unwrap_or(target).to_owned(), is_head, accepts_gzip, token }))
}

/// The token in a value of `Authorization`: a bearer's, or the password of any name.
fn token_of(value: &[u8]) -> Option<Secret> {
    let (scheme, rest) = str::from_utf8(value).ok()?.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return scheme.eq_ignore_ascii_case("bearer").then(|| Secret::new(rest));
    }
    let pair = String::from_utf8(BASE64_STANDARD.decode(rest.trim()).ok()?).ok()?;
    Some(Secret::new(pair.split_once(':')?.1))
}

/// Whether a value of `Accept-Encoding` names gzip with a weight above zero.
fn names_gzip(codings: &[u8]) -> bool {
    String::from_utf8_lossy(codings).split(',').any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
        name.trim() == "gzip" && weight.contains(|digit| ('1'..='9').contains(&digit))
    })
}

#[derive(Clone)]
pub(super) struct Response {
    pub(super) status: Status,
    pub(super) content_type: &'static str,
    pub(super) is_gzip: bool,
    pub(super) body: Bytes,
}

impl Response {
    pub(super) fn text(status: Status, text: String) -> Self {
        let content_type = "text/plain; version=0.0.4; charset=utf-8";
        Self { status, content_type, is_gzip: false, body: text.into() }
    }

    pub(super) fn refusal(status: Status) -> Self {
        Self::text(status, format!("{status}\n"))
    }

    /// The response to HEAD has the same headers as that to GET, and no body.
    pub(super) fn encode(&self, has_body: bool) -> Chain<Bytes, Bytes> {
        let (status, content_type, length) = (self.status, self.content_type, self.body.len());
        let allow = match status {
            NOT_ALLOWED => "Allow: GET, HEAD\r\n",
            UNAUTHORIZED => "WWW-Authenticate: Basic realm=\"Pinion\"\r\n",
            _ => "",
        };
        let encoding = if self.is_gzip { "Content-Encoding: gzip\r\n" } else { "" };
        let head = format!(
            "HTTP/1.1 {status}\r\nContent-Type: {content_type}\r\n\
             Content-Length: {length}\r\nCache-Control: no-store\r\n{allow}{encoding}\
             Content-Security-Policy: {POLICY}\r\nX-Content-Type-Options: nosniff\r\n\
             Connection: close\r\n\r\n"
        );
        Bytes::from(head).chain(if has_body { self.body.clone() } else { Bytes::new() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REQUEST: &[u8] = b"GET http://a:1/metrics?x=1 HTTP/1.1\r\nHost: a\r\n\r\n";

    #[test]
    fn a_request_is_read_in_pieces() {
        for length in 1..REQUEST.len() {
            assert_eq!(parse(&REQUEST[..length]), Ok(None), "{length}");
        }
        let whole = Request {
            target: "/metrics?x=1".to_owned(),
            is_head: false,
            accepts_gzip: false,
            token: None,
        };
        assert_eq!(parse(REQUEST), Ok(Some(whole)));
    }

    #[test]
    fn gzip_is_sent_only_to_those_who_accept_it() {
        assert!(names_gzip(b"gzip") && names_gzip(b"br, gzip;q=0.5"));
        assert!(!names_gzip(b"identity") && !names_gzip(b"gzip; q=0.0, br"));
    }

    #[test]
    fn other_methods_other_protocols_and_endless_heads_are_refused() {
        assert_eq!(parse(b"POST / HTTP/1.1\r\n\r\n"), Err(NOT_ALLOWED));
        assert_eq!(parse(b"\x16\x03\x01 hello\r\n\r\n"), Err(BAD_REQUEST));
        let endless = format!("GET /{}", "a".repeat(HEAD_BYTES_MAX));
        assert_eq!(parse(endless.as_bytes()), Err(BAD_REQUEST));
    }

    #[test]
    fn a_request_with_any_byte_changed_is_refused_or_read_as_it_was_sent() {
        for index in 0..REQUEST.len() {
            for byte in 0..=u8::MAX {
                let mut changed = REQUEST.to_vec();
                changed[index] = byte;
                if let Ok(Some(Request { target, .. })) = parse(&changed) {
                    let sent = String::from_utf8_lossy(&changed);
                    assert!(sent.starts_with("GET ") && sent.contains(&format!("{target} HTTP")));
                }
            }
        }
    }
}
