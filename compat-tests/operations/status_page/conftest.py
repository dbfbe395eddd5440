"""The browser that the tests of the status page share."""

from browser import Browser
from playwright.sync_api import sync_playwright
from pytest import fixture


@fixture
def page():
    with sync_playwright() as playwright:
        browser = Browser(playwright)
        browser.watch_console()
        yield browser
