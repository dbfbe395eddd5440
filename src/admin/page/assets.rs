//! The page as one document, and the Content-Security-Policy that lets only its own script run.

use std::sync::LazyLock;

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// The files share one scope. Each uses only those before it.
const SCRIPT: &str = concat!(
    "'use strict';\n",
    include_str!("script/elements.js"),
    include_str!("script/requests.js"),
    include_str!("script/reads.js"),
    include_str!("script/standby.js"),
    include_str!("script/nodes.js"),
    include_str!("script/values.js"),
    include_str!("script/entries.js"),
    include_str!("script/record.js"),
    include_str!("script/search.js"),
    include_str!("script/lag.js"),
    include_str!("script/activity.js"),
    include_str!("script/lists.js"),
    include_str!("script/main.js"),
);

/// Returns the HTML document.
pub(crate) fn page() -> &'static str {
    static PAGE: LazyLock<String> =
        LazyLock::new(|| format!("{}<script>{SCRIPT}</script>\n", include_str!("../page.html")));
    &PAGE
}

/// Returns the policy: the page runs no other script, connects only to this node, and cannot be framed.
pub(crate) fn policy() -> &'static str {
    static POLICY: LazyLock<String> = LazyLock::new(|| {
        // A browser normalises line ends before it hashes a script, and a checkout may have changed them.
        let hash = STANDARD.encode(digest(&SHA256, SCRIPT.replace("\r\n", "\n").as_bytes()));
        format!(
            "default-src 'none'; script-src 'sha256-{hash}'; style-src 'unsafe-inline'; connect-src 'self'; \
             base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
        )
    });
    &POLICY
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_policy_names_the_hash_of_the_script_that_a_browser_finds_in_the_page() {
        let (_, rest) = page().split_once("<script>").expect("a script");
        let (script, _) = rest.split_once("</script").expect("its end");
        let hash = STANDARD.encode(digest(&SHA256, script.as_bytes()));
        assert!(policy().contains(&format!("script-src 'sha256-{hash}';")), "{}", policy());
    }

    #[test]
    fn the_script_never_turns_text_into_markup() {
        for parser in ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "DOMParser"] {
            assert!(!SCRIPT.contains(parser), "{parser}");
        }
    }
}
