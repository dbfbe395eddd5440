//! libpq's two forms of a connection string: a URL, and `keyword=value` pairs.
//!
//! A password with a special character easily spills into other parts. So no error repeats a value, and a name is
//! repeated only where it cannot be the rest of a password.

use percent_encoding::percent_decode_str;

use super::given::{Given, SECRETS, parameter};

const FORMS: &str = "expected postgresql://USER:PASSWORD@HOST:PORT/DATABASE?NAME=VALUE, or NAME=VALUE pairs";
const ESCAPES: &str =
    "in a URL, escape special characters: %40 for @, %2F for /, %3D for =, %25 for %, %20 for a blank";

/// Returns the parameters of a connection string. Of two with the same name, the later one counts.
pub(super) fn parse(text: &str) -> Result<Given, String> {
    let (trimmed, mut given) = (text.trim(), Given::default());
    if let Some(rest) = ["postgresql://", "postgres://"].iter().find_map(|scheme| trimmed.strip_prefix(scheme)) {
        url(rest, &mut given)?;
    } else if text.contains('=') || trimmed.is_empty() {
        pairs(text, &mut given)?;
    } else if text.contains([':', '@', '/']) {
        return Err(FORMS.to_owned());
    } else {
        given.set("dbname", trimmed);
    }
    Ok(given)
}

/// Sets a parameter. `may_be_secret` says whether its name could be a part of a password.
fn store(given: &mut Given, name: &str, value: &str, may_be_secret: bool) -> Result<(), String> {
    let is_word = !name.is_empty() && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"_-.".contains(&it));
    match parameter(name) {
        Some(name) => given.set(name, value),
        None if name == "requiressl" => given.set("sslmode", if value.starts_with('1') { "require" } else { "prefer" }),
        None if may_be_secret => {
            return Err("a parameter after a password is unknown; quote or escape the password".into());
        }
        None if is_word => return Err(format!("libpq has no parameter {name}")),
        None => return Err(FORMS.to_owned()),
    }
    Ok(())
}

/// C's `isspace`.
fn is_blank(character: char) -> bool {
    character.is_ascii_whitespace() || character == '\x0b'
}

fn pairs(mut rest: &str, given: &mut Given) -> Result<(), String> {
    let mut follows_secret = false;
    while !rest.trim_start_matches(is_blank).is_empty() {
        let (name, after) = rest.split_once('=').ok_or("a name lacks its =; put a value with blanks in 'quotes'")?;
        let (name, after) = (name.trim_matches(is_blank), after.trim_start_matches(is_blank));
        let is_quoted = after.starts_with('\'');
        let (mut characters, mut value) = (after[usize::from(is_quoted)..].chars(), String::new());
        loop {
            match characters.next() {
                None if is_quoted => return Err("a quote is not closed".to_owned()),
                Some('\\') => value.extend(characters.next()),
                Some('\'') if is_quoted => break,
                Some(character) if is_quoted || !is_blank(character) => value.push(character),
                _ => break,
            }
        }
        store(given, name, &value, follows_secret)?;
        (rest, follows_secret) = (characters.as_str(), SECRETS.contains(&name));
    }
    Ok(())
}

fn decode(part: &str) -> Result<String, String> {
    let part = part.trim_matches(' ');
    let is_escape =
        |after: &str| after.get(..2).is_some_and(|it| it.bytes().all(|it| it.is_ascii_hexdigit()) && it != "00");
    let is_plain = !part.contains(' ') && part.split('%').skip(1).all(is_escape);
    Ok(percent_decode_str(part).decode_utf8().ok().filter(|_| is_plain).ok_or(ESCAPES)?.into_owned())
}

/// Reads what follows a URL's scheme.
fn url(text: &str, given: &mut Given) -> Result<(), String> {
    let (login, rest) = text.split_once('@').filter(|(login, _)| !login.contains('/')).unwrap_or(("", text));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
    // libpq would take a part of the password for the host or the database, which errors show.
    if place.contains('@') || login.contains("?password=") || login.contains("&password=") {
        return Err(ESCAPES.to_owned());
    }
    let (servers, database) = place.split_once('/').unwrap_or((place, ""));
    let (hosts, ports): (Vec<_>, Vec<_>) = servers.split(',').map(host_and_port).collect::<Option<_>>().ok_or(FORMS)?;
    let (hosts, ports) = (hosts.join(","), ports.join(","));
    let parts = [("user", user), ("password", password), ("host", &hosts), ("port", &ports), ("dbname", database)];
    for (name, value) in parts.into_iter().filter(|(_, value)| !value.is_empty()) {
        given.set(name, &decode(value)?);
    }
    let (mut follows_secret, mut left) = (false, query);
    for pair in query.split_terminator('&') {
        let (name, value) = pair.split_once('=').filter(|(_, value)| !value.contains('=')).ok_or(ESCAPES)?;
        match (&*decode(name)?, &*decode(value)?) {
            ("ssl", "true") => given.set("sslmode", "require"),
            (name, value) => store(given, name, value, follows_secret || left.contains('@'))?,
        }
        (follows_secret, left) = (SECRETS.contains(&name), left.get(pair.len() + 1..).unwrap_or(""));
    }
    Ok(())
}

fn host_and_port(server: &str) -> Option<(&str, &str)> {
    let Some(bracketed) = server.strip_prefix('[') else { return server.split_once(':').or(Some((server, ""))) };
    let (address, rest) = bracketed.split_once(']').filter(|(address, _)| !address.is_empty())?;
    Some((address, if rest.is_empty() { rest } else { rest.strip_prefix(':')? }))
}
