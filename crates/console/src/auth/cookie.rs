//! Reads cookies (RFC 6265, section 5.4).

use http::HeaderMap;
use http::header::COOKIE;

/// Returns the random ID in the cookie `name`.
pub(super) fn id(headers: &HeaderMap, name: &str) -> Option<u128> {
    let lines = headers.get_all(COOKIE).iter();
    let mut cookies = lines
        .filter_map(|it| it.to_str().ok())
        .flat_map(|it| it.split(';'));
    cookies.find_map(|it| {
        it.trim()
            .strip_prefix(name)?
            .strip_prefix('=')?
            .parse()
            .ok()
    })
}
