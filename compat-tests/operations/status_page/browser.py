"""One tab of the machine's Chromium, driven by Playwright."""

import contextlib
import shutil
from pathlib import Path
from typing import Any, Literal

from harness import expect, until
from playwright.sync_api import ConsoleMessage, Error, Playwright

WAIT_SECONDS = 60
FLAGS = ["--disable-gpu", "--disable-quic", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]


class Browser:
    """Any uncaught exception of the page, and any dialog, is a failure."""

    def __init__(self, playwright: Playwright) -> None:
        self.tab = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=FLAGS).new_page()
        self.tab.set_default_timeout(1000 * WAIT_SECONDS)
        self.open, self.evaluate = self.tab.goto, self.tab.evaluate
        self.events: list[object] = []
        self.tab.on("pageerror", lambda error: self.events.append(error))
        self.tab.on("dialog", lambda dialog: self.events.append((dialog.message, dialog.dismiss())))

    def watch_console(self) -> None:
        """Makes errors in the console failures, such as those of the CSP. The page handles refused requests."""

        def look(message: ConsoleMessage) -> None:
            if message.type == "error" and "the server responded with a status" not in message.text:
                self.events.append(message.text)

        self.tab.on("console", look)

    def answer_prompts(self, *logins: tuple[str, str] | None) -> list[str]:
        """Answers the prompts for a password in turn; None cancels one. The list gains the URL of each."""
        session, answers = self.tab.context.new_cdp_session(self.tab), iter(logins)
        prompts: list[str] = []

        def answer(event: dict[str, Any]) -> None:
            prompts.append(event["request"]["url"])
            response = {"response": "CancelAuth"}
            if login := next(answers, None):
                response = {"response": "ProvideCredentials", "username": login[0], "password": login[1]}
            session.send("Fetch.continueWithAuth", {"requestId": event["requestId"], "authChallengeResponse": response})

        def let_pass(event: dict[str, Any]) -> None:
            # A request is gone once its page has been left.
            with contextlib.suppress(Error):
                session.send("Fetch.continueRequest", {"requestId": event["requestId"]})

        session.on("Fetch.authRequired", answer)
        session.on("Fetch.requestPaused", let_pass)
        session.send("Fetch.enable", {"handleAuthRequests": True})
        return prompts

    def expect(self, *present: str, absent: tuple[str, ...] = ()) -> None:
        """Waits until the visible text has all of `present` and none of `absent`. Cells are separated by tabs."""

        def is_shown() -> bool:
            text = self.tab.inner_text("body")
            wrong = [part for part in present if part not in text] + [part for part in absent if part in text]
            assert not wrong, f"missing or unwanted: {wrong} in {text[:3000]!r}"
            return True

        until("the page has the text", is_shown, WAIT_SECONDS, ignore=(AssertionError,))
        expect("exceptions and dialogs", self.events, [])

    def click(self, text: str) -> None:
        """Follows the first link whose text starts with `text`."""
        self.evaluate("text => [...document.links].find(link => link.innerText.startsWith(text)).click()", text)

    def follow(self, text: str, within: str = "body") -> None:
        """Waits for a link that contains `text`, and clicks it with the mouse."""
        self.tab.locator(f"{within} a", has_text=text).first.click()

    def press(self, label: str) -> None:
        self.tab.get_by_role("button", name=label).first.click()

    def find(self, **fields: str) -> None:
        """Fills in the form for records, and sends it."""
        for name, text in fields.items():
            self.tab.fill(f"#finder [name={name}]", text)
        self.tab.keyboard.press("Enter")

    def search(self, text: str) -> None:
        self.tab.fill("#search", text)

    def picture(self, path: Path | None, width: int = 1200, scheme: Literal["light", "dark"] = "light") -> None:
        """Checks that the page fits a window of this width. With a path, it takes a screenshot."""
        self.tab.set_viewport_size({"width": width, "height": 1100})
        self.tab.emulate_media(color_scheme=scheme)
        if path:
            self.tab.screenshot(path=path)
        expect("the width of the page", max(width, self.evaluate("document.documentElement.scrollWidth")), width)
        expect("exceptions and dialogs", self.events, [])
