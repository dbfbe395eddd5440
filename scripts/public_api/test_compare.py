"""Compares small crates that the installed rustdoc has described, so a change of its JSON fails here."""

import subprocess
import tempfile
import unittest
from pathlib import Path

from compare import compare
from pytest import mark

pytestmark = [mark.stage("checkers"), mark.gate]

RELEASED = """
pub mod state { pub mod command { pub enum Command { Produce { acks: i8 }, /*command*/ } } }
#[derive(Clone)] pub struct Options { pub limit: u32, /*options*/ }
#[non_exhaustive] pub struct Open { pub size: u64, /*open*/ }
pub struct Handle { inner: u8 }
impl Handle { pub const fn close(&self) {} }
pub enum Mode { Dev, /*mode*/ }
pub trait Disk { fn sync(&self); /*disk*/ }
mod private { pub struct Guard; impl Guard { pub fn release(self) {} } }
mod hidden { pub enum Error { /*error*/ }
  impl From<crate::Mode> for Error { fn from(_: crate::Mode) -> Self { loop {} } } }
impl From<Mode> for private::Guard { fn from(_: Mode) -> Self { Self } }
pub fn start(options: Options, mode: Mode) -> private::Guard { private::Guard }
"""
BREAKING = [
    ("/*options*/", "pub more: u8", "Options: literal"),
    ("/*options*/", "more: u8", "Options: literal"),
    ("#[derive(Clone)]", "#[derive(Clone)] #[non_exhaustive]", "Options: literal"),
    ("#[derive(Clone)]", "", "Clone"),
    ("limit: u32", "limit: u64", "Options.limit"),
    ("acks: i8", "acks: i8, more: u8", "Produce: literal"),
    ("/*mode*/", "Production", "Mode: all variants"),
    ("/*disk*/", "fn trim(&self);", "Disk: required items"),
    ("inner: u8", "inner: std::rc::Rc<u8>", "Send"),
    ("close(&self)", "close(&mut self)", "Handle::close"),
    ("const fn", "fn", "Handle::close: const"),
    ("mode: Mode", "mode: Open", "start"),
    ("pub fn start", "pub async fn start", "start"),
    ("pub fn start", "fn start", "start"),
    ("From<Mode> for private::Guard { fn from(_: Mode)", "From<u8> for private::Guard { fn from(_: u8)", "From"),
    ("pub fn release", "fn release", "Guard::release"),
]
COMPATIBLE = [
    ("/*command*/", "Trim"),
    ("/*error*/", "New"),
    ("/*open*/", "pub more: u8"),
    ("inner: u8", "inner: u8, pub more: u8"),
    ("/*disk*/", "fn trim(&self) {}"),
    ("options: Options", "renamed: Options"),
    ("pub enum Mode { Dev, /*mode*/ }", "pub mod a { pub enum Kind { Dev } } #[doc(hidden)] pub use a::Kind as Mode;"),
]


class CompareTest(unittest.TestCase):
    def describe(self, source):
        out = Path(self.enterContext(tempfile.TemporaryDirectory()))
        words = [Path(__file__).with_name("rustdoc.sh"), "-", "--crate-name=katomic", "--edition=2024", "-o", out]
        subprocess.run(words, input=source, text=True, check=True)
        return out / "katomic.json"

    def setUp(self):
        self.released = self.describe(RELEASED)

    def breaks(self, old, new):
        self.assertIn(old, RELEASED)
        return "\n".join(compare(self.released, self.describe(RELEASED.replace(old, new)))[1])

    def test_breaking_changes_are_named(self):
        for old, new, named in BREAKING:
            with self.subTest(new):
                self.assertIn(named, self.breaks(old, new))

    def test_compatible_changes_pass(self):
        for old, new in COMPATIBLE:
            with self.subTest(new):
                self.assertEqual(self.breaks(old, new), "")
