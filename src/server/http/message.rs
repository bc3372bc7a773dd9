//! HTTP requests and responses, as routes see them.

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};

use crate::server::net::Address;

/// A request. No route takes a body, so that has been read and discarded.
pub(super) struct Request {
    pub head: Parts,
    pub peer: Address,
    pub is_tls: bool,
}

impl Request {
    pub(super) fn path(&self) -> &str {
        self.head.uri.path()
    }

    /// Whether the method is GET or HEAD.
    pub(super) fn is_read(&self) -> bool {
        self.head.method == Method::GET || self.head.method == Method::HEAD
    }
}

pub(super) type Response = hyper::Response<Full<Bytes>>;

pub(super) fn response(
    status: StatusCode,
    content_type: &'static str,
    body: impl Into<Bytes>,
) -> Response {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// A response with one line of plain text.
pub(super) fn text(status: StatusCode, line: &str) -> Response {
    response(status, "text/plain; charset=utf-8", format!("{line}\n"))
}

/// The response to a method other than GET and HEAD.
pub(super) fn read_only() -> Response {
    let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "this path takes GET and HEAD only");
    response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET, HEAD"));
    response
}

/// Adds the headers that restrict a browser, unless the route has set them.
pub(super) fn with_default_headers(mut response: Response) -> Response {
    let defaults = [
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CONTENT_SECURITY_POLICY, "default-src 'none'; frame-ancestors 'none'"),
    ];
    for (name, value) in defaults {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}
